//! Reconciles one subtask with its desired state. [`State`] makes the decisions.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_dial::PasswordReplacement;
use dm_proto::{
    UnitKind,
    error::{Code, with_subtask},
    worker::{DefinitionOp, DefinitionRequest, DefinitionResponse, DrainRequest, Stage},
};
use dm_schema::TableName;
use dm_worker_core::{
    context::{ApplyGate, Process, RetryHints, target_spec},
    desired::DesiredSubtask,
    status::{DefinitionCall, SubtaskStatus},
    unit::UnitEnd,
    verification,
};
use dm_worker_db::failure::Failure;
use dm_worker_diff::{LoadedSubtask, supervise_diffs};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::{Instrument, info, warn};

use super::{
    attempt::{Attempt, Configs},
    drain::wait_until_applied,
    failures::RetryCondition,
    new_passwords::{outlasts_new_logins, replace_passwords},
    purpose::Purpose,
    state::{AttemptPlan, State},
    takeovers::TakeoverHistory,
};
use crate::{locks::watch_locks, resumes::Resumes};

/// How long an attempt may drain and write its checkpoint before it is aborted. Aborting loses nothing,
/// because the target records what was applied.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

type AttemptResult = Result<UnitEnd, Failure>;

struct RunningAttempt {
    plan: AttemptPlan,
    drain: CancellationToken,
    handle: JoinHandle<AttemptResult>,
    started: Instant,
    new_passwords: Vec<PasswordReplacement>,
}

/// Runs the attempts of one subtask, one at a time.
pub(crate) struct SubtaskActor {
    process: Arc<Process>,
    source_id: String,
    task: String,
    desired: watch::Receiver<Option<DesiredSubtask>>,
    calls: mpsc::Receiver<DefinitionCall>,
    status: Arc<SubtaskStatus>,
    state: State<RunningAttempt>,
    resumes: Resumes,
    takeovers: Arc<TakeoverHistory>,
    retry_hints: Arc<RetryHints>,
    apply_gate: Arc<ApplyGate>,
    loaded: watch::Sender<Option<Arc<LoadedSubtask>>>,
}

impl SubtaskActor {
    pub(crate) fn new(
        process: Arc<Process>,
        source_id: &str,
        task: &str,
        desired: watch::Receiver<Option<DesiredSubtask>>,
        calls: mpsc::Receiver<DefinitionCall>,
        status: Arc<SubtaskStatus>,
    ) -> Self {
        Self {
            process,
            source_id: source_id.to_owned(),
            task: task.to_owned(),
            desired,
            calls,
            status,
            state: State::New,
            resumes: Resumes::new(format!("task {task}")),
            takeovers: Arc::default(),
            retry_hints: Arc::default(),
            apply_gate: Arc::default(),
            loaded: watch::Sender::default(),
        }
    }

    /// Reconciles until the task is stopped, the desired state is withdrawn or the process shuts down, and
    /// then releases the subtask.
    pub(crate) async fn run(mut self) {
        let diffs = supervise_diffs(
            self.source_id.clone(),
            Arc::clone(&self.status),
            self.desired.clone(),
            self.loaded.subscribe(),
        );
        let diffs = AbortOnDropHandle::new(tokio::spawn(diffs.in_current_span()));
        let locks = watch_locks(Arc::clone(&self.status), self.desired.clone());
        let locks = AbortOnDropHandle::new(tokio::spawn(locks.in_current_span()));

        loop {
            let desired = self.desired.borrow_and_update().clone();
            let stopping = self.process.stopping();
            if let State::Attempting(running) = &self.state {
                let is_still_wanted = |desired: &DesiredSubtask| {
                    let purpose = self.purpose(desired);
                    running.plan.is_valid_for(desired, purpose)
                        || outlasts_new_logins(&running.plan, desired, purpose, self.status.unit())
                };
                if stopping || !desired.as_ref().is_some_and(is_still_wanted) {
                    self.stop_attempt(desired.as_ref()).await;
                }
            }

            if stopping {
                break;
            }
            let Some(desired) = desired else { break };
            self.pass_on_new_logins(&desired);

            self.resumes.observe(desired.resume_serial);
            let purpose = self.purpose(&desired);
            match purpose {
                Some(purpose) => self.start_attempt_if_due(&desired, purpose),
                None if desired.stage == Stage::Stopped => {}
                None if desired.switched => {
                    self.status.set_unit(Some(UnitKind::Sync));
                    self.status.set_failure(None);
                    self.become_idle(Stage::Finished);
                }
                None => self.become_idle(Stage::Paused),
            }

            // Acknowledge the command after the stage has changed. A report with the new resume serial and the previous
            // stage and error would make `resume-task` fail although the task resumes.
            self.status.set_desired(&desired);
            if purpose.is_none() && desired.stage == Stage::Stopped {
                break;
            }
            self.process.metrics.set_task_state(&self.task, &self.source_id, self.status.stage());
            self.wait_for_event().await;
        }

        drop((diffs, locks));
        // A task that was stopped leaves no error behind.
        self.status.set_failure(None);
        self.become_idle(Stage::Stopped);
        self.status.verification.replace_reporting_task(None);
        self.process.metrics.forget_subtask(&self.task, &self.source_id);
    }

    /// Returns the kind of attempt that `desired` requires, if any.
    fn purpose(&self, desired: &DesiredSubtask) -> Option<Purpose> {
        if desired.drain.as_ref().is_some_and(|drain| drain.stop && drain.id == self.status.drained()) {
            return None;
        }
        Purpose::required_for(desired, self.takeovers.epoch(), self.takeovers.unsettled().is_some())
    }

    /// Gives new passwords to an attempt that outlasts them, and to the work that outlives an attempt, because a paused
    /// or switched subtask starts none.
    fn pass_on_new_logins(&mut self, desired: &DesiredSubtask) {
        if let State::Attempting(running) = &mut self.state {
            running.new_passwords = replace_passwords(&running.plan.desired, desired);
        }

        let loaded = self.loaded.borrow().clone();
        let Some(loaded) = loaded.filter(|loaded| loaded.desired.differs_only_in_logins(desired)) else {
            return;
        };
        let loaded = match loaded.with_logins_of(desired) {
            Ok(loaded) => loaded,
            Err(error) => return warn!(%error, "cannot read the new login settings"),
        };

        verification::start_reporting(&loaded.context);
        if self.status.diff.script_location().is_some() {
            self.status.diff.set_script_location(target_spec(&loaded.context));
        }
        self.loaded.send_replace(Some(Arc::new(loaded)));
    }

    /// Reports a drain request whose position is applied. If the attempt must stop and does not end cleanly, the next
    /// attempt fulfils the request.
    async fn fulfil_drain(&mut self, request: DrainRequest) {
        if !request.stop {
            self.status.set_drained(request.id);
            return;
        }

        let paused =
            self.desired.borrow().clone().map(|desired| DesiredSubtask { stage: Stage::Paused, ..desired });
        let has_ended_cleanly = self.stop_attempt(paused.as_ref()).await;
        if has_ended_cleanly && self.status.sync.has_passed_final_check() {
            self.status.set_drained(request.id);
        }
    }

    /// Enters `stage` with no attempt running or pending. The last error stays visible.
    fn become_idle(&mut self, stage: Stage) {
        self.state.pause();
        self.status.set_idle(stage);
    }

    /// Starts an attempt unless one is running, a retry is not due yet, or the work is finished.
    fn start_attempt_if_due(&mut self, desired: &DesiredSubtask, purpose: Purpose) {
        let Some(plan) = self.state.plan(desired, purpose, tokio::time::Instant::now()) else {
            // A finished subtask that was paused and is now resumed has nothing to run.
            if let State::Finished { paused, .. } = &mut self.state
                && *paused
            {
                *paused = false;
                self.status.set_stage(Stage::Finished);
            }
            return;
        };

        self.status.set_released(false);
        if plan.stage == Stage::Stopping && !plan.failures.any() {
            // Clear the old error, because an error in this stage means that the takeover failed.
            self.status.set_failure(None);
        }
        self.status.set_stage(plan.stage);

        info!(epoch = desired.epoch, ?purpose, "subtask starts");
        let drain = CancellationToken::new();
        let attempt = self.new_attempt(desired, drain.clone());
        let handle = match purpose {
            Purpose::Units => tokio::spawn(self.resumes.scope(attempt.run()).in_current_span()),
            Purpose::Fence => tokio::spawn(attempt.fence().in_current_span()),
        };
        let started = Instant::now();
        self.state =
            State::Attempting(RunningAttempt { plan, drain, handle, started, new_passwords: vec![] });
    }

    fn new_attempt(&self, desired: &DesiredSubtask, drain: CancellationToken) -> Attempt {
        Attempt {
            process: Arc::clone(&self.process),
            source_id: self.source_id.clone(),
            task: self.task.clone(),
            desired: desired.clone(),
            changes: self.desired.clone(),
            status: Arc::clone(&self.status),
            takeovers: Arc::clone(&self.takeovers),
            retry_hints: Arc::clone(&self.retry_hints),
            apply_gate: Arc::clone(&self.apply_gate),
            loaded: self.loaded.clone(),
            drain,
        }
    }

    /// Makes the running attempt drain, write its checkpoint and close. Aborts it after a timeout. Returns
    /// whether it ended cleanly.
    async fn stop_attempt(&mut self, desired: Option<&DesiredSubtask>) -> bool {
        let State::Attempting(mut running) = std::mem::replace(&mut self.state, State::New) else {
            return false;
        };

        self.status.set_stage(match desired.map(|d| d.stage) {
            Some(Stage::Running) => Stage::Resuming,
            Some(Stage::Paused) => Stage::Pausing,
            _ => Stage::Stopping,
        });

        running.drain.cancel();
        match tokio::time::timeout(DRAIN_TIMEOUT, &mut running.handle).await {
            Ok(Ok(Ok(_))) => {
                self.status.set_failure(None);
                info!(epoch = running.plan.desired.epoch, "subtask drained and released");
                return true;
            }
            Ok(Ok(Err(failure))) => {
                warn!(error = %failure, "subtask ended with an error while stopping");
                if desired.is_some_and(|d| d.stage != Stage::Stopped) {
                    self.report_failure(&failure);
                }
            }
            Ok(Err(panic)) => warn!(error = %panic, "subtask panicked while stopping"),
            Err(_) => {
                running.handle.abort();
                // The connections are certain to be closed only after the join.
                let _ = running.handle.await;
                warn!("subtask timed out while draining and was aborted");
            }
        }
        false
    }

    /// Waits for and handles the next event: a new desired state, the end of the attempt or of its retry
    /// delay, a drained position, a table definition request, or shutdown.
    async fn wait_for_event(&mut self) {
        let shutdown = self.process.shutdown.clone();
        if let State::Attempting(running) = &mut self.state {
            let drain = self.desired.borrow().as_ref().and_then(|desired| desired.drain.clone());
            let drain = drain.filter(|drain| drain.id != self.status.drained());
            tokio::select! {
                _ = self.desired.changed() => {}
                drain = wait_until_applied(&self.status, drain) => self.fulfil_drain(drain).await,
                () = shutdown.cancelled() => {}
                Some(call) = self.calls.recv() => self.handle_call(call).await,
                ended = &mut running.handle => {
                    let ended = ended.unwrap_or_else(|e| {
                        let message = format!("internal error: the subtask ended unexpectedly: {e}");
                        Err(Failure::new(Code::Internal, message))
                    });
                    self.on_attempt_ended(ended);
                }
            }
            return;
        }

        let retry_due = async {
            match &self.state {
                State::Waiting(waiting) => match waiting.until {
                    RetryCondition::Time(at) => tokio::time::sleep_until(at).await,
                    RetryCondition::Confirmation => self.process.contact.wait_for_confirmation().await,
                    RetryCondition::Resume(_) | RetryCondition::Epoch(_) => std::future::pending().await,
                },
                _ => std::future::pending().await,
            }
        };
        let call = tokio::select! {
            _ = self.desired.changed() => None,
            () = shutdown.cancelled() => None,
            Some(call) = self.calls.recv() => Some(call),
            () = retry_due => {
                if let State::Waiting(waiting) = &mut self.state {
                    waiting.until = RetryCondition::Time(tokio::time::Instant::now());
                }
                None
            }
        };
        if let Some(call) = call {
            self.handle_call(call).await;
        }
    }

    async fn handle_call(&mut self, call: DefinitionCall) {
        let request = call.request.clone();
        let desired = self.desired.borrow().clone();
        match (request.op(), desired) {
            (DefinitionOp::DefinitionPreviewReload | DefinitionOp::DefinitionReload, Some(desired)) => {
                let complete = |failure: Failure| {
                    failure.edit_workaround(|advice| advice.for_subtask(&request.task, &request.source_id))
                };
                call.respond_with(Box::pin(async {
                    self.reload(&request, &desired).await.map_err(complete)
                }))
                .await;
            }
            (DefinitionOp::DefinitionAcknowledge, _) => {
                call.respond_with(Box::pin(self.acknowledge(&request.tables))).await;
            }
            (DefinitionOp::DefinitionShowRepairs, Some(desired)) => {
                let attempt = self.new_attempt(&desired, CancellationToken::new());
                call.respond_with(Box::pin(async {
                    let Configs { subtask, .. } = attempt.parse_configs()?;
                    dm_worker_diff::read_repaired_rows(&subtask, &request.tables, request.page).await
                }))
                .await;
            }
            _ => self.handle_definition_call(call).await,
        }
    }

    /// Accepts the known differences of some tables. A subtask that is still loading has none.
    async fn acknowledge(&self, tables: &[String]) -> Result<DefinitionResponse, Failure> {
        let loaded = self.loaded.borrow().clone();
        let acknowledged = match loaded {
            Some(loaded) => verification::acknowledge(&loaded.context.with_own_connection(), tables).await?,
            None => Vec::new(),
        };
        Ok(DefinitionResponse { acknowledged, ..DefinitionResponse::default() })
    }

    /// Lists the tables of a reload. Unless the request is a preview, ends the running attempt and records the reload.
    async fn reload(
        &mut self,
        request: &DefinitionRequest,
        desired: &DesiredSubtask,
    ) -> Result<DefinitionResponse, Failure> {
        let attempt = self.new_attempt(desired, CancellationToken::new());
        let (context, reload) = attempt.plan_reload(request).await?;
        if request.op() == DefinitionOp::DefinitionPreviewReload {
            return Ok(reload.to_response());
        }

        let advice = match self.status.stage() {
            Stage::Paused => "The tables are copied after `resume-task`.",
            _ => "The tables are being copied, as `query-status` shows.",
        };
        if matches!(self.state, State::Attempting(_)) {
            self.stop_attempt(Some(desired)).await;
        }
        attempt.record_reload(&context, &reload).await?;
        Ok(DefinitionResponse {
            text: with_subtask(advice, &self.task, &self.source_id),
            ..reload.to_response()
        })
    }

    /// Shows or changes a table definition. Rejects the request unless the subtask is paused, when nothing else writes
    /// its checkpoint, or is blocked at a shard's DDL.
    async fn handle_definition_call(&mut self, call: DefinitionCall) {
        if call.request.op() == DefinitionOp::DefinitionShow
            && let Some(look_up) = self.status.waiting_definitions()
        {
            let name = TableName::new(&call.request.schema, &call.request.table);
            let shown =
                look_up(&name).map(|text| DefinitionResponse { text, ..DefinitionResponse::default() });
            return call.respond_with(std::future::ready(shown)).await;
        }

        let Some(desired) = self.desired.borrow().clone() else { return call.reject_not_paused() };
        if self.status.has_shard_conflict() {
            // The status says Paused, but the unit still owns the checkpoint, so it is stopped first. The next attempt
            // decides the statement again.
            self.stop_attempt(Some(&desired)).await;
        } else if self.status.stage() != Stage::Paused || matches!(self.state, State::Attempting(_)) {
            return call.reject_not_paused();
        }

        let attempt = self.new_attempt(&desired, CancellationToken::new());
        let request = call.request.clone();
        // This future is large and rarely needed. Unboxed, it would enlarge every wait.
        call.respond_with(Box::pin(attempt.handle_definition_request(request))).await;
    }

    /// Updates the state and the status from the result of the attempt that has ended.
    fn on_attempt_ended(&mut self, ended: AttemptResult) {
        let State::Attempting(running) = std::mem::replace(&mut self.state, State::New) else { return };
        let RunningAttempt { plan, started, .. } = running;
        let epoch = plan.desired.epoch;
        match ended {
            Ok(_) if plan.purpose == Purpose::Fence => {
                info!(epoch, "previous owners are fenced and can no longer write to the target");
                // An error from before the pause stays visible.
                if plan.failures.any() {
                    self.status.set_failure(None);
                }
            }
            Ok(UnitEnd::Finished) => {
                info!("subtask finished");
                self.status.set_failure(None);
                self.status.set_stage(Stage::Finished);
                self.state = State::Finished { desired: Box::new(plan.desired), paused: false };
            }
            Ok(UnitEnd::Drained | UnitEnd::Restart) => {}
            Err(failure) => self.on_attempt_failed(plan, &failure, started.elapsed()),
        }
        self.status.set_released(self.takeovers.unsettled().is_none());
    }

    /// Reports a failed attempt and schedules its retry, or gives up if the task is being stopped.
    fn on_attempt_failed(&mut self, plan: AttemptPlan, failure: &Failure, ran_for: Duration) {
        warn!(epoch = plan.desired.epoch, error = %failure, "subtask failed");
        self.process.metrics.count_unit_error(&self.task, &self.source_id, self.status.unit(), failure);
        let is_stopping = self.desired.borrow().as_ref().is_some_and(|d| d.stage == Stage::Stopped);

        match plan.after_failure(failure, ran_for, is_stopping, tokio::time::Instant::now()) {
            Some(waiting) => {
                // Report the original retry policy. Even if this worker waits for the operator, another one
                // may reach the source.
                let reported = if waiting.resumes_automatically() {
                    failure.clone().with_auto_retry_note()
                } else {
                    failure.clone()
                };
                self.report_failure(&reported);
                self.status.set_stage(waiting.stage);
                self.state = State::Waiting(waiting);
            }
            None => {
                self.report_failure(failure);
                self.status.set_stage(Stage::Stopping);
                self.takeovers.settle();
            }
        }
    }

    /// Publishes `failure` in the status, and records if another cluster has taken over the target.
    fn report_failure(&self, failure: &Failure) {
        self.status.set_failure(Some(failure));
        if let Some(cluster) = &failure.owner_cluster {
            let serial = self.desired.borrow().as_ref().map_or(0, |d| d.resume_serial);
            self.takeovers.record_lost_to(cluster, serial);
        }
    }
}
