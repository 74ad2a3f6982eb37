//! The part of the source's binlog that a subtask needs in order to resume.
use dm_replication::StartAt;
use dm_target::{ExecutedSet, ResumePoint};

/// The binlog that the relay log must retain for a subtask.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NeededBinlog {
    /// The subtask has not read its checkpoint yet, or is loading.
    #[default]
    Unknown,
    /// The subtask has finished.
    Nothing,
    /// The subtask needs the binlog from `at` onwards.
    From {
        /// The identity of the server that the position belongs to.
        server: String,
        /// The first transaction that may be missing on the target.
        at: StartAt,
    },
}

impl NeededBinlog {
    /// Returns where the binlog of `server` must be kept from, to resume after `executed`. Returns `Unknown`
    /// if a position-based set has no position yet.
    pub fn after(executed: &ExecutedSet, server: &str) -> Self {
        let at = match executed.resume_point() {
            ResumePoint::Gtid(set) => StartAt::Gtid(set),
            ResumePoint::Position(Some(position)) => StartAt::Position(position),
            ResumePoint::Position(None) => return Self::Unknown,
        };
        Self::From { server: server.to_owned(), at }
    }
}
