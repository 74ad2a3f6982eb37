//! Group commit: one thread syncs everything written so far, then notifies the waiters in order.
use std::{
    fs::File,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, mpsc},
    thread::JoinHandle,
};

use dm_failpoints::{Failpoint, hold};
use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::{Sentinel, WriteTimer};
use crate::{
    FatalError,
    fatal::FatalFlag,
    types::{LogId, TypeConfig},
};

/// Maximum number of jobs waiting for the disk. The engine limits their size.
const QUEUE_CAPACITY: usize = 16 * 1024;
/// Maximum number of queued jobs that join one flush.
const MAX_GROUP_SIZE: usize = 1024;

/// A request that completes once all earlier writes are durable.
pub(super) enum Job {
    /// Entries up to `tail` were written.
    Append { callback: IOFlushed<TypeConfig>, tail: LogId },
    /// Something other than entries was written.
    Sync(oneshot::Sender<io::Result<()>>),
    /// Stops the thread after the preceding jobs.
    Stop,
}

/// The files and handles that the flush thread uses.
pub(super) struct FlushContext {
    pub db: sled::Db,
    /// A second handle to sled's file, because sled's own flush does not reach the disk on Linux.
    pub file: File,
    pub sentinel: Arc<Mutex<Sentinel>>,
    pub timer: WriteTimer,
    pub fatal_flag: FatalFlag,
}

impl FlushContext {
    /// Makes everything written so far durable.
    pub(super) fn flush(&self) -> io::Result<()> {
        let flush = || self.db.flush();
        match catch_unwind(AssertUnwindSafe(flush)) {
            Ok(result) => result.map_err(io::Error::other)?,
            Err(_) => return Err(io::Error::other("the log store panicked while flushing")),
        };
        self.file.sync_data()
    }

    /// Locks the sentinel file.
    pub(super) fn sentinel(&self) -> MutexGuard<'_, Sentinel> {
        self.sentinel.lock()
    }

    /// Syncs the log, then records `tail` in the sentinel file as its durable end.
    fn commit(&self, tail: Option<LogId>) -> io::Result<()> {
        if tail.is_some() {
            hold(Failpoint::BeforeFlush);
        }
        self.timer.time(|| {
            self.flush()?;
            let Some(tail) = tail else { return Ok(()) };
            hold(Failpoint::AfterFlush);
            self.sentinel().raise_tail(tail)?;
            hold(Failpoint::AfterAppend);
            Ok(())
        })
    }

    /// Processes jobs in groups, with one sync per group, until it is stopped.
    fn run(self, jobs: &mpsc::Receiver<Job>) {
        // After a failed sync the kernel may have dropped the written pages, so a later sync would prove nothing. All
        // later jobs fail with the first error.
        let mut failed: Option<(io::ErrorKind, String)> = None;
        loop {
            let Ok(first) = jobs.recv() else { return };
            let group: Vec<Job> =
                std::iter::once(first).chain(jobs.try_iter().take(MAX_GROUP_SIZE)).collect();

            if failed.is_none() {
                let tail = group.iter().rev().find_map(|job| match job {
                    Job::Append { tail, .. } => Some(*tail),
                    _ => None,
                });
                if let Err(error) = self.commit(tail) {
                    self.fatal_flag
                        .raise(FatalError::Storage(format!("cannot sync the Raft log to disk: {error}")));
                    failed = Some((error.kind(), error.to_string()));
                }
            }

            let result = || match &failed {
                None => Ok(()),
                Some((kind, text)) => Err(io::Error::new(*kind, text.clone())),
            };
            let mut stop = false;
            for job in group {
                match job {
                    Job::Append { callback, .. } => callback.io_completed(result()),
                    // The receiver may be gone.
                    Job::Sync(done) => drop(done.send(result())),
                    Job::Stop => stop = true,
                }
            }
            if stop {
                return;
            }
        }
    }
}

/// A handle to the flush thread.
#[derive(Debug)]
pub(super) struct Flusher {
    jobs: mpsc::SyncSender<Job>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Flusher {
    pub(super) fn start(durable: FlushContext) -> io::Result<Self> {
        let (sender, jobs) = mpsc::sync_channel(QUEUE_CAPACITY);
        let thread =
            std::thread::Builder::new().name("raft-flush".into()).spawn(move || durable.run(&jobs))?;
        Ok(Self { jobs: sender, thread: Mutex::new(Some(thread)) })
    }

    /// Queues a job; never blocks.
    pub(super) fn submit(&self, job: Job) -> io::Result<()> {
        self.jobs.try_send(job).map_err(|_| {
            io::Error::other("the flush thread of the Raft log has stopped, or its queue is full")
        })
    }

    /// Waits until everything written so far is durable.
    pub(super) async fn sync(&self) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.submit(Job::Sync(done))?;
        wait.await.map_err(|_| io::Error::other("the flush thread of the Raft log has stopped"))?
    }

    /// Stops the thread after the queued jobs. Blocks for as long as the disk does.
    pub(super) fn stop(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // Sending blocks while the queue is full. An error means that the thread has already exited.
            self.jobs.send(Job::Stop).ok();
            if thread.join().is_err() {
                tracing::error!("the flush thread of the Raft log panicked");
            }
        }
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.stop();
    }
}
