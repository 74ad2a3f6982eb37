//! The actors that run for one bound source.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::worker::{BoundSource, Stage};
use dm_worker_core::{
    context::Process,
    desired::DesiredSubtask,
    status::{BinlogEndRequests, RelayStatus, SubtaskStatus},
};
use dm_worker_cutover::{DesiredCutover, supervise_cutover};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, error_span};

use super::binlog_end::watch_binlog_end;
use crate::{
    relay::{DesiredRelay, RelayActor},
    subtask::SubtaskActor,
};

/// The number of table definition requests that can wait for a subtask's actor. Further ones are rejected.
const MAX_PENDING_DEFINITION_CALLS: usize = 4;

/// A spawned actor and the channel that carries its desired state.
struct Actor<T> {
    desired: watch::Sender<T>,
    join: JoinHandle<()>,
}

impl<T: PartialEq> Actor<T> {
    /// Sends `desired` to the actor if it has changed. Returns false if the actor has exited.
    fn update(&self, desired: &T) -> bool
    where
        T: Clone,
    {
        if self.join.is_finished() {
            return false;
        }

        self.desired.send_if_modified(|current| {
            let differs = current != desired;
            current.clone_from(desired);
            differs
        });
        true
    }
}

impl<T> Actor<Option<T>> {
    /// Clears the desired state, which makes the actor exit.
    fn withdraw(&self) {
        self.desired.send_if_modified(|desired| desired.take().is_some());
    }
}

/// Distributes a source's assignment to its subtasks, its cutovers, its relay log and its binlog poller.
pub(super) struct SourceActors {
    process: Arc<Process>,
    source_id: String,
    subtasks: BTreeMap<String, Actor<Option<DesiredSubtask>>>,
    cutovers: BTreeMap<String, Actor<Option<DesiredCutover>>>,
    relay: Option<Actor<Option<DesiredRelay>>>,
    /// The poller of the binlog's end position, and the token that stops it.
    binlog_end: Option<(Actor<Arc<str>>, CancellationToken)>,
}

impl SourceActors {
    pub(super) fn new(process: Arc<Process>, source_id: &str) -> Self {
        Self {
            process,
            source_id: source_id.to_owned(),
            subtasks: BTreeMap::new(),
            cutovers: BTreeMap::new(),
            relay: None,
            binlog_end: None,
        }
    }

    /// Applies the source's assignment: starts, updates and stops actors, and removes those that have exited.
    pub(super) fn update(&mut self, wanted: &BoundSource) {
        self.process.statuses.set_source(&self.source_id, wanted.epoch);

        for subtask in &wanted.subtasks {
            let desired = Some(DesiredSubtask::from_assignment(wanted, subtask));
            let is_running = self.subtasks.get(&subtask.task).is_some_and(|actor| actor.update(&desired));
            if !is_running {
                self.spawn_subtask(&subtask.task, desired);
            }
        }

        let is_wanted = |task: &str| wanted.subtasks.iter().any(|s| s.task == task);
        for (_, actor) in self.subtasks.iter().filter(|(task, _)| !is_wanted(task)) {
            // Send `Stopped` instead of withdrawing, because no other worker will take over a stopped task's
            // target.
            actor.desired.send_if_modified(|desired| match desired {
                Some(desired) if desired.stage != Stage::Stopped => {
                    desired.stage = Stage::Stopped;
                    true
                }
                _ => false,
            });
        }

        let statuses = &self.process.statuses;
        self.subtasks.retain(|task, actor| {
            let gone = actor.join.is_finished() && !is_wanted(task);
            if gone {
                statuses.remove_subtask(&self.source_id, task);
            }
            !gone
        });

        // The relay log comes after the subtasks, because its start position depends on theirs.
        self.update_relay(DesiredRelay::from_bound_source(wanted));
        self.update_binlog_end(wanted.config.as_str().into());
        self.update_cutovers(wanted);
    }

    /// Starts, updates and stops the coordinators of the source's cutovers.
    fn update_cutovers(&mut self, wanted: &BoundSource) {
        let mut desired = BTreeMap::new();
        for assigned in &wanted.cutovers {
            let cutover = DesiredCutover { epoch: wanted.epoch, assigned: assigned.clone() };
            desired.insert(cutover.task().to_owned(), cutover);
        }

        // A coordinator whose cutover is gone gets `None`, and is removed once it has exited.
        self.cutovers.retain(|task, actor| actor.update(&desired.get(task).cloned()));

        desired.retain(|task, _| !self.cutovers.contains_key(task));
        for (task, cutover) in desired {
            let (desired, changes) = watch::channel(Some(cutover));
            let supervisor = supervise_cutover(Arc::clone(&self.process), self.source_id.clone(), changes);
            let join = tokio::spawn(supervisor.instrument(error_span!("cutover", task)));
            self.cutovers.insert(task, Actor { desired, join });
        }
    }

    fn spawn_subtask(&mut self, task: &str, desired: Option<DesiredSubtask>) {
        let statuses = &self.process.statuses;
        let (calls, called) = mpsc::channel(MAX_PENDING_DEFINITION_CALLS);
        let status = Arc::new(SubtaskStatus::new(task, &self.source_id, statuses.changes()));
        statuses.add_subtask(&self.source_id, Arc::clone(&status), calls);

        let (desired, changes) = watch::channel(desired);
        let actor =
            SubtaskActor::new(Arc::clone(&self.process), &self.source_id, task, changes, called, status);
        // The span adds the task and the source to each of the subtask's log lines.
        let span = error_span!("subtask", task, source = self.source_id);
        let join = tokio::spawn(actor.run().instrument(span));
        self.subtasks.insert(task.to_owned(), Actor { desired, join });
    }

    /// Sends `desired` to the relay actor, or spawns the actor if it is not running.
    fn update_relay(&mut self, desired: DesiredRelay) {
        let desired = Some(desired);
        if self.relay.as_ref().is_some_and(|actor| actor.update(&desired)) {
            return;
        }

        let statuses = &self.process.statuses;
        let status = Arc::new(RelayStatus::new(statuses.changes()));
        statuses.add_relay(&self.source_id, Arc::clone(&status));
        let (desired, changes) = watch::channel(desired);
        let actor = RelayActor::new(Arc::clone(&self.process), &self.source_id, changes, status);
        let span = error_span!("relay", source = self.source_id);
        self.relay = Some(Actor { desired, join: tokio::spawn(actor.run().instrument(span)) });
    }

    /// Sends the source's configuration to the binlog poller, or spawns the poller if it is not running.
    fn update_binlog_end(&mut self, config: Arc<str>) {
        #[cfg(feature = "simulation")]
        if dm_worker_core::simulation::simulated_source().is_some() {
            return;
        }
        if self.binlog_end.as_ref().is_some_and(|(actor, _)| actor.update(&config)) {
            return;
        }

        let process = Arc::clone(&self.process);
        let requests = Arc::new(BinlogEndRequests::default());
        process.statuses.add_binlog_end_requests(&self.source_id, Arc::clone(&requests));
        let (desired, changes) = watch::channel(config);
        let end = CancellationToken::new();
        let watching = watch_binlog_end(process, self.source_id.clone(), changes, requests, end.clone());
        let span = error_span!("binlog_end", source = self.source_id);
        let join = tokio::spawn(watching.instrument(span));
        self.binlog_end = Some((Actor { desired, join }, end));
    }

    /// Tells all actors to exit, because the source is no longer bound to this worker.
    pub(super) fn withdraw(&self) {
        for subtask in self.subtasks.values() {
            subtask.withdraw();
        }
        for cutover in self.cutovers.values() {
            cutover.withdraw();
        }
        if let Some(relay) = &self.relay {
            relay.withdraw();
        }
        if let Some((_, end)) = &self.binlog_end {
            end.cancel();
        }
    }

    /// Returns whether every actor has exited and closed its connections.
    pub(super) fn is_released(&self) -> bool {
        self.subtasks.values().all(|actor| actor.join.is_finished())
            && self.cutovers.values().all(|actor| actor.join.is_finished())
            && self.relay.as_ref().is_none_or(|actor| actor.join.is_finished())
            && self.binlog_end.as_ref().is_none_or(|(actor, _)| actor.join.is_finished())
    }

    /// Waits for every actor to exit. Each actor applies its own stop timeout.
    pub(super) async fn join(self) {
        let subtasks = self.subtasks.into_values().map(|actor| actor.join);
        let relay = self.relay.map(|actor| actor.join);
        let binlog_end = self.binlog_end.map(|(actor, _)| actor.join);
        let cutovers = self.cutovers.into_values().map(|actor| actor.join);
        for join in cutovers.chain(subtasks).chain(relay).chain(binlog_end) {
            // A panic is already logged, and leaves nothing to release, so the result is ignored.
            let _ = join.await;
        }
    }
}
