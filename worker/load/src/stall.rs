//! Notices that a load copies no rows, or copies the same rows again and again.
use dm_worker_core::status::STALL_TIME;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ledger::LedgerState;

/// A table that has started again this often is not merely unlucky.
const MAX_RESTARTS: u32 = 3;

#[derive(Default)]
pub(crate) struct StallWatch {
    /// The cause to report if no progress follows. It is `None` during steps that copy no rows by their nature.
    obstacle: Mutex<Option<String>>,
    /// The last sum of batches and committed rows, and when it was first seen.
    progress: Mutex<Option<(u64, Instant)>>,
}

impl StallWatch {
    /// Sets a cause that completes a sentence after "because".
    pub(crate) fn set_obstacle(&self, cause: impl Into<String>) {
        *self.obstacle.lock() = Some(cause.into());
    }

    pub(crate) fn clear_obstacle(&self) {
        *self.obstacle.lock() = None;
    }

    /// Returns why the load is stalled, if it is. `throttled` names an exceeded limit. A wait for the rate that the user has
    /// chosen is no stall.
    pub(crate) fn check(
        &self,
        state: &LedgerState,
        committed_rows: u64,
        throttled: &str,
        waits_for_rate: bool,
    ) -> Option<String> {
        let is_incomplete = |name| state.tables.get(name).is_some_and(|table| !table.ranges.is_complete());
        for (name, restarts) in &state.restarts {
            if restarts.count >= MAX_RESTARTS && is_incomplete(name) {
                let reason = &restarts.last_reason;
                return Some(format!("the copy of table {name} keeps starting again: {reason}"));
            }
        }

        let cause =
            if throttled.is_empty() { self.obstacle.lock().clone() } else { Some(throttled.to_owned()) };
        let has_all_rows = !state.tables.is_empty() && state.incomplete().next().is_none();
        let expects_progress = cause.is_some() && !waits_for_rate && !has_all_rows;

        // The time without progress starts again whenever the count changes, or is not expected to.
        let count = state.batches + committed_rows;
        let mut progress = self.progress.lock();
        let since = match *progress {
            Some((last_count, since)) if last_count == count && expects_progress => since,
            _ => Instant::now(),
        };
        *progress = Some((count, since));

        if since.elapsed() >= STALL_TIME { cause } else { None }
    }
}
