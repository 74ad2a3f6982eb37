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

/// The diff of each task, which all its sources share.
type SharedDiffs<'a> = BTreeMap<&'a String, Option<Arc<AssignedDiff>>>;

/// One bound source with its subtasks. The configurations make up most of its size, so they are shared with the state.
#[derive(Debug, PartialEq)]
struct SourceAssignment {
    /// The message without the configurations, diffs and cutovers.
    message: BoundSource,
    config: Arc<str>,
    /// The stored configuration of each subtask in `message`.
    task_configs: Vec<Arc<str>>,
    diffs: Vec<(String, Arc<AssignedDiff>)>,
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
        diffs: &mut SharedDiffs<'a>,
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
            task_sources: state.tasks.get(*task).iter().flat_map(|t| t.subtasks.keys()).cloned().collect(),
            start_position: s.start_position.clone(),
            ..Subtask::default()
        });

        let own_diffs = subtasks.iter().filter_map(|(task, _)| {
            let diff = diffs
                .entry(*task)
                .or_insert_with(|| AssignedDiff::new(state, state.tasks.get(*task)?).map(Arc::new));
            diff.clone().map(|diff| ((*task).clone(), diff))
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
            task_configs: subtasks.iter().map(|(_, subtask)| subtask.config.clone()).collect(),
            diffs: own_diffs.collect(),
            cutovers: coordinated.map(|cutover| CutoverAssignment::new(state, cutover)).collect(),
        })
    }

    fn task_config(&self, task: &str) -> Option<&Arc<str>> {
        let index = self.message.subtasks.binary_search_by(|subtask| subtask.task.as_str().cmp(task)).ok()?;
        self.task_configs.get(index)
    }

    fn to_message(&self, previous: Option<&Self>, vault: &Vault) -> Result<BoundSource, Error> {
        let mut source = self.message.clone();
        source.config_as_before = is_unchanged(&self.config, previous.map(|previous| &previous.config));
        source.config =
            if source.config_as_before { String::new() } else { vault.open(&self.config)?.into_owned() };

        for (subtask, config) in source.subtasks.iter_mut().zip(&self.task_configs) {
            let sent = previous.and_then(|previous| previous.task_config(&subtask.task));
            subtask.config_as_before = is_unchanged(config, sent);
            subtask.config =
                if subtask.config_as_before { String::new() } else { vault.open(config)?.into_owned() };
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

    /// Builds the message for the worker, with decrypted configurations. Omits those that are unchanged from
    /// `previous`, the last assignment sent on this stream.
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

        let diffs: BTreeMap<_, _> =
            self.sources.values().flat_map(|source| source.diffs.iter().cloned()).collect();
        for (task, diff) in diffs {
            diff.add_to_message(&task, &mut assignment, vault)?;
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
        let mut diffs = SharedDiffs::new();
        for id in state.sources.keys() {
            if let Some(source) =
                SourceAssignment::new(state, id, subtasks.remove(id).unwrap_or_default(), &mut diffs)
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
        let mut diffs = SharedDiffs::new();
        for id in changed {
            if let Some(owner) =
                assignments.by_worker.values_mut().find(|worker| worker.sources.contains_key(id.as_str()))
            {
                Arc::make_mut(owner).sources.remove(id.as_str());
            }
            if let Some(source) = SourceAssignment::new(state, id, state.tasks_of(id).collect(), &mut diffs) {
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

    #[test]
    fn each_configuration_is_sent_once_per_session() {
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
