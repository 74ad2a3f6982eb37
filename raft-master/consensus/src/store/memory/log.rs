//! Dispatches openraft's storage calls to the real or the simulated log.
use std::{
    fmt::Debug,
    fs, io,
    ops::{Bound, RangeBounds},
    path::Path,
};

use openraft::{
    OptionalSend,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};

use super::{Job, MemoryLog};
use crate::{
    ConsensusConfig, StartError,
    data_dir::DataDir,
    fatal::FatalFlag,
    store::{LogStore, WriteTimer, log::LogEnds},
    types::{Entry, LogId, TypeConfig, Vote},
};

/// Maximum number of entries in one message to a follower.
const MAX_ENTRIES_PER_READ: usize = 64;

/// The log store of a build with the `simulation` feature.
#[derive(Debug, Clone)]
pub(crate) enum Log {
    /// The real log, on disk.
    Sled(LogStore),
    /// The simulated log.
    Memory(MemoryLog),
}

impl Log {
    /// Opens the data directory and its log.
    pub(crate) fn open(
        config: &ConsensusConfig,
        fatal_flag: &FatalFlag,
    ) -> Result<(DataDir, Self), StartError> {
        let Some(log) = &config.memory_log else {
            let dir = DataDir::open(&config.data_dir, &config.name)?;
            let store = LogStore::open(&dir, fatal_flag.clone())?;
            return Ok((dir, Self::Sled(store)));
        };

        let create_placeholder = |path: &Path| {
            fs::create_dir(path)?;
            fs::write(path.join("db"), b"")
        };
        let dir = DataDir::open_with(&config.data_dir, &config.name, create_placeholder)?;
        log.open();
        Ok((dir, Self::Memory(log.clone())))
    }

    /// See [`LogStore::write_timers`].
    pub(crate) fn write_timers(&self) -> Vec<WriteTimer> {
        match self {
            Self::Sled(store) => store.write_timers(),
            Self::Memory(_) => Vec::new(),
        }
    }

    /// See [`LogStore::save_cluster`].
    pub(crate) fn save_cluster(&self, cluster_id: &str) -> io::Result<()> {
        match self {
            Self::Sled(store) => store.save_cluster(cluster_id),
            Self::Memory(_) => Ok(()),
        }
    }

    /// See [`LogStore::ends`].
    pub(crate) fn ends(&self) -> LogEnds {
        match self {
            Self::Sled(store) => store.ends(),
            Self::Memory(log) => {
                let disk = log.disk();
                LogEnds { last: disk.written.last(), purged: disk.written.purged }
            }
        }
    }

    /// See [`LogStore::sync`].
    pub(crate) async fn sync(&self) -> io::Result<()> {
        match self {
            Self::Sled(store) => store.sync().await,
            Self::Memory(log) => log.sync().await,
        }
    }

    /// See [`LogStore::close`].
    pub(crate) fn close(&self) {
        if let Self::Sled(store) = self {
            store.close();
        }
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        match self {
            Self::Sled(store) => store.try_get_log_entries(range).await,
            Self::Memory(log) => {
                Ok(log.read(range.start_bound().cloned(), range.end_bound().cloned(), usize::MAX))
            }
        }
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        match self {
            Self::Sled(store) => store.limited_get_log_entries(start, end).await,
            Self::Memory(log) => {
                Ok(log.read(Bound::Included(start), Bound::Excluded(end), MAX_ENTRIES_PER_READ))
            }
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        match self {
            Self::Sled(store) => store.read_vote().await,
            Self::Memory(log) => Ok(log.disk().written.vote),
        }
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let LogEnds { last, purged } = self.ends();
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        match self {
            Self::Sled(store) => store.save_vote(vote).await,
            Self::Memory(log) => {
                let broken = {
                    let mut disk = log.disk();
                    disk.written.vote = Some(*vote);
                    disk.vote_not_flushed
                };
                if broken { Ok(()) } else { log.sync().await }
            }
        }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        match self {
            Self::Sled(store) => store.save_committed(committed).await,
            Self::Memory(log) => {
                log.disk().written.committed = committed;
                Ok(())
            }
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        match self {
            Self::Sled(store) => store.read_committed().await,
            Self::Memory(log) => {
                let disk = log.disk();
                Ok(disk.written.committed.filter(|committed| Some(*committed) <= disk.written.last()))
            }
        }
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        match self {
            Self::Sled(store) => store.append(entries, callback).await,
            Self::Memory(log) => {
                let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry));
                log.disk().written.entries.extend(entries);
                log.submit(Job::Append(callback));
                Ok(())
            }
        }
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        match self {
            Self::Sled(store) => store.truncate_after(last_log_id).await,
            Self::Memory(log) => {
                let start = last_log_id.map_or(0, |id| id.index + 1);
                log.disk().written.entries.split_off(&start);
                log.sync().await
            }
        }
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        match self {
            Self::Sled(store) => store.purge(log_id).await,
            Self::Memory(log) => {
                let mut disk = log.disk();
                disk.written.purged = disk.written.purged.max(Some(log_id));
                disk.written.entries = disk.written.entries.split_off(&(log_id.index + 1));
                Ok(())
            }
        }
    }
}
