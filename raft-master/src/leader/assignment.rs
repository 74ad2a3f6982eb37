//! Computes the sources and subtasks of each worker process from the replicated state.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::{
    error::Error,
    worker::{Assignment, BoundSource, Stage, Subtask},
};
use dm_state::{Source, State, shard_order};

use super::{assigned_cutover::CutoverAssignment, assigned_diff::AssignedDiff};
use crate::vault::Vault;

type NamedSubtask<'a> = (&'a String, &'a dm_state::Subtask);

/// The sources and subtasks of one worker process. The configurations make up most of its size, so they are
/// shared with the state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerAssignment {
    /// The message without the configurations, diffs and cutovers.
    assignment: Assignment,
    /// The stored configurations in message order: each source, followed by its subtasks.
    configs: Vec<Arc<str>>,
    /// The diffs of the tasks in the message, by task name.
    diffs: BTreeMap<String, Arc<AssignedDiff>>,
    /// The active cutovers, each with the ID of its coordinating source.
    cutovers: Vec<(String, CutoverAssignment)>,
}

impl WorkerAssignment {
    /// Appends a bound source and its subtasks to the assignment.
    fn add_source(&mut self, state: &State, id: &str, source: &Source, subtasks: &[NamedSubtask<'_>]) {
        let Some(binding) = &source.binding else { return };
        self.configs.push(source.config.clone());
        self.configs.extend(subtasks.iter().map(|(_, s)| s.config.clone()));
        let subtasks = subtasks.iter().map(|(task, s)| Subtask {
            task: (*task).clone(),
            task_revision: s.revision,
            desired: s.desired.into(),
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
            start_position: s.start_position.clone(),
            ..Subtask::default()
        });
        let coordinated = state.cutovers.values().filter(|c| c.is_active() && c.coordinating_source() == id);
        self.cutovers
            .extend(coordinated.map(|cutover| (id.to_owned(), CutoverAssignment::new(state, cutover))));
        self.assignment.sources.push(BoundSource {
            source_id: id.to_owned(),
            epoch: binding.epoch,
            subtasks: subtasks.collect(),
            relay: source.relay,
            ..BoundSource::default()
        });
    }

    /// Returns the number of sources in the assignment.
    pub fn source_count(&self) -> usize {
        self.assignment.sources.len()
    }

    /// Returns the configurations by source and task. The task is empty for the configuration of the source
    /// itself.
    fn configs_by_key(&self) -> BTreeMap<(&str, &str), &Arc<str>> {
        let keys = self.assignment.sources.iter().flat_map(|source| {
            let tasks = source.subtasks.iter().map(|subtask| subtask.task.as_str());
            std::iter::once("").chain(tasks).map(|task| (source.source_id.as_str(), task))
        });
        keys.zip(&self.configs).collect()
    }

    /// Builds the message for the worker, with decrypted configurations. Omits those that are unchanged from
    /// `previous`, the last assignment sent on this stream.
    pub fn to_message(&self, previous: Option<&Self>, vault: &Vault) -> Result<Assignment, Error> {
        let (texts, previous) =
            (self.configs_by_key(), previous.map(Self::configs_by_key).unwrap_or_default());
        let text = |source: &str, task: &str| {
            let Some(text) = texts.get(&(source, task)) else { return Ok((String::new(), false)) };
            match previous.get(&(source, task)) == Some(text) {
                true => Ok((String::new(), true)),
                false => vault.open(text).map(|text| (text.into_owned(), false)),
            }
        };
        let mut assignment = self.assignment.clone();
        for source in &mut assignment.sources {
            (source.config, source.config_as_before) = text(&source.source_id, "")?;
            for (_, cutover) in self.cutovers.iter().filter(|(id, _)| *id == source.source_id) {
                source.cutovers.push(cutover.to_message(vault)?);
            }
            for subtask in &mut source.subtasks {
                (subtask.config, subtask.config_as_before) = text(&source.source_id, &subtask.task)?;
            }
        }
        for (task, diff) in &self.diffs {
            diff.add_to_message(task, &mut assignment, vault)?;
        }
        Ok(assignment)
    }
}

/// The assignments of all registered worker processes at one Raft log index.
#[derive(Debug, Default)]
pub struct Assignments {
    /// The log index.
    pub index: u64,
    by_process: BTreeMap<(String, u64), Arc<WorkerAssignment>>,
}

impl Assignments {
    /// Computes the assignments from the state at `index`. Skips sources that are bound to a process that is
    /// no longer registered.
    pub fn new(state: &State, index: u64, master_loss_grace: Duration) -> Self {
        let master_loss_grace_ms = u64::try_from(master_loss_grace.as_millis()).unwrap_or(u64::MAX);
        let mut subtasks: BTreeMap<&str, Vec<NamedSubtask<'_>>> = BTreeMap::new();
        for (name, task) in &state.tasks {
            // Workers do not receive subtasks that were never started.
            for (source, subtask) in task.subtasks.iter().filter(|(_, s)| s.desired != Stage::Stopped) {
                subtasks.entry(source).or_default().push((name, subtask));
            }
        }
        let registered = state.workers.iter().filter(|(_, worker)| worker.incarnation != 0);
        let mut assignments: BTreeMap<(String, u64), WorkerAssignment> = registered
            .map(|(name, worker)| {
                let (worker, incarnation) = (name.clone(), worker.incarnation);
                let assignment =
                    Assignment { worker, incarnation, master_loss_grace_ms, ..Assignment::default() };
                ((name.clone(), incarnation), WorkerAssignment { assignment, ..WorkerAssignment::default() })
            })
            .collect();
        let diffs: BTreeMap<&String, Arc<AssignedDiff>> = state
            .tasks
            .iter()
            .filter_map(|(name, task)| Some((name, Arc::new(AssignedDiff::new(state, task)?))))
            .collect();
        for (id, source) in &state.sources {
            let process = source.binding.as_ref().map(|b| (b.worker.clone(), b.incarnation));
            if let Some(assignment) = process.and_then(|process| assignments.get_mut(&process)) {
                let subtasks = subtasks.get(id.as_str()).map_or(&[][..], Vec::as_slice);
                assignment.add_source(state, id, source, subtasks);
                let own = subtasks.iter().filter_map(|(task, _)| diffs.get_key_value(task));
                assignment.diffs.extend(own.map(|(task, diff)| ((*task).clone(), Arc::clone(diff))));
            }
        }
        let by_process =
            assignments.into_iter().map(|(process, assignment)| (process, Arc::new(assignment))).collect();
        Self { index, by_process }
    }

    /// Returns the assignment of a worker process, or `None` if the process is not registered.
    pub fn for_process(&self, worker: &str, incarnation: u64) -> Option<&Arc<WorkerAssignment>> {
        self.by_process.get(&(worker.to_owned(), incarnation))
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
