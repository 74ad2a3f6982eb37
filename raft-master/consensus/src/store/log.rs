//! Implements openraft's log storage on sled.
use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use dm_failpoints::Failpoint;
use dm_proto::peer as pb;
use openraft::{
    OptionalSend,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;

use super::{
    Sentinel, WriteTimer,
    flusher::{FlushContext, Flusher, Job},
    keys::{self, EntryAssembler},
    open::{self, OpenedLog},
    trees::{COMMITTED, LogSummary, PURGED, Trees, VOTE, next_index},
};
use crate::{
    StartError, codec,
    data_dir::DataDir,
    envelope,
    fatal::FatalFlag,
    types::{Entry, LogId, TypeConfig, Vote},
};

/// Approximate limit on the bytes of entries in one message to a follower.
const READ_BUDGET: usize = 1 << 20;
/// A removal batch ends at the first entry boundary after this many keys.
const REMOVE_BATCH: usize = 512;

/// The Raft log on disk. Clones share the same store.
#[derive(Debug, Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

/// The bounds of the log.
#[derive(Debug, Clone, Copy)]
pub struct LogEnds {
    /// The last entry, or `purged` when there is none.
    pub last: Option<LogId>,
    /// The last entry that was purged.
    pub purged: Option<LogId>,
}

#[derive(Debug)]
struct Shared {
    trees: Trees,
    sentinel: Arc<Mutex<Sentinel>>,
    state: Mutex<LogSummary>,
    flusher: Flusher,
    flusher_timer: WriteTimer,
    engine_timer: WriteTimer,
}

impl LogStore {
    /// Opens and verifies the Raft log of a data directory, completes an interrupted purge or truncation, and
    /// starts the flush thread.
    pub fn open(dir: &DataDir, fatal_flag: FatalFlag) -> Result<Self, StartError> {
        let OpenedLog { trees, mut sentinel, file, summary } = open::open(dir)?;
        let io = |error| StartError::io("cannot sync the Raft log to disk", error);

        // A crash can leave the sentinel file with older values than `member.json` and the log, so update it.
        if let Some(cluster_id) = &dir.member().cluster_id
            && sentinel.cluster_id().is_none()
        {
            sentinel.save_cluster(cluster_id).map_err(io)?;
        }
        if let Some(vote) = &summary.vote
            && sentinel.vote().as_ref() != Some(vote)
        {
            sentinel.save_vote(vote).map_err(io)?;
        }

        let sentinel = Arc::new(Mutex::new(sentinel));
        let flusher_timer = WriteTimer::default();
        let engine_timer = WriteTimer::default();
        let durable = FlushContext {
            db: trees.db.clone(),
            file,
            sentinel: sentinel.clone(),
            timer: flusher_timer.clone(),
            fatal_flag,
        };
        // Entries that were written before a restart and never acknowledged count as durable from here on, so they
        // must be synced first.
        durable.flush().map_err(io)?;
        if let Some(last) = summary.last {
            durable.sentinel().raise_tail_durably(last).map_err(io)?;
        }

        let flusher = Flusher::start(durable).map_err(io)?;
        let store = Self {
            shared: Arc::new(Shared {
                trees,
                sentinel,
                state: Mutex::new(summary),
                flusher,
                flusher_timer,
                engine_timer,
            }),
        };

        let LogEnds { last, purged } = store.ends();
        store
            .remove_before(next_index(purged))
            .map_err(|error| StartError::io("cannot remove purged entries from the Raft log", error))?;
        store
            .remove_from(next_index(last))
            .map_err(|error| StartError::io("cannot remove truncated entries from the Raft log", error))?;
        Ok(store)
    }

    /// Returns the write timers of the engine and the flush thread, for the watchdog.
    pub fn write_timers(&self) -> Vec<WriteTimer> {
        vec![self.shared.flusher_timer.clone(), self.shared.engine_timer.clone()]
    }

    /// Writes the cluster id to the sentinel file.
    pub fn save_cluster(&self, cluster_id: &str) -> io::Result<()> {
        self.sentinel().save_cluster(cluster_id)
    }

    /// Returns the ids of the last entry and of the last purged entry.
    pub fn ends(&self) -> LogEnds {
        let state = self.state();
        LogEnds { last: state.last, purged: state.purged }
    }

    /// Waits until everything written so far is durable, including the commit index.
    pub async fn sync(&self) -> io::Result<()> {
        self.shared.flusher.sync().await
    }

    /// Stops the flush thread. Later writes fail.
    pub fn close(&self) {
        self.shared.flusher.stop();
    }

    fn state(&self) -> MutexGuard<'_, LogSummary> {
        self.shared.state.lock()
    }

    fn sentinel(&self) -> MutexGuard<'_, Sentinel> {
        self.shared.sentinel.lock()
    }

    /// Runs `write` under the watchdog's timer.
    fn timed<R>(&self, write: impl FnOnce() -> io::Result<R>) -> io::Result<R> {
        self.shared.engine_timer.time(write)
    }

    /// Stores `message` under `key` in the metadata tree, without a flush.
    fn put_metadata<T: Message>(&self, key: &[u8], message: &T) -> io::Result<()> {
        let value = envelope::seal(key, &message.encode_to_vec());
        self.timed(|| self.shared.trees.meta.insert(key, value).map_err(io::Error::other).map(drop))
    }

    /// Removes the entries before index `end`, oldest first.
    fn remove_before(&self, end: u64) -> io::Result<()> {
        let tree = &self.shared.trees.log;
        while let Some(batch) = next_removal_batch(tree.range(..keys::key(end, 0)).keys())? {
            dm_failpoints::hold(Failpoint::PartPurge);
            self.timed(|| tree.apply_batch(batch).map_err(io::Error::other))?;
        }
        Ok(())
    }

    /// Removes the entries from index `start` on, newest first, so that a crash leaves no gap.
    fn remove_from(&self, start: u64) -> io::Result<()> {
        let tree = &self.shared.trees.log;
        while let Some(batch) = next_removal_batch(tree.range(keys::key(start, 0)..).keys().rev())? {
            dm_failpoints::hold(Failpoint::PartTruncate);
            self.timed(|| tree.apply_batch(batch).map_err(io::Error::other))?;
        }
        Ok(())
    }

    /// Reads the entries in `start..end`, stopping after the entry that reaches `budget` bytes.
    fn read(&self, start: u64, end: Option<u64>, budget: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        if end.is_some_and(|end| start >= end) {
            return Ok(entries);
        }

        let from = Bound::Included(keys::key(start, 0));
        let to = end.map_or(Bound::Unbounded, |end| Bound::Excluded(keys::key(end, 0)));
        let mut assembler = EntryAssembler::default();
        let mut bytes = 0;
        for pair in self.shared.trees.log.range::<[u8; 10], _>((from, to)) {
            let (key, value) = pair.map_err(io::Error::other)?;
            bytes += value.len();
            if let Some(entry) = assembler.push(&key, &value)? {
                entries.push(entry);
                if bytes >= budget {
                    return Ok(entries);
                }
            }
        }
        assembler.finish()?;
        Ok(entries)
    }
}

/// Returns a batch that removes the leading keys of `found`, or `None` if there are none. A batch is atomic
/// and covers complete entries, so a crash never leaves a partial entry.
fn next_removal_batch(
    found: impl Iterator<Item = sled::Result<sled::IVec>>,
) -> io::Result<Option<sled::Batch>> {
    let mut batch = None;
    let mut entry = None;
    for (count, key) in found.enumerate() {
        let key = key.map_err(io::Error::other)?;
        let index = keys::split(&key).map(|(index, _)| index);
        if count >= REMOVE_BATCH && index != entry {
            break;
        }
        entry = index;
        batch.get_or_insert_with(sled::Batch::default).remove(key);
    }
    Ok(batch)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.checked_add(1),
            Bound::Excluded(end) => Some(*end),
            Bound::Unbounded => None,
        };
        self.read(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, Some(end), READ_BUDGET)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.state().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let LogEnds { last, purged } = self.ends();
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        dm_failpoints::hold(Failpoint::BeforeVote);
        self.put_metadata(VOTE, &codec::vote_to_pb(vote))?;
        self.shared.flusher.sync().await?;
        dm_failpoints::hold(Failpoint::HalfVote);
        self.timed(|| self.sentinel().save_vote(vote))?;
        dm_failpoints::hold(Failpoint::AfterVote);
        self.state().vote = Some(*vote);
        Ok(())
    }

    /// Stores the commit index without a flush. The engine must not wait for the disk, so a proposal
    /// calls [`LogStore::sync`] before it returns. A restarted follower learns a newer value from the leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        match committed {
            Some(committed) => {
                dm_failpoints::hold(Failpoint::BeforeCommitted);
                self.put_metadata(COMMITTED, &codec::log_id_to_pb(&committed))?;
                dm_failpoints::hold(Failpoint::AfterCommitted);
                Ok(())
            }
            None => self.shared.trees.meta.remove(COMMITTED).map_err(io::Error::other).map(drop),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let committed = self.shared.trees.meta::<pb::LogId>(COMMITTED)?.map(codec::log_id_from_pb);
        // After a crash during the installation of a snapshot, the log may end before the commit index. The snapshot
        // has the entries in between, so that commit index is ignored.
        Ok(committed.filter(|committed| Some(*committed) <= self.state().last))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = sled::Batch::default();
        let mut tail = None;
        for entry in entries {
            keys::insert(&mut batch, &entry)?;
            tail = Some(entry.log_id);
        }

        let Some(tail) = tail else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        dm_failpoints::hold(Failpoint::BeforeAppend);
        self.timed(|| self.shared.trees.log.apply_batch(batch).map_err(io::Error::other))?;
        self.state().last = Some(tail);
        self.shared.flusher.submit(Job::Append { callback, tail })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let LogEnds { last, purged } = self.ends();
        let start = next_index(last_log_id);
        if next_index(last) <= start {
            return Ok(());
        }

        dm_failpoints::hold(Failpoint::BeforeTruncate);
        // Appends still in the flusher's queue would raise the sentinel's tail again, so wait for them first.
        self.shared.flusher.sync().await?;
        self.timed(|| self.sentinel().lower_tail(last_log_id))?;
        dm_failpoints::hold(Failpoint::HalfTruncate);
        self.remove_from(start)?;
        self.shared.flusher.sync().await?;
        dm_failpoints::hold(Failpoint::AfterTruncate);
        self.state().last = last_log_id.max(purged);
        Ok(())
    }

    /// Removes the entries up to `log_id` without a flush. Entries that reappear after a crash are removed at
    /// the next start.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        dm_failpoints::hold(Failpoint::BeforePurge);
        self.put_metadata(PURGED, &codec::log_id_to_pb(&log_id))?;
        dm_failpoints::hold(Failpoint::HalfPurge);
        {
            let mut state = self.state();
            state.purged = state.purged.max(Some(log_id));
            state.last = state.last.max(Some(log_id));
        }
        self.remove_before(log_id.index + 1)?;
        dm_failpoints::hold(Failpoint::AfterPurge);
        Ok(())
    }
}
