//! Limits the damage from disks that have gone back in time, which Raft assumes impossible.
//!
//! A member that has forgotten entries catches up, but until then its vote could elect a leader without them. If such
//! a leader was elected, the members that have applied the entries must not let it overwrite them.

use parking_lot::Mutex;

use crate::types::LogId;

/// The commit position that leaders have reported to this process.
#[derive(Debug, Default)]
pub(crate) struct LogGuard(Mutex<Observed>);

#[derive(Debug, Default)]
struct Observed {
    /// The last entry that a leader has reported as committed.
    committed: Option<LogId>,
    /// The last term whose leader has a log that contradicts the applied entries.
    conflicting_term: u64,
}

impl LogGuard {
    /// Records the commit position of the leader of `term`.
    pub(crate) fn record_commit(&self, term: u64, committed: Option<LogId>) {
        let mut observed = self.0.lock();
        if term > observed.conflicting_term {
            observed.committed = observed.committed.max(committed);
        }
    }

    /// Records that the leader of `term` has another history. Returns true the first time.
    pub(crate) fn record_conflict(&self, term: u64) -> bool {
        let mut observed = self.0.lock();
        // That leader may be in the minority, and its entries must not keep the others from electing a successor. So
        // the reported commit position is forgotten.
        observed.committed = None;
        let is_new = observed.conflicting_term != term;
        observed.conflicting_term = term;
        is_new
    }

    /// Returns whether a candidate whose log ends with `last` has all entries that are known to be committed. Among
    /// intact disks, no other candidate can win anyway.
    pub(crate) fn allows_candidate(&self, last: Option<LogId>) -> bool {
        last >= self.0.lock().committed
    }
}

/// Returns whether no log can contain both entries, because terms never decrease along a log.
pub(crate) fn entries_conflict(applied: LogId, other: LogId) -> bool {
    let terms = other.leader_id.term.cmp(&applied.leader_id.term);
    (terms.is_gt() && other.index <= applied.index) || (terms.is_lt() && other.index >= applied.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn only_entries_of_another_history_conflict() {
        for (term, index, expected) in [
            (3, 9, false),
            (3, 11, false),
            (2, 9, false),
            (4, 11, false),
            (4, 10, true),
            (4, 2, true),
            (2, 10, true),
        ] {
            assert_eq!(entries_conflict(log_id(3, 10), log_id(term, index)), expected, "{term} {index}");
        }
    }

    #[test]
    fn a_candidate_needs_the_entries_that_this_member_has_only_heard_of() {
        let guard = LogGuard::default();
        guard.record_commit(2, Some(log_id(2, 20)));
        assert!(!guard.allows_candidate(Some(log_id(2, 19))) && guard.allows_candidate(Some(log_id(2, 20))));
        guard.record_conflict(5);
        guard.record_commit(5, Some(log_id(5, 30)));
        assert!(guard.allows_candidate(Some(log_id(2, 20))));
    }
}
