//! The replicated state: what the cluster has been told to do.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_proto::{
    pb::CutoverPosition,
    raft,
    worker::{DesiredRelay, LoadLimit, LogHistory, MetaStage, Stage, Validation},
};

use crate::{
    audit::AuditLog,
    cutover::Cutover,
    diff::Diff,
    documents::Documents,
    operators::Operators,
    outcome::{code, refused},
    requests::Requests,
    shards::Shards,
};

/// Desired state of the whole cluster. Ordered maps only: iteration is part of determinism.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// Generated at bootstrap, and empty until [`dm_proto::raft::InitCluster`] is applied. Targets store it.
    pub cluster_id: String,
    /// The clusters that this cluster was recovered from, oldest first. It inherits their workers and
    /// targets.
    pub former_clusters: Vec<String>,
    /// A version that every voter supported when it was raised. Commands of later versions must not be proposed.
    pub cluster_version: u64,
    /// The last epoch assigned to a binding. It never decreases.
    pub epoch_counter: u64,
    /// The last number assigned as a task or validation revision, binlog operator, verdict, switch or drain
    /// id, or shard DDL serial. It never decreases.
    pub revision_counter: u64,
    /// The last id assigned to a diff. It never decreases.
    pub last_diff_id: u64,
    /// By worker name.
    pub workers: BTreeMap<String, Worker>,
    /// By source id.
    pub sources: BTreeMap<String, Source>,
    /// By task name; a task without subtasks does not exist.
    pub tasks: BTreeMap<String, Task>,
    /// By task name.
    pub cutovers: BTreeMap<String, Cutover>,
    /// The ids of the most recently executed requests.
    pub requests: Requests,
    /// The audit log.
    pub audit: AuditLog,
    /// Documents that the cluster stores for its users, by kind and name.
    pub documents: Documents,
    /// The (task, source) of removed subtasks whose meta rows the next start must delete from the target.
    pub meta_to_remove: BTreeSet<(String, String)>,
    /// Identifies the log entries that have produced this state.
    pub history: LogHistory,
    /// An entry that a worker has seen and that `history` lacks. The cluster accepts no changes while it is set.
    pub lost_entry: Option<raft::WitnessedEntry>,
    /// Why another cluster has replaced this one; empty unless this cluster is retired.
    pub retirement: String,
    /// The epoch counter of the state that was last restored. A worker that has only seen a lower counter has an
    /// outdated assignment, so it cannot confirm a held subtask.
    pub restored_epoch: u64,
    /// The restored tasks whose record in `cutovers`, or the absence of one, may contradict the servers.
    pub unconfirmed_cutovers: BTreeSet<String>,
    /// The public keys that no member accepts, by fingerprint. No command removes an entry.
    pub revoked_keys: BTreeMap<String, raft::Revocation>,
}

/// A worker that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    /// `host:port` where the leader dials it.
    pub address: String,
    /// Identifies the worker's process. It is 0 after the process has left gracefully.
    pub incarnation: u64,
    /// The format of checkpoints that this process writes, and the latest that it reads; 0 = not recorded.
    pub checkpoint_format: u32,
}

/// A source database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Source YAML as given.
    pub config: Arc<str>,
    /// The worker process that owns it.
    pub binding: Option<Binding>,
    /// Milliseconds since 1970, from the command.
    pub created_at_ms: u64,
    /// The desired state of the relay log. With `None`, the source's configuration decides.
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
    /// The running or the last diff. It is dropped when a subtask is added, replaced or removed.
    pub diff: Option<Diff>,
    /// Whether a diff of all sources and tables has ended or been stopped since the task was last started.
    pub had_full_diff: bool,
}

/// The desired state of one task on one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subtask {
    /// The task YAML, shared by all subtasks that were started together.
    pub config: Arc<str>,
    /// Unique among all starts of all tasks.
    pub revision: u64,
    /// Running or paused. Stopped means that the subtask was never started and is not sent to any worker.
    pub desired: Stage,
    /// The progress of creating the meta rows on the target. It only moves forward.
    pub meta: MetaStage,
    /// Meta rows of another cluster are taken over while `meta` is CREATING.
    pub adopt_meta: bool,
    /// The cluster whose meta rows this start has taken over; empty = none.
    pub adopts: String,
    /// Whether the meta rows of a previous subtask are removed while `meta` is CREATING.
    pub remove_meta: bool,
    /// Overrides every other start point; empty = none.
    pub start_time: String,
    /// Safe mode applies to the transactions from before this Unix time.
    pub safe_mode_until: u64,
    /// Set by a switch: the subtask replicates from this position, without a load.
    pub start_position: Option<CutoverPosition>,
    /// Incremented on every resume.
    pub resume_serial: u64,
    /// Milliseconds since 1970, from the command.
    pub created_at_ms: u64,
    /// The pending binlog operators.
    pub operators: Operators,
    /// The throttle of the full load, if one was set.
    pub load_limit: Option<LoadLimit>,
    /// The subtask's merged tables, once its worker has reported them.
    pub shards: Option<Shards>,
    /// The validation settings from commands, which override the task file.
    pub validation: Option<Validation>,
    /// The newest format that the checkpoint on the target may have, or 0 if unknown.
    pub checkpoint_format: u32,
    /// Why the subtask does not run since the masters were restored. Any command that sets `desired` clears it.
    pub hold: raft::Hold,
}

impl State {
    /// Returns the subtask of a task on a source.
    pub fn subtask(&self, task: &str, source_id: &str) -> Option<&Subtask> {
        self.tasks.get(task)?.subtasks.get(source_id)
    }

    pub(crate) fn subtask_mut(&mut self, task: &str, source_id: &str) -> Option<&mut Subtask> {
        self.tasks.get_mut(task)?.subtasks.get_mut(source_id)
    }

    /// Returns the running or the last diff of a task.
    pub fn diff(&self, task: &str) -> Option<&Diff> {
        self.tasks.get(task)?.diff.as_ref()
    }

    /// Returns the source's binding to a worker, if any.
    pub fn binding(&self, source_id: &str) -> Option<&Binding> {
        self.sources.get(source_id)?.binding.as_ref()
    }

    /// Returns all subtasks of a task, or a rejection if the task does not exist on every source in
    /// `sources`.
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

    /// Returns the addresses of all workers, by name.
    pub fn worker_addresses(&self) -> BTreeMap<String, String> {
        self.workers.iter().map(|(name, worker)| (name.clone(), worker.address.clone())).collect()
    }

    /// Returns the sources bound to a worker, sorted by id.
    pub fn sources_of<'a>(&'a self, worker: &'a str) -> impl Iterator<Item = (&'a String, &'a Source)> {
        self.sources
            .iter()
            .filter(move |(_, source)| source.binding.as_ref().is_some_and(|b| b.worker == worker))
    }

    /// Returns all subtasks, each with its task name and source id.
    pub fn subtasks(&self) -> impl Iterator<Item = (&String, &String, &Subtask)> {
        self.tasks.iter().flat_map(|(name, task)| {
            task.subtasks.iter().map(move |(source, subtask)| (name, source, subtask))
        })
    }

    /// Returns the subtasks on a source, with their task names.
    pub fn tasks_of<'a>(&'a self, source_id: &'a str) -> impl Iterator<Item = (&'a String, &'a Subtask)> {
        self.tasks
            .iter()
            .filter_map(move |(name, task)| task.subtasks.get(source_id).map(|subtask| (name, subtask)))
    }

    /// Returns [`Self::tasks_of`] for every source that has tasks, in one pass.
    pub fn tasks_by_source(&self) -> BTreeMap<&String, Vec<(&String, &Subtask)>> {
        let mut by_source: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (task, source, subtask) in self.subtasks() {
            by_source.entry(source).or_default().push((task, subtask));
        }
        by_source
    }

    /// Returns whether an earlier `stop-task` requested that the subtask's next start delete its meta rows on
    /// the target.
    pub fn removes_meta(&self, task: &str, source_id: &str) -> bool {
        !self.meta_to_remove.is_empty()
            && self.meta_to_remove.contains(&(task.to_owned(), source_id.to_owned()))
    }

    /// Returns whether the binding refers to the worker's most recently registered process.
    pub fn binding_is_current(&self, binding: &Binding) -> bool {
        self.workers.get(&binding.worker).is_some_and(|w| w.incarnation == binding.incarnation)
    }
}

impl Subtask {
    /// Sets the desired stage. The command that sets the stage is newer than any restored state, so this also ends a
    /// hold.
    pub(crate) fn set_desired(&mut self, stage: Stage) {
        self.desired = stage;
        self.hold = raft::Hold::None;
    }

    /// Returns whether `start` requests this subtask's start point. A command that only replaces the
    /// configuration always matches.
    pub fn has_same_start_point(&self, start: &raft::StartTask) -> bool {
        let resumes =
            start.replaces && !start.remove_meta && !start.adopt_meta && start.start_time.is_empty();
        let is_same = self.remove_meta == start.remove_meta
            && self.adopt_meta == start.adopt_meta
            && self.start_time == start.start_time;
        resumes || is_same
    }

    /// Returns whether the subtask ignores the checkpoint that a previous subtask left on the target.
    pub(crate) fn starts_from_scratch(&self) -> bool {
        self.remove_meta || !self.start_time.is_empty()
    }

    /// Inherits the binlog operators, throttle and validation of the subtask being replaced. Also inherits
    /// its progress, unless this subtask starts from scratch.
    pub(crate) fn inherit_from(&mut self, previous: Self) {
        self.operators = previous.operators;
        self.load_limit = previous.load_limit;
        self.validation = previous.validation;
        if !self.starts_from_scratch() {
            self.meta = previous.meta;
            self.checkpoint_format = previous.checkpoint_format;
            self.remove_meta = previous.remove_meta;
            self.start_time = previous.start_time;
            self.start_position = previous.start_position;
            self.adopt_meta |= previous.adopt_meta;
            self.adopts = previous.adopts;
        }
    }
}
