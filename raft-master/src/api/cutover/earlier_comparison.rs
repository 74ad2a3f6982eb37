//! The comparison before a forward switch, which still vouches for the tables that the reverse task has not verified.
use dm_proto::pb::Verification;
use dm_state::{Channel, State};

/// A comparison that has found every table of a forward subtask equal.
pub(super) struct EarlierComparison {
    /// The number of tables, if it is known.
    tables: Option<u64>,
    began_at_ms: u64,
}

impl EarlierComparison {
    /// Returns `None` if the forward switch has left a table unverified. `reported` are the states of the subtask's tables.
    pub(super) fn find(state: &State, forward: &Channel, reported: Option<&Verification>) -> Option<Self> {
        if let Some(tables) = reported {
            let is_equal = tables.never_verified + tables.outdated + tables.different == 0;
            return is_equal.then_some(Self {
                tables: Some(tables.verified),
                began_at_ms: tables.oldest_verified_at_ms,
            });
        }

        // A restarted worker has no states of a paused task. A difference that a complete diff has found would have
        // blocked the switch, so the record of that diff is enough.
        let diff = state.diff(&forward.task)?;
        let is_complete =
            diff.ended_at_ms.is_some() && diff.desired.tables.is_empty() && diff.includes(&forward.source_id);
        is_complete.then_some(Self { tables: None, began_at_ms: diff.desired.started_at_ms })
    }

    /// Counts the reverse task's unverified tables that may have been created since the comparison.
    pub(super) fn count_uncovered(&self, now: &Verification) -> u64 {
        let all = now.verified + now.never_verified + now.outdated + now.different;
        self.tables.map_or(0, |compared| now.never_verified.min(all.saturating_sub(compared)))
    }

    /// Returns when the comparison began, unless the reverse task has compared all tables again.
    pub(super) fn still_counts_since(&self, now: &Verification) -> Option<u64> {
        (now.never_verified > 0).then_some(self.began_at_ms)
    }
}
