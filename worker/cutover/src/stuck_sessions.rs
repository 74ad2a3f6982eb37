//! Recognises the sessions that MySQL 5.7 has killed, but does not end.
//!
//! `KILL` closes an idle session's socket under its thread. If a new connection gets the same file descriptor before that
//! thread runs, the thread sleeps until `wait_timeout`, and another `KILL` does not wake it. Such a session stays in the
//! process list and keeps its locks, but it can never run another statement.
use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// Returns the ids of the killed sessions that are waiting for their client. Later versions always end them.
pub(crate) const KILLED_AND_IDLE_SQL: &str = "SELECT ID FROM information_schema.PROCESSLIST \
    WHERE VERSION() LIKE '5.%' AND COMMAND = 'Killed' AND STATE = '' AND INFO IS NULL";

/// A session that has just received a statement looks idle too, until its thread is scheduled.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// Follows the results of [`KILLED_AND_IDLE_SQL`] on one server.
#[derive(Default)]
pub(crate) struct StuckSessions {
    /// How long each session of the last result has been in all results.
    idle_for: BTreeMap<u64, Duration>,
    observed_at: Option<Instant>,
}

impl StuckSessions {
    /// Records one result of the query.
    pub(crate) fn observe(&mut self, killed_and_idle: Vec<u64>, now: Instant) {
        let interval = now - self.observed_at.unwrap_or(now);
        self.observed_at = Some(now);

        let previous = std::mem::take(&mut self.idle_for);
        for id in killed_and_idle {
            let idle_for = previous.get(&id).map_or(Duration::ZERO, |before| *before + interval);
            self.idle_for.insert(id, idle_for);
        }
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.idle_for.get(&id).is_some_and(|idle_for| *idle_for >= STUCK_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_session_that_stays_idle_is_stuck() {
        let start = Instant::now();
        let mut stuck = StuckSessions::default();

        stuck.observe(vec![1, 2], start);
        stuck.observe(vec![1], start + STUCK_AFTER / 2);
        assert!(!stuck.contains(1));

        stuck.observe(vec![1, 2, 3], start + STUCK_AFTER);
        assert_eq!([1, 2, 3, 4].map(|id| stuck.contains(id)), [true, false, false, false]);
    }
}
