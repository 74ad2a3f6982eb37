//! Starts a batch before the batches that it depends on have committed.
//!
//! With scattered rows, nearly every batch shares a few rows with the previous one, so that only one lane would work at
//! a time. A lane therefore sends the independent statements first, and leaves its transaction open. The other
//! statements and COMMIT follow when the dependencies have committed.

use std::time::Duration;

use dm_dial::error_number::ER_LOCK_WAIT_TIMEOUT;
use dm_failpoints::{Failpoint, hold};
use tokio::time::Instant;

use crate::{
    conflict_detector::BatchRef,
    error::TargetError,
    lane::{Lane, QueuedBatch},
    link::StatementResult,
    profile::DdlTracking,
    request::Request,
    shared::Shared,
};

/// Batches do not overlap for this long after a lock wait timeout, which an open transaction may have caused.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(60);

impl Shared {
    /// Returns whether a lane may leave a transaction open while it waits.
    pub(crate) fn allows_overlap(&self) -> bool {
        // An open transaction of a frozen worker would keep its row locks, so a takeover must be able to kill it.
        self.spec.profile.can_kill
            && self.spec.profile.ddl == DdlTracking::UserLock
            && self.spec.lanes > 1
            && self.last_lock_timeout.borrow().is_none_or(|at| at.elapsed() > PAUSE_AFTER_TIMEOUT)
    }

    /// Counts a lock conflict. A timeout makes the waiting lanes release their locks.
    pub(crate) fn record_conflict(&self, error: &TargetError) {
        self.state().stats.retries += 1;
        if matches!(error, TargetError::Sql { code: ER_LOCK_WAIT_TIMEOUT, .. }) {
            self.last_lock_timeout.send_replace(Some(Instant::now()));
        }
    }
}

impl Lane {
    /// Sends the independent statements of `request`, if there are any, and waits for the batch's dependencies.
    /// Returns the results of those statements if their transaction is still open.
    pub(crate) async fn start_early(
        &mut self,
        shared: &Shared,
        work: &QueuedBatch,
        request: &Request,
    ) -> Result<Option<Vec<StatementResult>>, TargetError> {
        let mut timeouts = shared.last_lock_timeout.subscribe();
        let is_unacknowledged =
            |batch: &BatchRef| *shared.lane_acked[batch.lane as usize].borrow() <= batch.number;
        if let Some(halves) = request.halves()
            && shared.allows_overlap()
            && work.waits.iter().any(is_unacknowledged)
        {
            if let Some(results) = self.try_send(shared, request, halves.independent).await? {
                hold(Failpoint::AfterEarlyStatements);
                // The server does not see this wait, so it cannot detect a deadlock with a dependency. A lock wait
                // timeout on any lane therefore interrupts the wait, and the ROLLBACK below releases the locks.
                if self.wait_for_dependencies(shared, work, timeouts.changed()).await? {
                    return Ok(Some(results));
                }
            }
            self.link.execute(b"ROLLBACK", shared.spec.limits.statement).await?;
        }

        self.wait_for_dependencies(shared, work, std::future::pending::<()>()).await?;
        Ok(None)
    }

    /// Sends one half of `request`. Returns `None` if the target rejects a statement, or if the request exceeds
    /// `max_allowed_packet`. The caller then sends the complete request, which either succeeds or reports the error.
    pub(crate) async fn try_send(
        &mut self,
        shared: &Shared,
        request: &Request,
        half: &[u8],
    ) -> Result<Option<Vec<StatementResult>>, TargetError> {
        if request.text.len() >= shared.max_packet {
            return Ok(None);
        }

        self.link.tolerates_errors = true;
        let outcome = self.link.send_request(half, &request.infile_data, request.time_limit).await;
        self.link.tolerates_errors = false;

        match outcome.map_err(|failed| failed.error) {
            Err(error) if error.is_conflict() => shared.record_conflict(&error),
            Err(error @ TargetError::Sql { .. }) => {
                tracing::debug!(%error, "repeating a batch as one request")
            }
            outcome => return outcome.map(Some),
        }
        Ok(None)
    }

    /// Waits until the batches that `work` depends on have committed. Returns false if `interrupt` completes first.
    pub(crate) async fn wait_for_dependencies(
        &mut self,
        shared: &Shared,
        work: &QueuedBatch,
        interrupt: impl Future,
    ) -> Result<bool, TargetError> {
        let mut interrupt = std::pin::pin!(interrupt);
        for &BatchRef { lane, number } in &work.waits {
            let mut acked = shared.lane_acked[lane as usize].subscribe();
            // The other lane's timeouts bound this wait. It can exceed this connection's `wait_timeout`, hence the pings.
            loop {
                tokio::select! {
                    biased;
                    reached = acked.wait_for(|n| *n > number) => break reached.map(drop).map_err(|_| TargetError::Closed)?,
                    _ = &mut interrupt => return Ok(false),
                    () = tokio::time::sleep(shared.spec.limits.ping) => {}
                }
                self.link.ping(shared.spec.limits.statement).await?;
            }
        }
        Ok(true)
    }
}
