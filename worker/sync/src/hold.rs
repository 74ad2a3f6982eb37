//! Stops the sync unit between two transactions while a diff holds it.
use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_binlog::BinlogPosition;
use dm_worker_core::{
    context::{HeldAt, HoldRequest, SubtaskContext},
    transaction::{PreparedXa, Transaction, XaStep},
};
use dm_worker_db::failure::Failure;
use tokio::sync::watch;

use super::apply_state::ApplyState;

/// The most lag that one hold can cause.
const MAX_HOLD_TIME: Duration = Duration::from_secs(3);
/// MariaDB and older MySQL versions count an XA COMMIT as executed just before its rows become visible. The
/// transaction is therefore reported as unapplied for at least this long.
const XA_VISIBILITY_DELAY: Duration = Duration::from_millis(500);

/// A period with XA events.
struct XaPeriod {
    began: Instant,
    /// The earliest XA PREPARE that the period's events concern.
    earliest_prepare: BinlogPosition,
}

/// Serves the requests of the subtask's [`ApplyGate`](dm_worker_core::context::ApplyGate) during one attempt.
pub(crate) struct HoldPoint<'a> {
    context: &'a SubtaskContext,
    requests: watch::Receiver<Option<Arc<HoldRequest>>>,
    /// The position up to which the source has sent or omitted complete transactions, as of the last idle moment.
    idle_position: BinlogPosition,
    /// The last two periods with XA events.
    recent_xa: VecDeque<XaPeriod>,
}

impl<'a> HoldPoint<'a> {
    pub(crate) fn new(context: &'a SubtaskContext) -> Self {
        let requests = context.apply_gate.requests();
        Self { context, requests, idle_position: BinlogPosition::default(), recent_xa: VecDeque::new() }
    }

    /// Waits until a hold begins, changes or ends.
    pub(crate) async fn changed(&mut self) {
        // The wait cannot fail, because the context owns the sender.
        let _ = self.requests.changed().await;
    }

    /// Records that every transaction before `position` has been submitted.
    pub(crate) fn record_idle_position(&mut self, position: &BinlogPosition) {
        if *position > self.idle_position {
            self.idle_position.clone_from(position);
        }
    }

    pub(crate) fn idle_position(&self) -> &BinlogPosition {
        &self.idle_position
    }

    /// Confirms a hold while no event is ready, if the stream has reached the requested snapshot. `position` is the
    /// stream's position, or `None` if the stream is within a transaction.
    pub(crate) async fn confirm_while_idle(
        &mut self,
        state: &mut ApplyState<'_>,
        position: Option<&BinlogPosition>,
    ) -> Result<(), Failure> {
        let Some(request) = self.current_request() else { return Ok(()) };
        let Some(position) = position else { return Ok(()) };

        self.record_idle_position(position);
        if request.after.as_ref().is_none_or(|snapshot| self.idle_position >= snapshot.upper) {
            self.confirm(&request, state, &self.idle_position).await?;
        }
        Ok(())
    }

    /// Waits while a hold excludes `next`, the transaction that is about to be applied.
    pub(crate) async fn wait_before(
        &mut self,
        next: &Transaction,
        state: &mut ApplyState<'_>,
        xa: &PreparedXa,
    ) -> Result<(), Failure> {
        while let Some(request) = self.current_request() {
            let is_in_snapshot = request
                .after
                .as_ref()
                .is_some_and(|snapshot| snapshot.contains(next.gtid.as_ref(), &next.end));
            if is_in_snapshot {
                break;
            }
            self.confirm(&request, state, &next.start).await?;

            let context = self.context;
            let changed =
                tokio::time::timeout(MAX_HOLD_TIME, context.drain.run_until_cancelled(self.changed())).await;
            match changed {
                Ok(Some(())) => {}
                // The subtask is stopping, or the hold has lasted too long.
                Ok(None) | Err(_) => context.apply_gate.open(),
            }
        }

        match &next.xa {
            Some(XaStep::Prepare(_)) => self.record_xa(&next.start),
            Some(XaStep::Commit(xid)) => self.record_xa(xa.start_of(xid).unwrap_or(&next.start)),
            _ => {}
        }
        Ok(())
    }

    /// Keeps the reported position at or before an XA PREPARE for at least [`XA_VISIBILITY_DELAY`].
    fn record_xa(&mut self, prepare: &BinlogPosition) {
        match self.recent_xa.back_mut() {
            Some(period) if period.began.elapsed() < XA_VISIBILITY_DELAY => {
                period.earliest_prepare = prepare.min(&period.earliest_prepare).clone();
            }
            _ => {
                self.recent_xa.drain(..self.recent_xa.len().saturating_sub(1));
                self.recent_xa
                    .push_back(XaPeriod { began: Instant::now(), earliest_prepare: prepare.clone() });
            }
        }
    }

    fn current_request(&mut self) -> Option<Arc<HoldRequest>> {
        self.requests.borrow_and_update().clone()
    }

    /// Waits until the submitted rows are committed, and reports that the unit is held at `position`.
    async fn confirm(
        &self,
        request: &HoldRequest,
        state: &mut ApplyState<'_>,
        position: &BinlogPosition,
    ) -> Result<(), Failure> {
        state.flush().await?;
        state.target().drain_rows().await?;
        state.poll_concurrent_ddl().await?;

        let recent = self.recent_xa.iter().filter(|period| period.began.elapsed() < 2 * XA_VISIBILITY_DELAY);
        let applied = recent.map(|period| &period.earliest_prepare).fold(position, Ord::min);
        // A relay log may still hold the events of a previous server, whose positions mean nothing on the current
        // server. So a relayed stream reports no position.
        let is_known = !applied.file.is_empty() && !self.context.status.sync.is_relayed();

        let held = HeldAt {
            server: self.context.identity.unique_id(),
            applied: if is_known { Some(applied.clone()) } else { None },
            altering: state.tables_mut().running_ddl_targets().to_vec(),
        };
        // The diff needs only the first reply, and may have stopped waiting, so a failed send is ignored.
        let _ = request.reply.try_send(held);
        Ok(())
    }
}
