//! One bound source, and what runs for it.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::worker::{BoundSource, Stage};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, error_span};

use super::binlog_end::watch_binlog_end;
use crate::{
    context::Process,
    desired::Desired,
    status::{BinlogEndQuestions, RelayStatus, SubtaskStatus},
    subtask::SubtaskActor,
    unit::relay::{DesiredRelay, RelayActor},
};

/// Requests for table definitions that wait for their subtask's actor; more are refused.
const DEFINITION_CALLS: usize = 4;

/// A task of the runtime, and how it hears what is wanted.
struct Actor<T> {
    desired: watch::Sender<T>,
    join: JoinHandle<()>,
}

impl<T: PartialEq> Actor<T> {
    /// False where the actor has ended.
    fn update(&self, desired: &T) -> bool
    where
        T: Clone,
    {
        let runs = !self.join.is_finished();
        if runs {
            self.desired.send_if_modified(|former| {
                let differs = former != desired;
                former.clone_from(desired);
                differs
            });
        }
        runs
    }
}

impl<T> Actor<Option<T>> {
    /// Nothing is wanted any more.
    fn withdraw(&self) {
        self.desired.send_if_modified(|desired| desired.take().is_some());
    }
}

/// Hands each subtask of the source, and its relay log, their parts of the assignment.
pub struct Bound {
    process: Arc<Process>,
    source_id: String,
    subtasks: BTreeMap<String, Actor<Option<Desired>>>,
    relay: Option<Actor<Option<DesiredRelay>>>,
    /// Asks where the source's binlog ends, until it is cancelled.
    binlog_end: Option<(Actor<Arc<str>>, CancellationToken)>,
}

impl Bound {
    pub fn new(process: Arc<Process>, source_id: &str) -> Self {
        Self {
            process,
            source_id: source_id.to_owned(),
            subtasks: BTreeMap::new(),
            relay: None,
            binlog_end: None,
        }
    }

    /// Takes over what is wanted now; actors that are gone are forgotten.
    pub fn update(&mut self, wanted: &BoundSource) {
        self.process.statuses.set_source(&self.source_id, wanted.epoch);
        for subtask in &wanted.subtasks {
            let desired = Some(Desired::of(wanted, subtask));
            if !self.subtasks.get(&subtask.task).is_some_and(|actor| actor.update(&desired)) {
                self.start(&subtask.task, desired);
            }
        }
        let is_wanted = |task: &str| wanted.subtasks.iter().any(|s| s.task == task);
        for (_, actor) in self.subtasks.iter().filter(|(task, _)| !is_wanted(task)) {
            // The task is stopped: nobody else takes over its target.
            actor.desired.send_if_modified(|desired| {
                let goes_on = desired.as_mut().filter(|d| d.stage != Stage::Stopped);
                goes_on.map(|d| d.stage = Stage::Stopped).is_some()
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
        // After the subtasks: the relay log begins with what they need.
        self.update_relay(DesiredRelay::of(wanted));
        self.update_binlog_end(wanted.config.as_str().into());
    }

    fn start(&mut self, task: &str, desired: Option<Desired>) {
        let statuses = &self.process.statuses;
        let (calls, called) = mpsc::channel(DEFINITION_CALLS);
        let status = Arc::new(SubtaskStatus::new(task, statuses.changes()));
        statuses.add_subtask(&self.source_id, Arc::clone(&status), calls);
        let (desired, changes) = watch::channel(desired);
        let actor =
            SubtaskActor::new(Arc::clone(&self.process), &self.source_id, task, changes, called, status);
        // Every line that is logged for the subtask names both.
        let span = error_span!("subtask", task, source = self.source_id);
        let join = tokio::spawn(actor.run().instrument(span));
        self.subtasks.insert(task.to_owned(), Actor { desired, join });
    }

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

    fn update_binlog_end(&mut self, config: Arc<str>) {
        #[cfg(feature = "simulation")]
        if crate::simulation::upstream().is_some() {
            return;
        }
        if self.binlog_end.as_ref().is_some_and(|(actor, _)| actor.update(&config)) {
            return;
        }
        let (process, questions) = (Arc::clone(&self.process), Arc::new(BinlogEndQuestions::default()));
        process.statuses.add_questions(&self.source_id, Arc::clone(&questions));
        let (desired, changes) = watch::channel(config);
        let end = CancellationToken::new();
        let watching = watch_binlog_end(process, self.source_id.clone(), changes, questions, end.clone());
        let span = error_span!("binlog_end", source = self.source_id);
        let join = tokio::spawn(watching.instrument(span));
        self.binlog_end = Some((Actor { desired, join }, end));
    }

    /// The source is no longer ours.
    pub fn withdraw(&self) {
        self.subtasks.values().for_each(Actor::withdraw);
        if let Some(relay) = &self.relay {
            relay.withdraw();
        }
        if let Some((_, end)) = &self.binlog_end {
            end.cancel();
        }
    }

    /// True when every actor has ended and released its connections.
    pub fn released(&self) -> bool {
        self.subtasks.values().all(|actor| actor.join.is_finished())
            && self.relay.as_ref().is_none_or(|actor| actor.join.is_finished())
            && self.binlog_end.as_ref().is_none_or(|(actor, _)| actor.join.is_finished())
    }

    /// Waits for the end of every actor; they bound their own stops.
    pub async fn join(self) {
        let subtasks = self.subtasks.into_values().map(|actor| actor.join);
        let relay = self.relay.map(|actor| actor.join);
        let binlog_end = self.binlog_end.map(|(actor, _)| actor.join);
        for join in subtasks.chain(relay).chain(binlog_end) {
            // A panic of an actor has been logged by the runtime; there is nothing left to release.
            let _ = join.await;
        }
    }
}
