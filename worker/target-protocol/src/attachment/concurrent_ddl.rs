//! Executes DDL concurrently with row changes of other tables.

use std::sync::Arc;

use tracing::Instrument;

use super::{Attachment, check_accepts_writes};
use crate::conflict_detector::BatchRef;
use crate::ddl::ConcurrentDdl;
use crate::error::TargetError;
use crate::shared::Shared;

impl Attachment {
    /// Waits until every submitted batch that changes one of `tables` is acknowledged.
    pub async fn drain_tables(&self, tables: &[u64]) -> Result<(), TargetError> {
        self.shared.drain_tables(tables).await
    }

    /// Waits for any earlier concurrent DDL and for the batches that change the tables of `ddl`, then starts
    /// its statements in the background while batches of other tables continue. Each statement runs between
    /// its intent record and its done record.
    ///
    /// Batches for the DDL's tables are rejected until [`Attachment::wait_for_ddl`] returns. A failed
    /// statement fails the attachment, and [`Attachment::rejected_transactions`] then returns its
    /// transaction.
    pub async fn begin_ddl(&self, ddl: ConcurrentDdl) -> Result<(), TargetError> {
        let shared = &self.shared;
        let _order = shared.order.lock().await;
        check_accepts_writes(&shared.state())?;

        if !is_complete_transaction(&ddl) {
            return Err(TargetError::Misuse {
                message: format!("the DDL statements of {} do not form a complete transaction", ddl.txn),
            });
        }

        // Only one concurrent DDL runs at a time.
        shared.wait_for_ddl().await?;
        if !shared.spec.breaks_ddl_order() {
            shared.drain_tables(&ddl.tables).await?;
        }

        let mut tasks = self.tasks.lock().await;
        // The set keeps the memory of each finished statement until its task is joined.
        while tasks.try_join_next().is_some() {}
        shared.check_alive()?;

        // There is no await below, so cancellation cannot leave the state half updated.
        let mut state = shared.state();
        if state.tracker.acked().contains(&ddl.txn) {
            return Err(TargetError::Misuse {
                message: format!("the DDL of {} is already applied", ddl.txn),
            });
        }

        // Later transactions enter the executed set first, so the DDL's transaction is marked as a hole. Otherwise
        // the watermark would pass it, and it would count as applied.
        state.tracker.mark_hole(&ddl.txn, &ddl.start)?;
        state.ddl_tables.clone_from(&ddl.tables);
        drop(state);

        shared.ddl_open.send_replace(true);
        tasks.spawn(run_concurrent_ddl(Arc::clone(shared), ddl).in_current_span());
        Ok(())
    }

    /// Returns whether a concurrent DDL is running.
    pub fn has_ddl(&self) -> bool {
        *self.shared.ddl_open.borrow()
    }

    /// Waits until no concurrent DDL is running and its statements are recorded as done.
    pub async fn wait_for_ddl(&self) -> Result<(), TargetError> {
        self.shared.wait_for_ddl().await
    }
}

/// Returns whether all steps belong to the transaction of `ddl`, and only the final step completes it.
fn is_complete_transaction(ddl: &ConcurrentDdl) -> bool {
    let Some((final_step, earlier_steps)) = ddl.steps.split_last() else { return false };

    final_step.last
        && earlier_steps.iter().all(|step| !step.last)
        && ddl.steps.iter().all(|step| step.txn.as_ref() == Some(&ddl.txn))
}

/// Executes the steps of `ddl` in order. An error fails the attachment, so it needs no other reporting.
async fn run_concurrent_ddl(shared: Arc<Shared>, ddl: ConcurrentDdl) {
    for step in ddl.steps {
        if shared.run_ddl(step).await.is_err() {
            return;
        }
    }

    shared.state().ddl_tables.clear();
    shared.ddl_open.send_replace(false);
}

impl Shared {
    /// Waits until no concurrent DDL is running. The statement's timeout bounds the wait.
    pub(crate) async fn wait_for_ddl(&self) -> Result<(), TargetError> {
        let mut open = self.ddl_open.subscribe();
        tokio::select! {
            biased;
            () = self.dead.cancelled() => Err(self.failure_reason()),
            waited = open.wait_for(|open| !*open) => waited.map(drop).map_err(|_| TargetError::Closed),
        }
    }

    /// Waits for the batches in flight that change `tables`. The lanes' statement timeouts bound the wait.
    async fn drain_tables(&self, tables: &[u64]) -> Result<(), TargetError> {
        let waits = self.state().detector.open_batches_for_tables(tables);
        for BatchRef { lane, number } in waits {
            let Some(acked) = self.lane_acked.get(lane as usize) else { continue };
            let mut acked = acked.subscribe();
            tokio::select! {
                biased;
                () = self.dead.cancelled() => return Err(self.failure_reason()),
                reached = acked.wait_for(|n| *n > number) => reached.map(drop).map_err(|_| TargetError::Closed)?,
            }
        }
        Ok(())
    }
}
