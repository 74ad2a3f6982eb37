//! The order of a cutover's steps, independent of SQL, so that the simulation runs the same code.
//!
//! Three rules ensure that two sides are never writable:
//!
//! 1. A server is changed only through its gate, and only if a step was committed after the gate was taken. Taking a
//!    gate kills its previous holder, so a deposed coordinator can change nothing that its successor has touched.
//! 2. The new side opens only after `Opening` is committed, and Raft accepts that only from the coordinator that closed
//!    the old side.
//! 3. The old side reopens only after `Undoing` is committed, or by that coordinator if it has not requested `Opening`.
//!
//! `--back --force` gives up the second rule for a server that does not respond, and closes that server if it returns.
use std::time::Duration;

use dm_failpoints::{Failpoint, hold_task};
use dm_proto::{
    error::Code,
    pb::{CutoverStage, CutoverStage::*},
    worker::{CutoverRecord, CutoverStep},
};
use dm_worker_db::failure::Failure;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{journal::Journal, topology::Side};

/// Writes are stopped once the subtasks reach the end of the binlog within this time.
const LOW_LAG: Duration = Duration::from_millis(200);
/// Limits the checks and the copying of objects, during which the application still writes.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long `--finish` lets replication catch up.
const FINISH_DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a stopping worker tries to reopen the old side.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What an action has done or found, as the contents of the next step to commit.
pub type StepResult = Result<CutoverStep, Failure>;

/// The actions of a cutover on the databases. Each can be cancelled, and those after `seal` can be repeated.
#[tonic::async_trait]
pub trait Databases: Send {
    /// Replaces the plan in memory with the committed one.
    fn load(&mut self, record: &CutoverRecord) -> Result<(), Failure>;
    /// Returns whether the plan says that this switch may have changed `side`.
    fn may_have_closed(&self, side: Side) -> bool;
    /// Takes the gates of `side` that this coordinator lacks, and returns whether it took any. If a server is
    /// unreachable, the next action on that server fails.
    async fn take_gates(&mut self, side: Side) -> bool;
    /// Closes all gates.
    fn release_gates(&mut self);

    /// Runs the checklist, copies objects, reads the counters, and returns the plan.
    async fn prepare(&mut self) -> StepResult;
    /// Locks out the new side's writers, and prepares the closing of the old side without stopping its writes.
    async fn close_new_side(&mut self) -> Result<(), Failure>;
    /// Returns the binlog ends of the side in charge in `drain_to`. Needs no gate.
    async fn binlog_ends(&mut self) -> StepResult;
    /// Raises the new side's counters to the values that `prepare` has read.
    async fn raise_counters(&mut self) -> Result<(), Failure>;
    /// Returns the plan with the intent to close the old side.
    async fn announce_closing(&mut self) -> StepResult;
    /// Stops all writes on the old side, and returns its binlog ends in `drain_to`.
    async fn close_old_side(&mut self) -> StepResult;
    /// Reads the counters of the closed old side.
    async fn read_counters(&mut self) -> Result<(), Failure>;
    /// Raises counters, creates triggers and marks the new side as complete. Fails unless the old side has stayed closed.
    async fn seal(&mut self) -> StepResult;

    /// Lets the application write on the new side, and enables its events.
    async fn open_new_side(&mut self) -> StepResult;
    /// Runs the hook that points the application to the new side.
    async fn repoint(&mut self) -> StepResult;
    /// Removes the old side's triggers, and returns the files of the reverse tasks.
    async fn prepare_reverse(&mut self) -> StepResult;
    /// Undoes `close_old_side` on every server that has a gate, even if another server fails.
    async fn reopen_old_side(&mut self) -> StepResult;
    /// Undoes `seal` and `close_new_side`.
    async fn restore_new_side(&mut self) -> StepResult;
    /// Reads the idle side's binlog for a while. Returns a step if there are foreign writes or progress to store.
    async fn watch_idle_side(&mut self) -> Result<Option<CutoverStep>, Failure>;
    /// Returns whether `watch_idle_side` has found tables that can still be written.
    fn idle_side_is_open(&self) -> bool {
        false
    }
    /// Closes those tables.
    async fn close_idle_side(&mut self) -> StepResult {
        Ok(CutoverStep::default())
    }
    /// Reads the rest of the idle side's binlog, and returns what it has found.
    async fn check_idle_side(&mut self) -> CutoverStep {
        CutoverStep::default()
    }
    /// Restores the idle side's triggers, and removes the meta tables.
    async fn clean_up(&mut self) -> StepResult;
}

/// Advances one switch in one epoch.
pub struct Coordinator<D> {
    journal: Journal,
    databases: D,
    /// This coordinator has started to close the old side, and has not requested `Opening`.
    may_reopen_alone: bool,
    /// The gates were taken before the last committed step.
    gates_confirmed: bool,
}

impl<D: Databases> Coordinator<D> {
    pub fn new(journal: Journal, databases: D) -> Self {
        Self { journal, databases, may_reopen_alone: false, gates_confirmed: true }
    }

    /// Coordinates until `stop` is cancelled, and then reopens the old side if that needs no commit.
    pub async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(Box::pin(self.coordinate())).await;
        if timeout(SHUTDOWN_TIMEOUT, self.reopen_alone()).await.is_err() {
            warn!("timed out while reopening the old side; the next coordinator will retry");
        }
    }

    /// Does the work of each stage, and retries it after an error.
    async fn coordinate(&mut self) {
        let mut delay = FIRST_RETRY_DELAY;
        loop {
            let stage = self.journal.stage();
            let result = Box::pin(self.run_stage(stage)).await;
            // An error no longer matters once the stage has advanced.
            let failure = if self.journal.stage() == stage { result.err() } else { None };

            let is_new = self.journal.set_error(failure.as_ref());
            let Some(failure) = failure else {
                delay = FIRST_RETRY_DELAY;
                continue;
            };

            if is_new {
                warn!(stage = stage.label(), error = %failure, "a step of the cutover failed and will be retried");
            }
            sleep(delay).await;
            delay = (delay * 2).min(MAX_RETRY_DELAY);
        }
    }

    async fn run_stage(&mut self, stage: CutoverStage) -> Result<(), Failure> {
        let record = self.journal.record();
        self.databases.load(&record)?;

        match stage {
            CutoverPreparing if record.last_step == 0 => self.switch_or_abort().await,
            CutoverPreparing | CutoverClosing | CutoverDraining | CutoverSealing => {
                self.abort(retryable("the worker that coordinated the switch was lost".to_owned())).await;
            }
            CutoverOpening => self.open().await?,
            CutoverReversing => {
                self.take_gates(&[Side::Old], stage).await?;
                let step = self.databases.prepare_reverse().await?;
                hold_task(Failpoint::CutoverReversePrepared).await;
                self.journal.commit(stage, CutoverSwitched, step).await?;
            }
            CutoverUndoing => self.undo().await?,
            CutoverFinishing => self.finish(&record).await?,
            CutoverNone | CutoverSwitched | CutoverUndone | CutoverFinished => self.watch(stage).await?,
        }
        Ok(())
    }

    /// Runs the switch until either `Opening` or `Undoing` is committed.
    async fn switch_or_abort(&mut self) {
        let undo_requested = self.journal.clone().wait_for_stage(|stage| !stage.can_undo());
        let sealed = tokio::select! {
            biased;
            () = undo_requested => Err(retryable("the switch was undone on request".to_owned())),
            sealed = Box::pin(self.switch()) => sealed,
        };

        let committed = match sealed {
            Ok(step) => {
                // From here on, only Raft can say which side may open, however long that takes.
                self.may_reopen_alone = false;
                let from = if self.journal.options().force { CutoverPreparing } else { CutoverSealing };
                self.journal.commit(from, CutoverOpening, step).await
            }
            Err(failure) => Err(failure),
        };
        if let Err(failure) = committed {
            self.abort(failure).await;
        }
    }

    /// Runs everything before the point of no return, and returns the step that passes it.
    async fn switch(&mut self) -> StepResult {
        let limit = self.journal.options().timeout();
        let expired = |what: &str, limit| retryable(format!("{what} within {limit:?}"));
        if self.journal.options().force {
            return self.databases.prepare().await;
        }

        let prepared = timeout(PREPARE_TIMEOUT, self.prepare()).await;
        prepared.map_err(|_| expired("the preparation did not complete", PREPARE_TIMEOUT))??;

        let lags = |_| expired("writes were not stopped, because replication did not catch up", limit);
        // While replication lags, almost every counter is behind, so the counters are raised only once it has caught
        // up.
        timeout(limit, self.wait_for_low_lag(limit)).await.map_err(lags)??;
        let raised = timeout(PREPARE_TIMEOUT, self.databases.raise_counters()).await;
        raised.map_err(|_| expired("the counters were not raised", PREPARE_TIMEOUT))??;
        timeout(limit, self.wait_for_low_lag(limit)).await.map_err(lags)??;

        let sealed = timeout(limit, Box::pin(self.close_drain_and_seal())).await;
        let stage = self.journal.stage().label();
        sealed.map_err(|_| {
            expired(&format!("the switch timed out while {stage}: it did not complete"), limit)
        })?
    }

    async fn prepare(&mut self) -> Result<(), Failure> {
        self.take_gates(&[Side::Old, Side::New], CutoverPreparing).await?;
        let plan = self.databases.prepare().await?;
        hold_task(Failpoint::CutoverPrepared).await;
        self.journal.commit(CutoverPreparing, CutoverClosing, plan).await?;
        self.databases.close_new_side().await?;
        hold_task(Failpoint::CutoverNewSideClosed).await;
        Ok(())
    }

    /// Rehearses the drain until it is fast. Over a slow network it never is, so a drain that has stopped improving is
    /// accepted too, if it fits well into `limit`.
    async fn wait_for_low_lag(&mut self, limit: Duration) -> Result<(), Failure> {
        let mut previous = Duration::MAX;
        loop {
            let ends = self.databases.binlog_ends().await?;
            let started = Instant::now();
            self.journal.commit(CutoverClosing, CutoverClosing, ends).await?;
            self.journal.wait_until_drained().await;
            let lag = started.elapsed();
            if lag <= LOW_LAG || (lag >= previous && lag <= limit / 10) {
                return Ok(());
            }
            previous = lag;
        }
    }

    async fn close_drain_and_seal(&mut self) -> StepResult {
        let intent = self.databases.announce_closing().await?;
        self.journal.commit(CutoverClosing, CutoverClosing, intent).await?;
        self.may_reopen_alone = true;

        hold_task(Failpoint::CutoverBeforeClose).await;
        let ends = self.databases.close_old_side().await?;
        hold_task(Failpoint::CutoverClosed).await;

        let drain = async {
            self.journal.commit(CutoverClosing, CutoverDraining, ends).await?;
            self.journal.wait_until_drained().await;
            Ok(())
        };
        tokio::try_join!(drain, self.databases.read_counters())?;
        hold_task(Failpoint::CutoverDrained).await;

        let sealed = self.databases.seal().await?;
        hold_task(Failpoint::CutoverSealed).await;
        Ok(sealed)
    }

    /// Reopens the old side if that needs no leader, and commits `Undoing`.
    async fn abort(&mut self, failure: Failure) {
        warn!(error = %failure, "undoing the switch");
        self.reopen_alone().await;

        let step = CutoverStep {
            event: "The switch has failed, and is being undone.".to_owned(),
            failure: Some(self.journal.to_wire(&failure)),
            ..CutoverStep::default()
        };
        // A commit fails only if the stage has advanced meanwhile.
        while let stage = self.journal.stage()
            && stage.can_undo()
            && self.journal.commit(stage, CutoverUndoing, step.clone()).await.is_err()
        {}
    }

    /// Reopens the old side without a commit if the third rule allows that. Only the first call tries.
    async fn reopen_alone(&mut self) {
        let may_reopen = self.may_reopen_alone;
        self.may_reopen_alone = false;
        if may_reopen && let Err(error) = self.databases.reopen_old_side().await {
            warn!(%error, "cannot reopen the old side before the masters confirm the undo");
        }
    }

    /// Reopens the old side first, because that must not depend on the new side.
    async fn undo(&mut self) -> Result<(), Failure> {
        let stage = CutoverUndoing;
        if self.databases.may_have_closed(Side::Old) {
            self.take_gates(&[Side::Old], stage).await?;
            hold_task(Failpoint::CutoverBeforeReopen).await;
            let reopened = self.databases.reopen_old_side().await?;
            self.journal.commit(stage, stage, reopened).await?;
            hold_task(Failpoint::CutoverReopened).await;
        }

        let mut restored = CutoverStep::default();
        if self.databases.may_have_closed(Side::New) {
            // The old side may have a write barrier to remove.
            self.take_gates(&[Side::Old, Side::New], stage).await?;
            restored = self.databases.restore_new_side().await?;
        }

        let event = format!("The switch is undone, and replication continues.{}", restored.event);
        self.journal.commit(stage, CutoverUndone, CutoverStep { event, ..restored }).await
    }

    async fn open(&mut self) -> Result<(), Failure> {
        let stage = CutoverOpening;
        self.take_gates(&[Side::New], stage).await?;
        hold_task(Failpoint::CutoverBeforeOpen).await;
        if self.databases.may_have_closed(Side::New) {
            let opened = self.databases.open_new_side().await?;
            hold_task(Failpoint::CutoverOpened).await;
            self.journal.commit(stage, stage, opened).await?;
        }

        let repointed = self.databases.repoint().await?;
        let next = if self.journal.options().reverse { CutoverReversing } else { CutoverSwitched };
        self.journal.commit(stage, next, repointed).await
    }

    async fn watch(&mut self, stage: CutoverStage) -> Result<(), Failure> {
        if self.databases.idle_side_is_open() {
            let idle_side = if stage == CutoverUndone { Side::New } else { Side::Old };
            self.take_gates(&[idle_side], stage).await?;
            let closed = self.databases.close_idle_side().await?;
            return self.journal.commit(stage, stage, closed).await;
        }

        self.databases.release_gates();
        let found = tokio::select! {
            biased;
            () = self.journal.clone().wait_for_stage(|now| now != stage) => None,
            found = self.databases.watch_idle_side() => found?,
        };

        match found {
            Some(step) => self.journal.commit(stage, stage, step).await,
            None => Ok(()),
        }
    }

    /// Lets replication to the idle side catch up if it can, ends it, and cleans up.
    async fn finish(&mut self, record: &CutoverRecord) -> Result<(), Failure> {
        let stage = CutoverFinishing;
        let mut ended = CutoverStep::default();
        if record.drains.is_empty()
            && let ends = self.databases.binlog_ends().await?
            && !ends.drain_to.is_empty()
        {
            self.journal.commit(stage, stage, ends).await?;
            ended.event = match timeout(FINISH_DRAIN_TIMEOUT, self.journal.wait_until_drained()).await {
                Ok(()) => "Replication to the idle side has ended.".to_owned(),
                Err(_) => "Replication to the idle side was ended before it had caught up.".to_owned(),
            };
        }

        let found = timeout(FINISH_DRAIN_TIMEOUT, self.databases.check_idle_side()).await.unwrap_or_default();
        ended = CutoverStep { event: format!("{}{}", ended.event, found.event).trim().to_owned(), ..found };
        // In this stage, a step without a drain request removes the tasks.
        self.journal.commit(stage, stage, ended).await?;

        self.take_gates(&[Side::Old, Side::New], stage).await?;
        let cleaned = self.databases.clean_up().await?;
        hold_task(Failpoint::CutoverCleanedUp).await;
        self.journal.commit(stage, CutoverFinished, cleaned).await
    }

    /// Takes the missing gates of `sides`, and then has Raft confirm that this worker still coordinates `stage`.
    async fn take_gates(&mut self, sides: &[Side], stage: CutoverStage) -> Result<(), Failure> {
        // If this call fails or is cancelled, the next one must commit even if it takes no gate.
        let mut needs_commit = !self.gates_confirmed;
        self.gates_confirmed = false;

        for side in sides {
            needs_commit |= self.databases.take_gates(*side).await;
        }
        if needs_commit {
            self.journal.commit(stage, stage, CutoverStep::default()).await?;
        }
        self.gates_confirmed = true;
        Ok(())
    }
}

/// Returns the failure of a switch that may succeed if it is started again.
fn retryable(message: String) -> Failure {
    Failure::new(Code::CutoverFailed, message).workaround(
        "Check the task with `dmctl query-status`, and both servers for long transactions. Then start the switch again.",
    )
}
