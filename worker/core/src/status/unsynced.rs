//! The one definition of `synced`: a subtask is synced up to a position if no [`Unsynced`] reason applies.
use std::{fmt, sync::Arc};

use dm_binlog::{BinlogPosition, GtidSet};
use dm_table_state::Ledger;
use dm_worker_db::source::SourceEnd;

/// A position on `server`, with the equivalent `gtids`.
pub struct BinlogGoal<'a> {
    pub server: &'a str,
    pub position: &'a BinlogPosition,
    pub gtids: Option<&'a GtidSet>,
}

/// One poll of the end of the source's binlog.
#[derive(Debug)]
pub(super) struct EndPoll {
    pub number: u64,
    pub end: Arc<SourceEnd>,
}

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
    Objects,
    SourceLags,
    GuardCheck,
    /// Healing has left a table to the user, so waiting does not end this reason.
    Unhealed,
}

impl Unsynced {
    /// Returns the reason that the tables under suspicion give, if there are any.
    pub fn of_healing(ledger: &Ledger) -> Option<Self> {
        if !ledger.withholds_synced() {
            return None;
        }
        let has_work = ledger.loaded_epoch.is_none() || ledger.healing_tables().next().is_some();
        Some(if has_work { Self::Healing } else { Self::Unhealed })
    }

    /// Returns whether a diff would find differences that the task is about to remove by itself.
    fn delays_verification(self) -> bool {
        matches!(self, Self::Behind | Self::Healing | Self::Objects)
    }

    /// Returns whether a cutover's drain waits for this reason to end. The cutover's checklist has already decided
    /// about the other reasons.
    pub fn delays_drain(self) -> bool {
        matches!(self, Self::Behind | Self::Healing | Self::Unhealed)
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
            Self::Objects => "views, routines or accounts are still being copied",
            Self::SourceLags => "the source is a replica that is behind its primary",
            Self::GuardCheck => "the check for triggers, events and lost cascades has not finished",
            Self::Unhealed => "healing has left a table to the user, until a diff has found its rows equal",
        })
    }
}

/// Tracks up to which poll of the binlog's end a subtask has caught up. A busy source is always ahead of the subtask,
/// which is then never synced, so an earlier end serves as the goal until it is reached.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    goal: Option<EndPoll>,
    reached_poll: u64,
}

impl CatchUp {
    /// Takes the `latest` poll, and returns the number of the last poll that is reached.
    pub(super) fn advance(
        &mut self,
        latest: EndPoll,
        reasons: impl Fn(&BinlogGoal<'_>) -> Vec<Unsynced>,
    ) -> u64 {
        // A failover may have lost the last transactions of the previous server, so a goal on that server is dropped.
        let earlier = self.goal.take().filter(|earlier| earlier.end.server == latest.end.server);

        // If neither poll is reached, the earlier one remains the goal.
        for poll in [latest].into_iter().chain(earlier) {
            let end = &poll.end;
            let goal = BinlogGoal { server: &end.server, position: &end.position, gtids: Some(&end.gtids) };
            if !reasons(&goal).into_iter().any(Unsynced::delays_verification) {
                self.reached_poll = poll.number;
                break;
            }
            self.goal = Some(poll);
        }
        self.reached_poll
    }
}
