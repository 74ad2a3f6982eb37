//! Moves what runs of one subtask towards what is wanted of it. What comes next is decided in [`State`].
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{error::Code, worker::Stage};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info, warn};

use super::{
    attempt::Attempt,
    failures::Until,
    purpose::Purpose,
    state::{Plan, State},
    take_overs::TakeOvers,
};
use crate::{
    context::{Lessons, Process},
    desired::Desired,
    failure::Failure,
    status::{DefinitionCall, SubtaskStatus},
    unit::UnitEnd,
};

/// Bound on draining and checkpointing when an attempt is asked to end; then it is dropped, which closes its connections.
/// Nothing is lost by that: the target's own rows say what was applied.
const STOP_DEADLINE: Duration = Duration::from_secs(10);

type Ended = Result<UnitEnd, Failure>;

/// An attempt that runs.
struct Running {
    plan: Plan,
    drain: CancellationToken,
    handle: JoinHandle<Ended>,
    started: Instant,
}

/// Owns the attempts of one (source, task), one after another, never two at a time.
pub struct SubtaskActor {
    process: Arc<Process>,
    source_id: String,
    task: String,
    desired: watch::Receiver<Option<Desired>>,
    calls: mpsc::Receiver<DefinitionCall>,
    status: Arc<SubtaskStatus>,
    state: State<Running>,
    take_overs: Arc<TakeOvers>,
    lessons: Arc<Lessons>,
}

impl SubtaskActor {
    pub fn new(
        process: Arc<Process>,
        source_id: &str,
        task: &str,
        desired: watch::Receiver<Option<Desired>>,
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
            take_overs: Arc::default(),
            lessons: Arc::default(),
        }
    }

    /// Reconciles until the task is stopped, the desired state is withdrawn or the process ends; everything is released then.
    pub async fn run(mut self) {
        loop {
            let desired = self.desired.borrow_and_update().clone();
            let stopping = self.process.stopping();
            if let State::Attempting(running) = &self.state {
                let serves = |d: &Desired| running.plan.serves(d, self.purpose(d));
                if stopping || !desired.as_ref().is_some_and(serves) {
                    self.stop(desired.as_ref()).await;
                }
            }
            let Some(desired) = desired.filter(|_| !stopping) else { break };
            let purpose = self.purpose(&desired);
            match purpose {
                Some(purpose) => self.attempt(&desired, purpose),
                None if desired.stage == Stage::Stopped => {}
                None => self.rest(Stage::Paused),
            }
            // Acknowledge the command after the stage has changed. A report with the new resume serial and the previous
            // stage and error would make `resume-task` fail although the task resumes.
            self.status.set_desired(&desired);
            if purpose.is_none() && desired.stage == Stage::Stopped {
                break;
            }
            self.process.metrics.task_state(&self.task, &self.source_id, self.status.stage());
            self.wait().await;
        }
        // A task that was stopped leaves no error behind.
        self.status.set_failure(None);
        self.rest(Stage::Stopped);
        self.process.metrics.forget_subtask(&self.task, &self.source_id);
    }

    fn purpose(&self, desired: &Desired) -> Option<Purpose> {
        Purpose::of(desired, self.take_overs.epoch(), self.take_overs.unsettled().is_some())
    }

    /// Nothing runs and nothing has to. The last error stays visible.
    fn rest(&mut self, stage: Stage) {
        self.state.rest();
        self.status.set_idle(stage);
    }

    /// Begins the next attempt, if it is time for one.
    fn attempt(&mut self, desired: &Desired, purpose: Purpose) {
        let Some(plan) = self.state.plan(desired, purpose, tokio::time::Instant::now()) else {
            if let State::Finished { paused, .. } = &mut self.state
                && std::mem::take(paused)
            {
                self.status.set_stage(Stage::Finished);
            }
            return;
        };
        self.status.set_released(false);
        if plan.stage == Stage::Stopping && !plan.failures.any() {
            // From here on an error says that the target could not be taken over.
            self.status.set_failure(None);
        }
        self.status.set_stage(plan.stage);
        info!(epoch = desired.epoch, ?purpose, "subtask starts");
        let drain = CancellationToken::new();
        let attempt = self.prepare(desired, drain.clone());
        let handle = match purpose {
            Purpose::Units => tokio::spawn(attempt.run().in_current_span()),
            Purpose::Fence => tokio::spawn(attempt.fence().in_current_span()),
        };
        self.state = State::Attempting(Running { plan, drain, handle, started: Instant::now() });
    }

    fn prepare(&self, desired: &Desired, drain: CancellationToken) -> Attempt {
        Attempt {
            process: Arc::clone(&self.process),
            source_id: self.source_id.clone(),
            task: self.task.clone(),
            desired: desired.clone(),
            changes: self.desired.clone(),
            status: Arc::clone(&self.status),
            take_overs: Arc::clone(&self.take_overs),
            lessons: Arc::clone(&self.lessons),
            drain,
        }
    }

    /// Drain, checkpoint, release; past the deadline the attempt is dropped.
    async fn stop(&mut self, desired: Option<&Desired>) {
        let State::Attempting(mut running) = std::mem::replace(&mut self.state, State::New) else { return };
        self.status.set_stage(match desired.map(|d| d.stage) {
            Some(Stage::Running) => Stage::Resuming,
            Some(Stage::Paused) => Stage::Pausing,
            _ => Stage::Stopping,
        });
        running.drain.cancel();
        match tokio::time::timeout(STOP_DEADLINE, &mut running.handle).await {
            Ok(Ok(Ok(_))) => {
                self.status.set_failure(None);
                info!(epoch = running.plan.desired.epoch, "subtask drained and released");
            }
            Ok(Ok(Err(failure))) => {
                warn!(error = %failure, "subtask ended with an error while stopping");
                if desired.is_some_and(|d| d.stage != Stage::Stopped) {
                    self.show(&failure);
                }
            }
            Ok(Err(panic)) => warn!(error = %panic, "subtask panicked while stopping"),
            Err(_) => {
                running.handle.abort();
                // Joining is what proves that its connections are closed.
                let _ = running.handle.await;
                warn!("subtask did not drain in time and was dropped");
            }
        }
    }

    /// Until something changes: the desired state, the attempt, what it waits for, the process.
    async fn wait(&mut self) {
        let shutdown = self.process.shutdown.clone();
        if let State::Attempting(running) = &mut self.state {
            tokio::select! {
                _ = self.desired.changed() => {}
                () = shutdown.cancelled() => {}
                Some(call) = self.calls.recv() => call.refuse_running(),
                ended = &mut running.handle => {
                    let ended = ended.unwrap_or_else(|e| Err(Failure::new(Code::Internal, format!("the unit broke: {e}"))));
                    self.ended(ended);
                }
            }
            return;
        }
        let over = async {
            match &self.state {
                State::Waiting(waiting) => match waiting.until {
                    Until::Time(at) => tokio::time::sleep_until(at).await,
                    Until::Confirmation => self.process.contact.confirmed().await,
                    Until::Person(_) | Until::Epoch(_) => std::future::pending().await,
                },
                _ => std::future::pending().await,
            }
        };
        let call = tokio::select! {
            _ = self.desired.changed() => None,
            () = shutdown.cancelled() => None,
            Some(call) = self.calls.recv() => Some(call),
            () = over => {
                if let State::Waiting(waiting) = &mut self.state {
                    waiting.until = Until::Time(tokio::time::Instant::now());
                }
                None
            }
        };
        if let Some(call) = call {
            self.answer(call).await;
        }
    }

    /// Shows or changes a table definition: while the subtask is paused, nothing else writes to the target for it.
    async fn answer(&self, call: DefinitionCall) {
        let desired = self.desired.borrow().clone();
        let Some(desired) = desired.filter(|_| self.status.stage() == Stage::Paused) else {
            return call.refuse_running();
        };
        let attempt = self.prepare(&desired, CancellationToken::new());
        let request = call.request.clone();
        // Large, and seldom needed: every wait would hold a place for it.
        call.answer(Box::pin(attempt.definition(request))).await;
    }

    fn ended(&mut self, ended: Ended) {
        let State::Attempting(running) = std::mem::replace(&mut self.state, State::New) else { return };
        let Running { plan, started, .. } = running;
        let epoch = plan.desired.epoch;
        match ended {
            Ok(_) if plan.purpose == Purpose::Fence => {
                info!(epoch, "no former owner can write any more");
                // An error of the units, from before the pause, stays visible.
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
            Ok(UnitEnd::Drained) => {}
            Err(failure) => self.failed(plan, &failure, started.elapsed()),
        }
        self.status.set_released(self.take_overs.unsettled().is_none());
    }

    fn failed(&mut self, plan: Plan, failure: &Failure, ran_for: Duration) {
        warn!(epoch = plan.desired.epoch, error = %failure, "subtask failed");
        self.process.metrics.exited_with_error(&self.task, &self.source_id, self.status.unit(), failure);
        let stops = self.desired.borrow().as_ref().is_some_and(|d| d.stage == Stage::Stopped);
        match plan.failed(failure, ran_for, stops, tokio::time::Instant::now()) {
            Some(waiting) => {
                // As it came: also where a person is waited for, another worker may reach the source.
                let shown = if waiting.resumes() { failure.clone().waits() } else { failure.clone() };
                self.show(&shown);
                self.status.set_stage(waiting.stage);
                self.state = State::Waiting(waiting);
            }
            None => {
                self.show(failure);
                self.status.set_stage(Stage::Stopping);
                self.take_overs.settle();
            }
        }
    }

    fn show(&self, failure: &Failure) {
        self.status.set_failure(Some(failure));
        if let Some(cluster) = &failure.owner {
            let serial = self.desired.borrow().as_ref().map_or(0, |d| d.resume_serial);
            self.take_overs.lose_to(cluster, serial);
        }
    }
}
