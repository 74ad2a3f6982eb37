//! Computes the sources and subtasks of each worker process from the replicated state.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_proto::{
    error::Error,
    worker::{Assignment, BoundSource, Stage, Subtask},
};
use dm_state::{State, shard_order};

use super::{assigned_cutover::CutoverAssignment, assigned_diff::AssignedDiff};
use crate::vault::Vault;

type NamedSubtask<'a> = (&'a String, &'a dm_state::Subtask);

/// The values that all subtasks of a task have in common. They grow with the task's sources, so a copy for each subtask
/// would make the cost of every log entry quadratic.
#[derive(Debug, PartialEq, Eq)]
struct SharedTask {
    /// The sources on which the task exists.
    sources: Vec<String>,
    diff: Option<AssignedDiff>,
}

impl SharedTask {
    fn new(state: &State, name: &str) -> Self {
        let task = state.tasks.get(name);
        Self {
            sources: task.iter().flat_map(|task| task.subtasks.keys()).cloned().collect(),
            diff: task.and_then(|task| AssignedDiff::new(state, task)),
        }
    }
}

/// The shared values that one computation has needed so far, by task name.
type SharedTasks<'a> = BTreeMap<&'a String, Arc<SharedTask>>;

/// The large parts of a subtask's message, which are sent only if they have changed.
#[derive(Debug, PartialEq, Eq)]
struct SubtaskAttachments {
    /// The stored configuration.
    config: Arc<str>,
    task: Arc<SharedTask>,
}

/// One bound source with its subtasks. The configurations make up most of its size, so they are shared with the state.
#[derive(Debug, PartialEq)]
struct SourceAssignment {
    /// The message without the configuration, the attachments and the cutovers.
    message: BoundSource,
    config: Arc<str>,
    /// One entry for each subtask in `message`.
    attachments: Vec<SubtaskAttachments>,
    /// The active cutovers that this source coordinates.
    cutovers: Vec<CutoverAssignment>,
}

/// The messages contain no floats, so `Eq` is valid. It lets an `Arc` compare the pointers before the contents.
impl Eq for SourceAssignment {}

impl SourceAssignment {
    /// Returns `None` unless the source exists and is bound.
    fn new<'a>(
        state: &State,
        id: &str,
        mut subtasks: Vec<NamedSubtask<'a>>,
        tasks: &mut SharedTasks<'a>,
    ) -> Option<Self> {
        let source = state.sources.get(id)?;
        let epoch = source.binding.as_ref()?.epoch;

        // Workers do not receive subtasks that were never started.
        subtasks.retain(|(_, subtask)| subtask.desired != Stage::Stopped);
        let messages = subtasks.iter().map(|(task, s)| Subtask {
            task: (*task).clone(),
            task_revision: s.revision,
            desired: state.assigned_stage(task, s).into(),
            meta: s.meta.into(),
            adopt_meta: s.adopt_meta,
            adopts: s.adopts.clone(),
            resume_serial: s.resume_serial,
            remove_meta: s.remove_meta || state.removes_meta(task, id),
            start_time: s.start_time.clone(),
            safe_mode_until: s.safe_mode_until,
            operators: s.operators.iter().cloned().collect(),
            load_limit: s.load_limit,
            validation: s.validation.clone(),
            shards: shard_order(state, task, id),
            drain: state.cutover_of(task).and_then(|cutover| cutover.drain_for(task, id)).cloned(),
            switched: state.is_switched(task),
            switching: state.cutover_of(task).is_some_and(|cutover| !cutover.stage().is_settled()),
            start_position: s.start_position.clone(),
            ..Subtask::default()
        });

        let attachments = subtasks.iter().map(|(name, subtask)| {
            let task = tasks.entry(*name).or_insert_with(|| Arc::new(SharedTask::new(state, name)));
            SubtaskAttachments { config: subtask.config.clone(), task: Arc::clone(task) }
        });
        let coordinated = state.cutovers.values().filter(|c| {
            c.is_active() && c.coordinating_source() == id && !state.has_held_cutover(&c.status.task)
        });

        Some(Self {
            message: BoundSource {
                source_id: id.to_owned(),
                epoch,
                subtasks: messages.collect(),
                relay: source.relay,
                ..BoundSource::default()
            },
            config: source.config.clone(),
            attachments: attachments.collect(),
            cutovers: coordinated.map(|cutover| CutoverAssignment::new(state, cutover)).collect(),
        })
    }

    fn attachments_of(&self, task: &str) -> Option<&SubtaskAttachments> {
        let index = self.message.subtasks.binary_search_by(|subtask| subtask.task.as_str().cmp(task)).ok()?;
        self.attachments.get(index)
    }

    /// Returns the diffs of the source's tasks, with the task names.
    fn diffs(&self) -> impl Iterator<Item = (&String, &AssignedDiff)> {
        let subtasks = self.message.subtasks.iter().zip(&self.attachments);
        subtasks.filter_map(|(subtask, attachments)| Some((&subtask.task, attachments.task.diff.as_ref()?)))
    }

    fn to_message(&self, previous: Option<&Self>, vault: &Vault) -> Result<BoundSource, Error> {
        let mut source = self.message.clone();
        source.config_as_before = is_unchanged(&self.config, previous.map(|previous| &previous.config));
        source.config =
            if source.config_as_before { String::new() } else { vault.open(&self.config)?.into_owned() };

        for (subtask, SubtaskAttachments { config, task }) in
            source.subtasks.iter_mut().zip(&self.attachments)
        {
            let sent = previous.and_then(|previous| previous.attachments_of(&subtask.task));
            subtask.config_as_before = is_unchanged(config, sent.map(|sent| &sent.config));
            subtask.config =
                if subtask.config_as_before { String::new() } else { vault.open(config)?.into_owned() };

            let has_sources =
                sent.is_some_and(|sent| Arc::ptr_eq(&sent.task, task) || sent.task.sources == task.sources);
            if !has_sources {
                subtask.task_sources.clone_from(&task.sources);
            }
        }

        source.cutovers =
            self.cutovers.iter().map(|cutover| cutover.to_message(vault)).collect::<Result<_, _>>()?;
        Ok(source)
    }
}

/// Returns whether the worker already has `config`. Comparing the pointers first usually spares comparing the texts.
fn is_unchanged(config: &Arc<str>, sent: Option<&Arc<str>>) -> bool {
    sent.is_some_and(|sent| Arc::ptr_eq(sent, config) || sent == config)
}

/// The sources and subtasks of one worker process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerAssignment {
    worker: String,
    incarnation: u64,
    master_loss_grace_ms: u64,
    sources: BTreeMap<Arc<str>, Arc<SourceAssignment>>,
}

impl WorkerAssignment {
    /// Returns the number of sources in the assignment.
    pub fn source_count(&self) -> usize {
        self.sources.len()
    }

    /// Builds the message for the worker, with decrypted configurations. Omits the configurations and the lists of
    /// sources that are unchanged from `previous`, the last assignment sent on this stream.
    pub fn to_message(&self, previous: Option<&Self>, vault: &Vault) -> Result<Assignment, Error> {
        let sources = self.sources.iter().map(|(id, source)| {
            source.to_message(previous.and_then(|previous| previous.sources.get(id)).map(Arc::as_ref), vault)
        });
        let mut assignment = Assignment {
            worker: self.worker.clone(),
            incarnation: self.incarnation,
            master_loss_grace_ms: self.master_loss_grace_ms,
            sources: sources.collect::<Result<_, _>>()?,
        };

        let diffs: BTreeMap<_, _> = self.sources.values().flat_map(|source| source.diffs()).collect();
        for (task, diff) in diffs {
            diff.add_to_message(task, &mut assignment, vault)?;
        }
        Ok(assignment)
    }
}

/// The assignments of all registered worker processes at one Raft log index.
#[derive(Debug, PartialEq, Eq)]
pub struct Assignments {
    /// The log index.
    pub index: u64,
    by_worker: BTreeMap<Arc<str>, Arc<WorkerAssignment>>,
}

impl Assignments {
    /// Computes the assignments from the state at `index`. Skips sources that are bound to a process that is
    /// no longer registered.
    pub fn new(state: &State, index: u64, master_loss_grace: Duration) -> Self {
        let master_loss_grace_ms = u64::try_from(master_loss_grace.as_millis()).unwrap_or(u64::MAX);
        let registered = state.workers.iter().filter(|(_, worker)| worker.incarnation != 0);
        let by_worker = registered.map(|(name, worker)| {
            let assignment = WorkerAssignment {
                worker: name.clone(),
                incarnation: worker.incarnation,
                master_loss_grace_ms,
                sources: BTreeMap::new(),
            };
            (name.as_str().into(), Arc::new(assignment))
        });
        let mut assignments = Self { index, by_worker: by_worker.collect() };

        let mut subtasks = state.tasks_by_source();
        let mut tasks = SharedTasks::new();
        for id in state.sources.keys() {
            if let Some(source) =
                SourceAssignment::new(state, id, subtasks.remove(id).unwrap_or_default(), &mut tasks)
            {
                assignments.insert(state, source);
            }
        }
        assignments
    }

    /// Returns the assignments for the state at `index`, in which only the `changed` sources differ.
    #[must_use]
    pub fn updated(&self, state: &State, index: u64, changed: &BTreeSet<String>) -> Self {
        let mut assignments = Self { index, by_worker: self.by_worker.clone() };
        let mut tasks = SharedTasks::new();
        for id in changed {
            if let Some(owner) =
                assignments.by_worker.values_mut().find(|worker| worker.sources.contains_key(id.as_str()))
            {
                Arc::make_mut(owner).sources.remove(id.as_str());
            }
            if let Some(source) = SourceAssignment::new(state, id, state.tasks_of(id).collect(), &mut tasks) {
                assignments.insert(state, source);
            }
        }
        assignments
    }

    fn insert(&mut self, state: &State, source: SourceAssignment) {
        if let Some(binding) = state.binding(&source.message.source_id)
            && let Some(owner) = self.by_worker.get_mut(binding.worker.as_str())
            && owner.incarnation == binding.incarnation
        {
            Arc::make_mut(owner).sources.insert(source.message.source_id.as_str().into(), Arc::new(source));
        }
    }

    /// Counts the subtasks of the workers whose assignments differ from `previous`. The sessions send all of those.
    pub fn count_subtasks_to_send(&self, previous: &Self) -> usize {
        let changed = self.by_worker.iter().filter(|(name, own)| previous.by_worker.get(*name) != Some(own));
        changed.flat_map(|(_, own)| own.sources.values()).map(|source| source.message.subtasks.len()).sum()
    }

    /// Returns the assignment of a worker process, or `None` if the process is not registered.
    pub fn for_process(&self, worker: &str, incarnation: u64) -> Option<&Arc<WorkerAssignment>> {
        self.by_worker.get(worker).filter(|assignment| assignment.incarnation == incarnation)
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::{
        SessionConfigCache,
        raft::{self, command::Body},
    };
    use dm_state::{apply, command};

    use super::*;

    fn run(state: &mut State, body: Body) {
        let outcome = apply(state, &command(0, body)).unwrap();
        assert!(matches!(outcome.result, Some(raft::outcome::Result::Done(_))), "{outcome:?}");
    }

    fn start(task: &str, config: &str, source: &str) -> Body {
        Body::StartTask(raft::StartTask {
            task: task.into(),
            config: config.into(),
            sources: vec![source.into()],
            ..Default::default()
        })
    }

    /// Returns a state in which worker `w1` has source `s1`, and `w2` has `s2`.
    fn two_bound_sources() -> State {
        let mut state = State::default();
        for (worker, source, incarnation) in [("w1", "s1", 1), ("w2", "s2", 2)] {
            let (name, worker, source_id) = (worker.to_owned(), worker.to_owned(), source.to_owned());
            let address = format!("{worker}:1");
            run(&mut state, Body::RegisterWorker(raft::RegisterWorker { name, address, incarnation }));
            let config = format!("of {source}");
            let put = raft::PutSource { source_id: source_id.clone(), config, replaces: false };
            run(&mut state, Body::PutSource(put));
            run(&mut state, Body::Bind(raft::Bind { source_id, worker, incarnation, ..Default::default() }));
        }
        state
    }

    #[test]
    fn the_sources_of_a_task_are_sent_only_when_they_change() {
        let mut state = two_bound_sources();
        let mut cache = SessionConfigCache::default();
        let mut previous: Option<Arc<WorkerAssignment>> = None;
        // Returns the list in the message, and the list that the worker uses.
        let mut send = |state: &State| {
            let current = Assignments::new(state, 1, Duration::ZERO).for_process("w1", 1).unwrap().clone();
            let mut message = current.to_message(previous.as_deref(), &Vault::default()).unwrap();
            previous = Some(current);

            let sent = message.sources[0].subtasks[0].task_sources.join(",");
            cache.fill_omitted(&mut message).unwrap();
            [sent, message.sources[0].subtasks[0].task_sources.join(",")]
        };

        run(&mut state, start("a", "text", "s1"));
        assert_eq!(send(&state), ["s1", "s1"]);
        assert_eq!(send(&state), ["", "s1"]);

        run(&mut state, start("a", "text", "s2"));
        assert_eq!(send(&state), ["s1,s2", "s1,s2"]);
        assert_eq!(send(&state), ["", "s1,s2"]);

        let stop = raft::RemoveSubtasks { task: "a".into(), sources: vec!["s2".into()], forget: false };
        run(&mut state, Body::RemoveSubtasks(stop));
        assert_eq!(send(&state), ["s1", "s1"]);
    }

    #[test]
    fn each_configuration_is_sent_once_per_session() {
        let mut state = two_bound_sources();
        run(&mut state, start("a", "text a", "s1"));
        let of = |state: &State| {
            let assignments = Assignments::new(state, 1, Duration::ZERO);
            assert!(assignments.for_process("w1", 9).is_none(), "another process");
            assignments.for_process("w1", 1).unwrap().clone()
        };
        let (vault, mut kept) = (Vault::default(), SessionConfigCache::default());
        let first = of(&state);
        let mut message = first.to_message(None, &vault).unwrap();
        assert_eq!(message.sources[0].subtasks[0].config, "text a");
        kept.fill_omitted(&mut message).unwrap();
        assert_eq!(first, of(&state), "nothing new");

        run(&mut state, start("b", "text b", "s1"));
        run(&mut state, start("b2", "text b", "s2"));
        let second = of(&state);
        assert_ne!(first, second);
        let mut message = second.to_message(Some(&first), &vault).unwrap();
        let texts = |source: &BoundSource| {
            let tasks = source.subtasks.iter().map(|s| s.config.clone());
            std::iter::once(source.config.clone()).chain(tasks).collect::<Vec<_>>()
        };
        assert_eq!(texts(&message.sources[0]), ["", "", "text b"]);
        kept.fill_omitted(&mut message).unwrap();
        assert_eq!(message, second.to_message(None, &vault).unwrap());
    }
}
