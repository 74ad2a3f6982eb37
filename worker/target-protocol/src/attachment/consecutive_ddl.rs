//! Lets consecutive DDL statements share their commits.
//!
//! A statement normally costs three control requests: the checkpoint with its definitions, its intent, and its done record.
//! In a series of statements, one request holds the done record of the previous statement, the checkpoint and the next
//! intent.
//!
//! Between its statement and that request, a transaction counts as applied in memory, while the target still has its
//! intent. A crash there is the same as a crash just after the statement, provided that nothing else commits first. Every
//! control request therefore carries the done record, and no batch is sent before it.

use dm_failpoints::{Failpoint, hold};

use super::{Attachment, check_accepts_writes};
use crate::{
    ddl::{DdlClass, DdlStep},
    error::TargetError,
    profile::DdlTracking,
    resume::CheckpointUpdate,
    shared::Shared,
};

/// Withdraws the announcement of a further statement, also if the wait is cancelled.
struct Expectation<'a>(&'a Shared);

impl Drop for Expectation<'_> {
    fn drop(&mut self) {
        self.0.state().expects_ddl = false;
    }
}

impl Attachment {
    /// Works like [`Self::wait_for_ddl`] for a caller whose next transaction is DDL too. The done record of the running
    /// statement may then be postponed, so the caller must follow up with [`Self::record_postponed_ddl`].
    pub async fn wait_for_previous_ddl(&self) -> Result<(), TargetError> {
        // The readers of a load submit batches at any time.
        self.shared.state().expects_ddl = !self.shared.spec.loads;
        let _expectation = Expectation(&self.shared);
        self.shared.wait_for_ddl().await
    }

    /// Commits a postponed done record, unless a control request has carried it.
    pub async fn record_postponed_ddl(&self) -> Result<(), TargetError> {
        if self.shared.state().postponed_done.is_none() {
            return Ok(());
        }
        self.shared
            .with_control_lane(async |shared, control| {
                let is_carried = shared.state().postponed_done.is_none();
                if is_carried { Ok(()) } else { shared.send_control_request(control, &[], |_| {}).await }
            })
            .await
    }

    /// Works like [`Self::checkpoint`], and stores the intent of `step` in the same commit if a takeover could decide
    /// that the statement has not run. The caller must have drained the step's tables, and must execute it next.
    pub async fn checkpoint_before_ddl(
        &self,
        update: CheckpointUpdate,
        step: &DdlStep,
    ) -> Result<(), TargetError> {
        let shared = &self.shared;
        check_accepts_writes(&shared.state())?;
        let is_decidable = step.class == DdlClass::Decidable && !step.objects.is_empty();
        if !is_decidable || step.txn.is_none() || shared.spec.profile.ddl == DdlTracking::Jobs {
            return shared.checkpoint(update).await;
        }

        shared
            .with_ddl_link(async |shared, link| {
                let record = shared.build_record(link, step.clone()).await?;
                let storing = shared.with_control_lane(async |shared, control| {
                    let intent = shared.intent_statements(&record, control.seq);
                    shared.write_checkpoint(control, update, &intent).await
                });

                hold(Failpoint::BeforeIntent);
                let (stored, session_set) = tokio::join!(storing, shared.set_session(link, &record));
                stored?;
                hold(Failpoint::AfterIntent);
                session_set?;

                shared.state().stored_intent = Some(record);
                Ok(())
            })
            .await
    }
}
