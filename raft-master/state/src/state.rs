//! The replicated state: what the cluster has been told to do.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_proto::{
    raft,
    worker::{DesiredRelay, LoadLimit, MetaStage, Stage, Validation},
};

use crate::{
    audit::AuditLog,
    documents::Documents,
    operators::Operators,
    outcome::{code, refused},
    requests::Requests,
    shards::Shards,
};

/// Desired state of the whole cluster. Ordered maps only: iteration is part of determinism.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// Made at bootstrap; empty before [`dm_proto::raft::InitCluster`] is applied. Targets remember it.
    pub cluster_id: String,
    /// Clusters that this one was recovered from, the oldest first. Their workers and targets are its own.
    pub former_clusters: Vec<String>,
    /// A version that every voter supported when it was raised; a command of a later one may not be proposed.
    pub cluster_version: u64,
    /// Last epoch given to a binding; only grows.
    pub epoch_counter: u64,
    /// Last task revision given out; only grows.
    pub revision_counter: u64,
    /// By worker name.
    pub workers: BTreeMap<String, Worker>,
    /// By source id.
    pub sources: BTreeMap<String, Source>,
    /// By task name; a task without subtasks does not exist.
    pub tasks: BTreeMap<String, Task>,
    /// The last requests that were carried out.
    pub requests: Requests,
    /// The audit log.
    pub audit: AuditLog,
    /// Documents that the cluster stores for its users, by kind and name.
    pub documents: Documents,
    /// Task and source of removed subtasks whose meta rows at the target have to be removed by the next start.
    pub meta_to_remove: BTreeSet<(String, String)>,
}

/// A worker that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    /// `host:port` where the leader dials it.
    pub address: String,
    /// Names one process; 0 after the process left explicitly.
    pub incarnation: u64,
    /// The format of checkpoints that this process writes, and the latest that it reads; 0 = not recorded.
    pub checkpoint_format: u32,
}

/// An upstream database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Source YAML as given.
    pub config: Arc<str>,
    /// The worker process that owns it.
    pub binding: Option<Binding>,
    /// Milliseconds since 1970, from the command.
    pub created_at_ms: u64,
    /// Desired state of its relay log; `None`: as its configuration says.
    pub relay: Option<DesiredRelay>,
}

/// Ownership of a source by one worker process. The epoch is what a target checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// Worker name.
    pub worker: String,
    /// Process of that worker; another incarnation needs a new binding.
    pub incarnation: u64,
    /// Greater than every epoch before it in this cluster.
    pub epoch: u64,
}

/// The subtasks of one task name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Task {
    /// By source id.
    pub subtasks: BTreeMap<String, Subtask>,
}

/// What one task wants of one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subtask {
    /// Task YAML as given to the start that made this subtask, which its subtasks share.
    pub config: Arc<str>,
    /// Unique among all starts of all tasks.
    pub revision: u64,
    /// Running or paused. Stopped means that it was never started, and no worker is told of it.
    pub desired: Stage,
    /// How far the target's meta rows have got; only moves forward.
    pub meta: MetaStage,
    /// Meta rows of another cluster are taken over while `meta` is CREATING.
    pub adopt_meta: bool,
    /// The cluster whose meta rows this start has taken over; empty = none.
    pub adopts: String,
    /// Meta rows of a former subtask are removed while `meta` is CREATING.
    pub remove_meta: bool,
    /// Overrides every other start point; empty = none.
    pub start_time: String,
    /// Grows with every resume.
    pub resume_serial: u64,
    /// Milliseconds since 1970, from the command.
    pub created_at_ms: u64,
    /// Pending error operators.
    pub operators: Operators,
    /// Bound on the speed of the full load, if one was set.
    pub load_limit: Option<LoadLimit>,
    /// Its merged tables, once its worker has reported them.
    pub shards: Option<Shards>,
    /// Its validation, if it was started, stopped or changed by a command. It counts more than the task's file.
    pub validation: Option<Validation>,
    /// The latest format that its rows at the target may have; 0 = not known.
    pub checkpoint_format: u32,
}

impl State {
    /// The subtask of a task on a source.
    pub fn subtask(&self, task: &str, source_id: &str) -> Option<&Subtask> {
        self.tasks.get(task)?.subtasks.get(source_id)
    }

    /// The binding of a source.
    pub fn binding(&self, source_id: &str) -> Option<&Binding> {
        self.sources.get(source_id)?.binding.as_ref()
    }

    /// The subtasks of a task, for a command about these sources of it. The error is the refusal where one does not exist.
    pub(crate) fn subtasks_mut(
        &mut self,
        task: &str,
        sources: &[String],
    ) -> Result<&mut BTreeMap<String, Subtask>, raft::Outcome> {
        let absent = || {
            let message =
                format!("task {task} has no source or not exist, please check the task name and status");
            refused(code::TASK_NOT_EXIST, message)
        };
        let subtasks = &mut self.tasks.get_mut(task).ok_or_else(absent)?.subtasks;
        if let Some(unknown) = sources.iter().find(|s| !subtasks.contains_key(*s)) {
            return Err(refused(
                code::TASK_NOT_EXIST,
                format!("task {task} has no subtask on source {unknown}"),
            ));
        }
        Ok(subtasks)
    }

    /// Sources bound to the worker named, in order.
    pub fn sources_of<'a>(&'a self, worker: &'a str) -> impl Iterator<Item = (&'a String, &'a Source)> {
        self.sources
            .iter()
            .filter(move |(_, source)| source.binding.as_ref().is_some_and(|b| b.worker == worker))
    }

    /// Tasks that have a subtask on the source.
    pub fn tasks_of<'a>(&'a self, source_id: &'a str) -> impl Iterator<Item = (&'a String, &'a Subtask)> {
        self.tasks
            .iter()
            .filter_map(move |(name, task)| task.subtasks.get(source_id).map(|subtask| (name, subtask)))
    }

    /// Whether the next start of a subtask removes its meta rows at the target, because an earlier `stop-task` has asked for it.
    pub fn removes_meta(&self, task: &str, source_id: &str) -> bool {
        self.meta_to_remove.contains(&(task.to_owned(), source_id.to_owned()))
    }

    /// Whether the binding still names the process that the worker registered last.
    pub fn binding_is_current(&self, binding: &Binding) -> bool {
        self.workers.get(&binding.worker).is_some_and(|w| w.incarnation == binding.incarnation)
    }
}

impl Subtask {
    /// Whether a start asks for the same start point as the subtask has. A start that only replaces the configuration asks for none.
    pub fn begins_as(&self, start: &raft::StartTask) -> bool {
        let goes_on =
            start.replaces && !start.remove_meta && !start.adopt_meta && start.start_time.is_empty();
        goes_on
            || self.remove_meta == start.remove_meta
                && self.adopt_meta == start.adopt_meta
                && self.start_time == start.start_time
    }

    /// Whether it ignores the progress of a former subtask at the target.
    pub(crate) fn begins_anew(&self) -> bool {
        self.remove_meta || !self.start_time.is_empty()
    }

    /// Replaces a former subtask. What was set by commands stays, and so does the progress at the target, unless this subtask begins again.
    pub(crate) fn replace(&mut self, former: Self) {
        self.operators = former.operators;
        self.load_limit = former.load_limit;
        self.validation = former.validation;
        if !self.begins_anew() {
            self.meta = former.meta;
            self.checkpoint_format = former.checkpoint_format;
            self.remove_meta = former.remove_meta;
            self.start_time = former.start_time;
            self.adopt_meta |= former.adopt_meta;
            self.adopts = former.adopts;
        }
    }
}
