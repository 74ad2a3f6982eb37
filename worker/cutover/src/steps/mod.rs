//! Executes the actions of the [protocol](super::protocol) on real servers.
mod barriers;
mod close;
mod confirm;
mod definitions;
mod events;
mod forced;
mod idle_side;
mod open;
mod prepare;
mod seal;
mod undo;
mod watch;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use dm_proto::{
    error::Code,
    worker::{AssignedCutover, CutoverRecord, CutoverStep},
};
use dm_worker_core::context::Process;
use dm_worker_db::failure::Failure;
use dm_worker_objects::Trigger;
use futures::future::{BoxFuture, join_all};
use tokio::sync::watch::Receiver;

use super::{
    checklist::Survey,
    counters::Counters,
    gate::Gate,
    hook::{HookEvent, run_hook},
    plan::{Plan, ServerPlan},
    protocol::{Databases, StepResult},
    statement_counts::StatementCounts,
    topology::{Server, Side, Topology},
    trigger_work::TriggerWork,
};

/// The connections and the knowledge of one coordinator. Its maps are by server key.
pub struct Steps {
    process: Arc<Process>,
    assigned: Receiver<AssignedCutover>,
    topology: Arc<Topology>,
    plan: Plan,
    /// The digest of the plan that the operator has seen.
    confirmed_digest: String,
    gates: BTreeMap<String, Result<Gate, Failure>>,
    /// The next five fields are needed only before the point of no return.
    surveys: BTreeMap<String, Survey>,
    counters: BTreeMap<String, Counters>,
    triggers: BTreeMap<String, Vec<Trigger>>,
    /// The barriers' triggers for the tables that were busy before the pause.
    deferred_triggers: BTreeMap<String, TriggerWork>,
    definitions_stored_at: BTreeMap<String, StatementCounts>,
    /// This coordinator has run the switch from its start, and knows that it has not come this far.
    old_side_is_untouched: bool,
    new_side_is_unsealed: bool,
    /// It is settled which side opens.
    is_decided: bool,
    /// When an undo first found a demoted server.
    demotion_seen_at: OnceLock<Instant>,
    /// When this coordinator stopped the writes.
    closed_at: Option<Instant>,
    pause_ms: Option<u64>,
    /// The result of reopening the old side, which can precede the commit that allows recording it.
    reopened: Option<CutoverStep>,
    /// A hook may edit a file that all sources share.
    hook_turn: tokio::sync::Mutex<()>,
    watches: parking_lot::Mutex<BTreeMap<String, watch::Watch>>,
    has_open_idle_tables: AtomicBool,
}

impl Steps {
    pub fn new(process: Arc<Process>, assigned: Receiver<AssignedCutover>) -> Self {
        Self {
            process,
            assigned,
            topology: Arc::default(),
            plan: Plan::default(),
            confirmed_digest: String::new(),
            gates: BTreeMap::new(),
            surveys: BTreeMap::new(),
            counters: BTreeMap::new(),
            triggers: BTreeMap::new(),
            deferred_triggers: BTreeMap::new(),
            definitions_stored_at: BTreeMap::new(),
            old_side_is_untouched: false,
            new_side_is_unsealed: false,
            is_decided: false,
            demotion_seen_at: OnceLock::new(),
            closed_at: None,
            pause_ms: None,
            reopened: None,
            hook_turn: tokio::sync::Mutex::default(),
            watches: parking_lot::Mutex::default(),
            has_open_idle_tables: AtomicBool::new(false),
        }
    }

    /// Returns the gate of a server, or the reason why it could not be taken.
    fn gate(&self, key: &str) -> Result<&Gate, Failure> {
        let gate = self
            .gates
            .get(key)
            .ok_or_else(|| Failure::internal("the cutover has no connection to a server"))?;
        gate.as_ref().map_err(Failure::clone)
    }

    /// Returns whether the server is on the idle side, and a write barrier keeps it closed.
    fn is_barred_while_idle(&self, key: &str) -> bool {
        self.plan.idle.get(key).is_some_and(|idle| idle.barrier.is_some())
    }

    fn survey(&self, key: &str) -> Result<&Survey, Failure> {
        self.surveys.get(key).ok_or_else(|| Failure::internal("the cutover has not checked a server"))
    }

    /// Runs `action` concurrently on the servers of `side`, and returns the results by server key. A failure on one
    /// server does not interrupt the others.
    async fn on_each<'a, T>(
        &'a self,
        side: Side,
        action: impl Fn(&'a Gate, ServerPlan) -> BoxFuture<'a, Result<T, Failure>>,
    ) -> Result<BTreeMap<String, T>, Failure> {
        let mut runs = Vec::new();
        for server in self.topology.servers_of(side) {
            let run =
                self.gate(&server.key).map(|gate| action(gate, self.plan.server(&server.key).on(&gate.info)));
            runs.push(async move { Ok((server.key.clone(), run?.await?)) });
        }
        join_all(runs).await.into_iter().collect()
    }

    /// Runs the hook for the gate's server, unless this coordinator is deposed.
    async fn run_hook(&self, gate: &Gate, event: HookEvent) -> Result<(), Failure> {
        let _turn = self.hook_turn.lock().await;
        gate.verify().await?;
        run_hook(&self.process.settings, &self.topology, gate.key(), event).await
    }

    /// Returns a step that stores the plan and adds `event` to the timeline.
    fn step(&self, event: String) -> CutoverStep {
        CutoverStep {
            event,
            plan: Some(self.plan.to_json()),
            servers: self.plan.to_wire(&self.topology),
            ..CutoverStep::default()
        }
    }

    /// Returns one audit log entry for each server of `side` that has `statements`.
    fn audit(&self, side: Side, statements: impl Fn(&ServerPlan) -> Vec<String>) -> Vec<String> {
        let servers = self.topology.servers_of(side).into_iter();
        servers
            .filter_map(|server| audit_entry(server, &statements(&self.plan.server(&server.key))))
            .collect()
    }

    /// Ends the pause, unless it has ended before, and returns its length. A successor has only the stored time.
    fn end_pause(&mut self) -> Option<u64> {
        let measured = self.closed_at.and_then(|at| u64::try_from(at.elapsed().as_millis()).ok());
        self.pause_ms =
            self.pause_ms.or(measured).or(self.plan.closed_at_ms.map(|at| now_ms().saturating_sub(at)));
        self.pause_ms
    }
}

async fn take_gate(topology: &Topology, plan: &Plan, server: &Server) -> Result<Gate, Failure> {
    let gate = Gate::take(server, &topology.cutover.task).await?;
    if plan.leads_to_other_side(topology, server, &gate.info) {
        let message = format!("the address of {server} leads to the other side of the migration now");
        return Err(Failure::new(Code::CutoverFailed, message)
            .workaround("Let the task's addresses lead to their own servers."));
    }
    Ok(gate)
}

fn audit_entry(server: &Server, statements: &[String]) -> Option<String> {
    (!statements.is_empty()).then(|| format!("on {server}: {}", statements.join("; ")))
}

fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
        .unwrap_or(u64::MAX)
}

#[tonic::async_trait]
impl Databases for Steps {
    fn load(&mut self, record: &CutoverRecord) -> Result<(), Failure> {
        self.topology = Arc::new(Topology::parse(&self.assigned.borrow())?);
        self.plan = Plan::parse(&record.plan)?;
        self.is_decided = !self.topology.cutover.stage().can_undo();
        self.confirmed_digest.clone_from(&record.plan_digest);
        Ok(())
    }

    fn may_have_closed(&self, side: Side) -> bool {
        self.plan.switch_id == self.topology.cutover.id
            && match side {
                Side::Old => self.plan.closed_at_ms.is_some(),
                Side::New => !self.plan.new_side_is_open,
            }
    }

    async fn take_gates(&mut self, side: Side) -> bool {
        let topology = &*self.topology;
        let plan = &self.plan;
        let mut takeovers = Vec::new();
        for server in self.topology.servers_of(side) {
            if !self.gates.get_mut(&server.key).is_some_and(|gate| gate.as_mut().is_ok_and(Gate::is_intact)) {
                self.gates.remove(&server.key);
                takeovers.push(async move { (server.key.clone(), take_gate(topology, plan, server).await) });
            }
        }
        let taken = join_all(takeovers).await;
        let has_new = taken.iter().any(|(_, gate)| gate.is_ok());
        self.gates.extend(taken);
        has_new
    }

    fn release_gates(&mut self) {
        self.gates.clear();
    }

    async fn prepare(&mut self) -> StepResult {
        prepare::prepare(self).await
    }

    async fn close_new_side(&mut self) -> Result<(), Failure> {
        close::close_new_side(self).await
    }

    async fn binlog_ends(&mut self) -> StepResult {
        close::binlog_ends(self).await
    }

    async fn raise_counters(&mut self) -> Result<(), Failure> {
        confirm::ensure_primaries(self, Side::New, false).await?;
        prepare::raise_counters(self).await?;
        definitions::store_definitions(self).await
    }

    async fn announce_closing(&mut self) -> StepResult {
        close::announce_closing(self).await
    }

    async fn close_old_side(&mut self) -> StepResult {
        close::close_old_side(self).await
    }

    async fn read_counters(&mut self) -> Result<(), Failure> {
        prepare::read_counters(self).await
    }

    async fn seal(&mut self) -> StepResult {
        seal::seal(self).await
    }

    async fn open_new_side(&mut self) -> StepResult {
        open::open_new_side(self).await
    }

    async fn repoint(&mut self) -> StepResult {
        let mut step = open::repoint(self).await?;
        step.event += &barriers::remove(self, Side::New).await?;
        Ok(step)
    }

    async fn prepare_reverse(&mut self) -> StepResult {
        idle_side::prepare_reverse(self).await
    }

    async fn reopen_old_side(&mut self) -> StepResult {
        undo::reopen_old_side(self).await
    }

    async fn restore_new_side(&mut self) -> StepResult {
        undo::restore_new_side(self).await
    }

    async fn watch_idle_side(&mut self) -> Result<Option<CutoverStep>, Failure> {
        watch::watch(self).await
    }

    fn idle_side_is_open(&self) -> bool {
        self.has_open_idle_tables.load(Ordering::Relaxed)
    }

    async fn close_idle_side(&mut self) -> StepResult {
        self.has_open_idle_tables.store(false, Ordering::Relaxed);
        if self.plan.idle.values().any(|idle| idle.is_abandoned) {
            Box::pin(forced::close_target(self)).await
        } else {
            idle_side::bar_new_tables(self).await
        }
    }

    async fn check_idle_side(&mut self) -> CutoverStep {
        watch::check_once_more(self).await
    }

    async fn clean_up(&mut self) -> StepResult {
        idle_side::clean_up(self).await
    }
}
