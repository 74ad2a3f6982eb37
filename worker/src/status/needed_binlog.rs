//! What a subtask will ask of the source's binlog when it starts again.
use dm_replication::StartAt;
use dm_target::{ExecutedSet, ResumePoint};

/// A relay log keeps what the subtasks of its source need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NeededBinlog {
    /// The subtask has not read its checkpoint yet, or copies tables.
    #[default]
    Unknown,
    /// The subtask has finished.
    Nothing,
    /// From there on.
    From {
        /// Identity of the server whose binlog positions these are.
        server: String,
        /// The first transaction that may be missing at the target.
        at: StartAt,
    },
}

impl NeededBinlog {
    /// What is not applied at the target yet.
    pub fn after(executed: &ExecutedSet, server: &str) -> Self {
        let at = match executed.resume_point() {
            ResumePoint::Gtid(set) => StartAt::Gtid(set),
            ResumePoint::Position(Some(position)) => StartAt::Position(position),
            ResumePoint::Position(None) => return Self::Unknown,
        };
        Self::From { server: server.to_owned(), at }
    }
}
