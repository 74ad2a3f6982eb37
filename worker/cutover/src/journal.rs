//! The coordinator's access to the cutover's record in Raft: it reports a step, and an assignment confirms it.
use std::sync::Arc;

use dm_proto::{
    error::{Code, with_task},
    pb::{self, CutoverStage},
    worker::{CutoverRecord, CutoverReport, CutoverStep},
};
use dm_worker_db::failure::Failure;
use tokio::sync::watch;
use tracing::info;

/// Commits the steps of one switch in one epoch.
#[derive(Clone)]
pub struct Journal {
    record: watch::Receiver<CutoverRecord>,
    /// The step that waits for its commit, and the error that stalls the current stage.
    report: CutoverReport,
    publish: Arc<dyn Fn(CutoverReport) + Send + Sync>,
}

impl Journal {
    /// Creates a journal. `record` follows the assignments, and `publish` replaces the worker's report.
    pub fn new(
        record: watch::Receiver<CutoverRecord>,
        publish: impl Fn(CutoverReport) + Send + Sync + 'static,
    ) -> Self {
        let pb::Cutover { task, id, .. } = record.borrow().cutover.clone().unwrap_or_default();
        Self {
            record,
            report: CutoverReport { task, id, ..CutoverReport::default() },
            publish: Arc::new(publish),
        }
    }

    pub fn record(&self) -> CutoverRecord {
        self.record.borrow().clone()
    }

    pub fn stage(&self) -> CutoverStage {
        stage_of(&self.record.borrow())
    }

    pub fn options(&self) -> pb::CutoverOptions {
        self.record().cutover.and_then(|cutover| cutover.options).unwrap_or_default()
    }

    /// Commits a step, which proves that this worker was still the coordinator after the call began. Fails if the stage
    /// is no longer `from`. Waits for as long as the masters have no leader; a cancelled step may still be committed.
    pub async fn commit(
        &mut self,
        from: CutoverStage,
        to: CutoverStage,
        step: CutoverStep,
    ) -> Result<(), Failure> {
        let mut step =
            CutoverStep { id: rand::random::<u64>().max(1), from: from.into(), to: to.into(), ..step };

        loop {
            let record = self.record();
            if record.last_step == step.id {
                break;
            }
            if stage_of(&record) != from {
                let message =
                    format!("the cutover is {}, and no longer {}", stage_of(&record).label(), from.label());
                return Err(Failure::new(Code::CutoverFailed, message));
            }

            // A cancelled step can be committed first, and this step must then follow it.
            step.previous = record.last_step;
            self.report.step = Some(step.clone());
            (self.publish)(self.report.clone());
            self.wait_for(|now| now.last_step != record.last_step || stage_of(now) != from).await;
        }

        if !step.event.is_empty() {
            info!(stage = to.label(), step = step.event, "the cutover has completed a step");
        }
        self.report.step = None;
        if from != to {
            self.report.error = None;
        }
        (self.publish)(self.report.clone());
        Ok(())
    }

    /// Waits until the subtasks have fulfilled the last committed drain request.
    pub async fn wait_until_drained(&mut self) {
        self.wait_for(|record| record.drained).await;
    }

    /// Waits until the stage satisfies `condition`.
    pub async fn wait_for_stage(mut self, condition: impl Fn(CutoverStage) -> bool) {
        self.wait_for(|record| condition(stage_of(record))).await;
    }

    async fn wait_for(&mut self, condition: impl FnMut(&CutoverRecord) -> bool) {
        // The sender is dropped only when the coordinator is about to be cancelled, so this waits for the cancellation.
        if self.record.wait_for(condition).await.is_err() {
            std::future::pending().await
        }
    }

    /// Reports why the current stage does not advance, or that it does again. Returns whether the report has changed.
    pub fn set_error(&mut self, failure: Option<&Failure>) -> bool {
        let error = failure.map(|failure| self.to_wire(failure));
        let changed = error != self.report.error;
        self.report.error = error;
        if changed {
            (self.publish)(self.report.clone());
        }
        changed
    }

    /// Converts a failure for the masters, and inserts the task's name into its commands.
    pub fn to_wire(&self, Failure { error, .. }: &Failure) -> pb::ProcessError {
        pb::ProcessError { workaround: with_task(&error.workaround, &self.report.task), ..error.into() }
    }
}

fn stage_of(record: &CutoverRecord) -> CutoverStage {
    record.cutover.as_ref().map_or(CutoverStage::CutoverNone, pb::Cutover::stage)
}
