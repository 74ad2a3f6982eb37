//! The log of a simulation, in memory. Its disk loses what was not flushed when the power fails.
//!
//! Calls wait for a flush exactly where those of [`super::LogStore`] do. sled itself is not simulated, because of its
//! threads; it has tests of its own.
mod log;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    io,
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

pub(crate) use log::Log;
use openraft::storage::IOFlushed;
use tokio::sync::{Notify, oneshot};

use crate::types::{Entry, LogId, TypeConfig, Vote};

#[derive(Debug, Clone, Default)]
struct LogContents {
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
}

impl LogContents {
    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id).max(self.purged)
    }
}

enum Job {
    Append(IOFlushed<TypeConfig>),
    Sync(oneshot::Sender<()>),
}

#[derive(Default)]
struct Disk {
    /// The contents that survive a power failure.
    durable: LogContents,
    /// The contents including unflushed writes.
    written: LogContents,
    jobs: VecDeque<Job>,
    max_flush_time: Duration,
    vote_not_flushed: bool,
}

/// One member's log; it outlives the member's process.
#[derive(Clone, Default)]
pub struct MemoryLog {
    disk: Arc<Mutex<Disk>>,
    work: Arc<Notify>,
}

impl Debug for MemoryLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryLog").finish_non_exhaustive()
    }
}

impl MemoryLog {
    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// Sets the maximum duration of a simulated flush.
    pub fn set_max_flush_time(&self, max_flush_time: Duration) {
        self.disk().max_flush_time = max_flush_time;
    }

    /// Injects a bug as a negative control for the simulation: votes are granted but never become durable.
    pub fn disable_vote_flush(&self) {
        self.disk().vote_not_flushed = true;
    }

    /// Simulates a process crash. With `power_lost`, all unflushed writes are lost.
    pub fn crash(&self, power_lost: bool) {
        let mut disk = self.disk();
        disk.jobs.clear();
        if power_lost {
            disk.written = disk.durable.clone();
        }
    }

    /// Returns an independent log with the durable contents of this one, like a volume snapshot.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let disk = self.disk();
        let copy = Disk {
            durable: disk.durable.clone(),
            written: disk.durable.clone(),
            max_flush_time: disk.max_flush_time,
            ..Disk::default()
        };
        Self { disk: Arc::new(Mutex::new(copy)), work: Arc::default() }
    }

    /// Returns `(index, term, checksum)` of every entry that would survive a power failure.
    pub fn durable(&self) -> Vec<(u64, u64, u32)> {
        let summarise = |entry: &Entry| {
            let text = format!("{:?}", entry.payload);
            let body = match &entry.payload {
                openraft::EntryPayload::Normal(command) => command.0.as_slice(),
                _ => text.as_bytes(),
            };
            (entry.log_id.index, entry.log_id.leader_id.term, crc32fast::hash(body))
        };
        self.disk().durable.entries.values().map(summarise).collect()
    }

    /// Simulates opening the log after a restart, and spawns the flush task.
    fn open(&self) {
        {
            let mut disk = self.disk();
            disk.jobs.clear();
            // What was written before a restart counts as durable from now on, as in the real store.
            disk.durable = disk.written.clone();
        }
        tokio::spawn(self.clone().run_flusher());
    }

    /// Runs one flush at a time. Each flush covers the writes made before it began.
    async fn run_flusher(self) {
        loop {
            let (jobs, image, max_flush_time) = {
                let mut disk = self.disk();
                (std::mem::take(&mut disk.jobs), disk.written.clone(), disk.max_flush_time)
            };
            if jobs.is_empty() {
                self.work.notified().await;
                continue;
            }

            let limit = u64::try_from(max_flush_time.as_micros()).unwrap_or(u64::MAX);
            tokio::time::sleep(Duration::from_micros(rand::random_range(0..=limit))).await;

            let mut disk = self.disk();
            let vote = disk.durable.vote;
            disk.durable = image;
            if disk.vote_not_flushed {
                disk.durable.vote = vote;
            }
            drop(disk);

            for job in jobs {
                match job {
                    Job::Append(callback) => callback.io_completed(Ok(())),
                    // The receiver may be gone.
                    Job::Sync(done) => drop(done.send(())),
                }
            }
        }
    }

    fn submit(&self, job: Job) {
        self.disk().jobs.push_back(job);
        self.work.notify_one();
    }

    async fn sync(&self) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.submit(Job::Sync(done));
        wait.await.map_err(io::Error::other)
    }

    fn read(&self, from: Bound<u64>, to: Bound<u64>, limit: usize) -> Vec<Entry> {
        let empty = match (from, to) {
            (Bound::Included(a), Bound::Excluded(b)) => a >= b,
            (Bound::Included(a), Bound::Included(b)) => a > b,
            _ => false,
        };
        if empty {
            return Vec::new();
        }
        self.disk().written.entries.range((from, to)).take(limit).map(|(_, entry)| entry.clone()).collect()
    }
}
