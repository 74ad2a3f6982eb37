//! What one coordinator remembers between its actions, and the helpers that the actions share.
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use dm_proto::worker::{AssignedCutover, CutoverStep};
use dm_target::SealSql;
use dm_worker_core::context::Process;
use dm_worker_db::{failure::Failure, server::ServerInfo};
use dm_worker_objects::Trigger;
use futures::future::{BoxFuture, join_all};
use tokio::sync::watch::Receiver;

use crate::{
    checklist::Survey,
    counters::Counters,
    foreign_writes::WriteDetector,
    gate::Gate,
    hook::{HookEvent, run_hook},
    plan::{Plan, ServerPlan},
    position::Position,
    statement_counts::StatementCounts,
    topology::{Server, Side, Topology},
    trigger_work::TriggerWork,
};

/// The progress on one idle server.
pub(super) struct Watch {
    pub info: ServerInfo,
    /// When the watch last checked where the server's address leads.
    pub located_at: Instant,
    /// `None` after an error.
    pub detector: Option<WriteDetector>,
    /// The last position from which the binlog can be read again. It is usually ahead of the stored one.
    pub resume_at: Position,
}

/// The connections and the knowledge of one coordinator. Its maps are by server key.
pub(crate) struct Steps {
    pub(super) process: Arc<Process>,
    pub(super) assigned: Receiver<AssignedCutover>,
    pub(super) topology: Arc<Topology>,
    pub(super) plan: Plan,
    /// The digest of the plan that the operator has seen.
    pub(super) confirmed_digest: String,
    pub(super) gates: BTreeMap<String, Result<Gate, Failure>>,
    /// The next five fields are needed only before the point of no return.
    pub(super) surveys: BTreeMap<String, Survey>,
    pub(super) counters: BTreeMap<String, Counters>,
    pub(super) triggers: BTreeMap<String, Vec<Trigger>>,
    /// The barriers' triggers for the tables that were busy before the pause.
    pub(super) deferred_triggers: BTreeMap<String, TriggerWork>,
    pub(super) definitions_stored_at: BTreeMap<String, StatementCounts>,
    /// The new side's barrier triggers that are dropped at the end of the pause.
    pub(super) early_removals: BTreeMap<String, TriggerWork>,
    /// This coordinator has run the switch from its start, and has not begun to close the old side.
    pub(super) old_side_is_untouched: bool,
    /// This coordinator has run the switch from its start, and has not begun to seal the new side.
    pub(super) new_side_is_unsealed: bool,
    /// It is settled which side opens.
    pub(super) is_decided: bool,
    /// When an undo first found a demoted server.
    pub(super) demotion_seen_at: OnceLock<Instant>,
    /// When this coordinator stopped the writes.
    pub(super) closed_at: Option<Instant>,
    pub(super) pause_ms: Option<u64>,
    /// The result of reopening the old side, which can precede the commit that allows recording it.
    pub(super) reopened: Option<CutoverStep>,
    /// Lets only one hook run at a time, because a hook may edit a file that all sources share.
    pub(super) hook_turn: tokio::sync::Mutex<()>,
    pub(super) watches: parking_lot::Mutex<BTreeMap<String, Watch>>,
    pub(super) has_open_idle_tables: AtomicBool,
}

impl Steps {
    pub(crate) fn new(process: Arc<Process>, assigned: Receiver<AssignedCutover>) -> Self {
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
            early_removals: BTreeMap::new(),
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
    pub(super) fn gate(&self, key: &str) -> Result<&Gate, Failure> {
        let gate = self
            .gates
            .get(key)
            .ok_or_else(|| Failure::internal("the cutover has no connection to a server"))?;
        gate.as_ref().map_err(Failure::clone)
    }

    /// Returns whether the server is on the idle side, and a write barrier keeps it closed.
    pub(super) fn is_barred_while_idle(&self, key: &str) -> bool {
        self.plan.idle.get(key).is_some_and(|idle| idle.barrier.is_some())
    }

    pub(super) fn survey(&self, key: &str) -> Result<&Survey, Failure> {
        self.surveys.get(key).ok_or_else(|| Failure::internal("the cutover has not checked a server"))
    }

    /// Returns the statements about the seals of the subtasks that write to the gate's server.
    pub(super) fn seals(&self, gate: &Gate) -> Vec<SealSql> {
        let channels = self.topology.channels().iter().filter(|channel| channel.to == gate.key());
        let subtasks = channels.map(|channel| &channel.subtask);
        subtasks
            .map(|subtask| SealSql::new(&subtask.meta_schema, &subtask.task, &subtask.source_id))
            .collect()
    }

    /// Runs `action` concurrently on the servers of `side`, and returns the results by server key. A failure on one
    /// server does not interrupt the others.
    pub(super) async fn on_each<'a, T>(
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
    pub(super) async fn run_hook(&self, gate: &Gate, event: HookEvent) -> Result<(), Failure> {
        let _turn = self.hook_turn.lock().await;
        gate.verify().await?;
        run_hook(&self.process.settings, &self.topology, gate.key(), event).await
    }

    /// Returns a step that stores the plan and adds `event` to the timeline.
    pub(super) fn step(&self, event: String) -> CutoverStep {
        CutoverStep {
            event,
            plan: Some(self.plan.to_json()),
            servers: self.plan.to_wire(&self.topology),
            ..CutoverStep::default()
        }
    }

    /// Returns one audit log entry for each server of `side` that has `statements`.
    pub(super) fn audit(&self, side: Side, statements: impl Fn(&ServerPlan) -> Vec<String>) -> Vec<String> {
        let servers = self.topology.servers_of(side).into_iter();
        servers
            .filter_map(|server| audit_entry(server, &statements(&self.plan.server(&server.key))))
            .collect()
    }

    /// Ends the pause, unless it has ended before, and returns its length. A successor has only the stored time.
    pub(super) fn end_pause(&mut self) -> Option<u64> {
        let measured = self.closed_at.and_then(|at| u64::try_from(at.elapsed().as_millis()).ok());
        self.pause_ms =
            self.pause_ms.or(measured).or(self.plan.closed_at_ms.map(|at| now_ms().saturating_sub(at)));
        self.pause_ms
    }
}

pub(super) fn audit_entry(server: &Server, statements: &[String]) -> Option<String> {
    (!statements.is_empty()).then(|| format!("on {server}: {}", statements.join("; ")))
}

pub(super) fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
        .unwrap_or(u64::MAX)
}
