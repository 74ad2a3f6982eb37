//! The real state machine and the leader's real decisions, with a modelled log and modelled sessions.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::{
    pb::CutoverStage,
    raft::{self, command::Body, outcome},
    worker::SourceReport,
};
use dm_state::{CUTOVERS_SINCE, Cutover, State, apply, command, cutover_commands};
use tokio::time::Instant;

use super::{
    servers::{Name, SOURCES},
    workers::Worker,
    world::{TASK, World},
};

/// All bindings name this worker, because only their epochs matter to a cutover.
const WORKER: &str = "worker";
/// After a lost message, a new session sends the current assignment or report.
const RECONNECT_DELAY: Duration = Duration::from_millis(300);

pub struct Masters {
    pub state: Arc<State>,
    pub log_index: u64,
    leaderless_until: Instant,
    /// The last received report of each epoch, with its serial number.
    reports: BTreeMap<u64, (u64, SourceReport)>,
    /// The leader's duty waits for its command before it plans the next one.
    is_proposing: bool,
}

impl Masters {
    /// Returns a cluster with a running task whose sources are not bound yet.
    pub fn new(sources: &[Name]) -> Self {
        let sources: Vec<String> = sources.iter().map(|name| (*name).to_owned()).collect();
        let (name, address) = (WORKER.to_owned(), format!("{WORKER}:8262"));
        let mut commands = vec![
            Body::RaiseVersion(raft::RaiseVersion { version: CUTOVERS_SINCE }),
            Body::RegisterWorker(raft::RegisterWorker { name, address, incarnation: 1 }),
        ];
        let put = |source_id| Body::PutSource(raft::PutSource { source_id, ..Default::default() });
        commands.extend(sources.iter().cloned().map(put));
        commands.push(Body::StartTask(raft::StartTask {
            task: TASK.to_owned(),
            sources,
            ..Default::default()
        }));
        let mut state = State::default();
        for body in commands {
            let outcome = apply(&mut state, &command(0, body)).unwrap();
            assert!(matches!(outcome.result, Some(outcome::Result::Done(_))), "{outcome:?}");
        }
        Self {
            state: Arc::new(state),
            log_index: 0,
            leaderless_until: Instant::now(),
            reports: BTreeMap::new(),
            is_proposing: false,
        }
    }

    pub fn cutover(&self) -> Option<&Cutover> {
        self.state.cutovers.get(TASK)
    }

    pub fn stage(&self) -> CutoverStage {
        self.cutover().map_or(CutoverStage::CutoverNone, Cutover::stage)
    }

    pub fn target_in_charge(&self) -> bool {
        self.cutover().is_some_and(|cutover| cutover.status.target_in_charge())
    }
}

pub fn bind_command(source_id: String, expected_epoch: u64) -> Body {
    let worker = WORKER.to_owned();
    Body::Bind(raft::Bind { source_id, worker, incarnation: 1, expected_epoch, epoch_floor: 0 })
}

impl World {
    /// The next leader starts without reports.
    pub fn lose_leader(&mut self, duration: Duration) {
        self.log(format_args!("no leader for {duration:?}"));
        self.masters.leaderless_until = Instant::now() + duration;
        for epoch in std::mem::take(&mut self.masters.reports).into_keys() {
            self.send_report(epoch);
        }
    }

    /// Runs `event` after `delay`, and not before there is a leader that `worker`, if any, can reach.
    fn when_connected(&self, delay: Duration, worker: Option<u64>, event: Box<dyn FnOnce(&mut Self) + Send>) {
        self.schedule(delay, move |world| {
            let isolation =
                worker.and_then(|epoch| world.workers.get(&epoch)).map(|worker| worker.isolated_until);
            match isolation.max(Some(world.masters.leaderless_until)).filter(|until| *until > Instant::now())
            {
                Some(until) => world.when_connected(until - Instant::now(), worker, event),
                None => event(world),
            }
        });
    }

    /// Commits a command after a delay, in which other commands can overtake it.
    pub fn propose(&mut self, body: Body) {
        let delay = self.latency();
        self.when_connected(delay, None, Box::new(|world| world.commit(body)));
    }

    pub fn rebind(&mut self, source_id: String, expected_epoch: u64) {
        self.propose(bind_command(source_id, expected_epoch));
    }

    pub fn bind_new_sources(&mut self) {
        let state = Arc::clone(&self.masters.state);
        for id in state.sources.keys().filter(|id| state.binding(id).is_none()) {
            self.rebind(id.clone(), 0);
        }
    }

    /// Plans the cutover's next command. The command can be committed once, twice or never.
    pub fn run_leader_duty(&mut self) {
        if self.masters.is_proposing {
            return;
        }
        let reports = self.masters.reports.values().map(|(_, report)| report);
        let Some(body) = cutover_commands(&self.masters.state, reports, self.now_ms()).pop() else { return };
        self.masters.is_proposing = true;
        if matches!(body, Body::ConfirmDrain(_)) && self.masters.stage() == CutoverStage::CutoverDraining {
            self.maybe_overtake_drain();
        }
        self.maybe_inject_fault();
        let deliveries = self.deliveries();
        for delay in &deliveries {
            let body = body.clone();
            self.when_connected(*delay, None, Box::new(|world| world.commit(body)));
        }
        let plan_again = |world: &mut Self| {
            world.masters.is_proposing = false;
            world.run_leader_duty();
        };
        let delay = *deliveries.first().unwrap_or(&RECONNECT_DELAY) + Duration::from_millis(1);
        self.when_connected(delay, None, Box::new(plan_again));
    }

    pub fn commit(&mut self, body: Body) {
        let (before, command) = (self.masters.stage(), command(self.now_ms(), body));
        let outcome = apply(Arc::make_mut(&mut self.masters.state), &command).unwrap();
        let Some(outcome::Result::Done(raft::Done { changed: true, epoch, .. })) = outcome.result else {
            return;
        };
        self.masters.log_index += 1;
        let after = self.masters.stage();
        if before != after {
            self.log(format_args!("the cutover is {}", after.label()));
            self.history.transitions.push((before, after));
        }
        if let Some(Body::Bind(raft::Bind { source_id, .. })) = command.body {
            self.log(format_args!("{source_id} is bound to worker {epoch}"));
            self.history.takeovers.extend((source_id == SOURCES[0]).then_some(after));
            self.workers.insert(epoch, Worker::start(self.shared(), source_id, epoch));
        }
        for epoch in Vec::from_iter(self.workers.keys().copied()) {
            self.send_assignment(epoch);
        }
        self.bind_new_sources();
        self.maybe_inject_fault();
        self.run_leader_duty();
    }

    fn send_assignment(&mut self, epoch: u64) {
        let deliveries = self.deliveries();
        if deliveries.is_empty() {
            self.schedule(RECONNECT_DELAY, move |world| world.send_assignment(epoch));
        }
        for delay in deliveries {
            let (index, state) = (self.masters.log_index, Arc::clone(&self.masters.state));
            let deliver = move |world: &mut Self| {
                if let Some(worker) = world.workers.get_mut(&epoch) {
                    worker.assign(index, state);
                }
            };
            self.when_connected(delay, Some(epoch), Box::new(deliver));
        }
    }

    pub fn send_report(&mut self, epoch: u64) {
        let deliveries = self.deliveries();
        let Some(worker) = self.workers.get(&epoch) else { return };
        if deliveries.is_empty() {
            self.schedule(RECONNECT_DELAY, move |world| world.send_report(epoch));
        }
        for delay in deliveries {
            let (serial, report) = (worker.report_serial, worker.report.clone());
            let deliver = move |world: &mut Self| {
                // An outdated report replaces a newer one, until the worker reports again.
                if world
                    .masters
                    .reports
                    .insert(epoch, (serial, report))
                    .is_some_and(|(known, _)| known > serial)
                {
                    world.send_report(epoch);
                }
                world.run_leader_duty();
            };
            self.when_connected(delay, Some(epoch), Box::new(deliver));
        }
    }
}
