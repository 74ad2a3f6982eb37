//! The one definition of `synced`: a subtask is synced up to a position if no [`Unsynced`] reason applies.
use std::fmt;

/// Why the target is not known to equal the source. The variants are in the order in which the status names them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unsynced {
    Switched,
    /// A failed task may be at an event that no GTID accounts for.
    Failed,
    DamagedRows,
    ShardDdl,
    StagingColumns,
    Behind,
    Healing,
    SourceLags,
    GuardCheck,
}

impl Unsynced {
    /// Returns whether a cutover's drain waits for the reason to end. Its checklist has decided about the others.
    pub fn delays_drain(self) -> bool {
        matches!(self, Self::Behind | Self::Healing)
    }
}

impl fmt::Display for Unsynced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Switched => "a cutover has ended the replication",
            Self::Failed => "the task has an error",
            Self::DamagedRows => "rows on the target may be wrong, until a diff has found all tables equal",
            Self::ShardDdl => "a shard's DDL statement is not completely applied",
            Self::StagingColumns => "a merged table has values in a staging column",
            Self::Behind => "the end of the source's binlog is not applied yet",
            Self::Healing => "a changed table has not been verified yet",
            Self::SourceLags => "the source is a replica that is behind its primary",
            Self::GuardCheck => "the check for triggers, events and lost cascades has not finished",
        })
    }
}
