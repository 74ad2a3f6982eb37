//! The cutover of a task: its record, and what the record means for the tasks of both directions.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    pb::{self, CutoverEvent, CutoverOptions, CutoverStage},
    raft::CutoverImage,
    worker::{CutoverRecord, DrainRequest},
};

use crate::state::State;

/// The first cluster version with cutovers.
pub const CUTOVERS_SINCE: u64 = 10;
/// The first cluster version with the options `allow` and `force`, and with `--stop-writes databases`.
pub const SWITCH_OVERRIDES_SINCE: u64 = 11;
/// A timeline of this length accepts only changes of the stage.
const MAX_EVENTS: usize = 100;
const MAX_TASK_NAME_CHARS: usize = 53;
const MAX_SOURCE_ID_CHARS: usize = 32;

/// The running or the last switch of a task. It outlives the task, so that the task cannot start again by accident.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cutover {
    /// The part that clients see.
    pub status: pb::Cutover,
    /// The part that only the coordinator sees. Its field `cutover` is empty; see [`Self::to_record`].
    pub record: CutoverRecord,
    /// The task's file for each source at the last forward switch.
    pub task_configs: BTreeMap<String, Arc<str>>,
}

// prost does not derive `Eq` for these messages, although they contain no floats.
impl Eq for Cutover {}

/// The subtask that replicates between one of the task's sources and its target, in one direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channel {
    /// The task's source. It is the key of the maps in the cutover's messages.
    pub key: String,
    /// The subtask's task.
    pub task: String,
    /// The subtask's source.
    pub source_id: String,
}

impl Cutover {
    /// Returns the record that a new switch of `task` would start with, but without an ID.
    pub fn proposed(state: &State, task: &str, options: &CutoverOptions) -> Self {
        let previous = state.cutovers.get(task).filter(|previous| previous.has_idle_side());
        let Self { status, record, mut task_configs } = previous.cloned().unwrap_or_default();
        if let Some(task) = state.tasks.get(task) {
            task_configs
                .extend(task.subtasks.iter().map(|(id, subtask)| (id.clone(), subtask.config.clone())));
        }
        let mut options = CutoverOptions {
            reverse: (options.reverse || options.back) && !options.force,
            ..options.clone()
        };
        options.admins.extend(status.options.into_iter().flat_map(|previous| previous.admins));
        options.admins.sort();
        options.admins.dedup();
        let (mut reverse_tasks, mut reverse_source) = (status.reverse_tasks, status.reverse_source);
        if options.reverse && reverse_source.is_empty() {
            let reserved = |id: &str| state.cutovers.values().any(|other| other.uses_source(id));
            let is_taken = |id: &String| state.sources.contains_key(id) || reserved(id);
            reverse_source = unused_name(task, "_target", MAX_SOURCE_ID_CHARS, is_taken);
        }
        while options.reverse && reverse_tasks.len() < task_configs.len() {
            let is_taken = |name: &String| {
                name == task
                    || state.tasks.contains_key(name)
                    || state.cutover_of(name).is_some()
                    || reverse_tasks.contains(name)
            };
            reverse_tasks.push(unused_name(task, "_reverse", MAX_TASK_NAME_CHARS, is_taken));
        }
        Self {
            status: pb::Cutover {
                task: task.to_owned(),
                options: Some(options),
                reverse_tasks,
                reverse_source,
                foreign_writes: status.foreign_writes,
                ..pb::Cutover::default()
            },
            record: CutoverRecord {
                sources: task_configs.keys().cloned().collect(),
                plan: record.plan,
                ever_switched: record.ever_switched,
                ..CutoverRecord::default()
            },
            task_configs,
        }
    }

    /// Returns the current stage.
    pub fn stage(&self) -> CutoverStage {
        self.status.stage()
    }

    /// Returns whether a switch has left one side closed, and `--finish` has not completed.
    pub fn has_idle_side(&self) -> bool {
        self.record.ever_switched && self.stage() != CutoverStage::CutoverFinished
    }

    /// Returns whether a worker has to advance the cutover or to watch its idle side.
    pub fn is_active(&self) -> bool {
        !self.stage().is_settled() || self.has_idle_side()
    }

    /// Returns the source whose worker coordinates the cutover.
    pub fn coordinating_source(&self) -> &str {
        self.record.sources.first().map_or("", String::as_str)
    }

    /// Returns whether the cutover is active and needs this source ID.
    pub fn uses_source(&self, id: &str) -> bool {
        self.is_active()
            && (self.status.reverse_source == id || self.record.sources.iter().any(|own| own == id))
    }

    /// Returns the task's own subtasks, or those of the reverse tasks. They need not exist.
    pub fn channels(&self, reverse: bool) -> Vec<Channel> {
        let channel = |key: &String, task: &String, source_id: &String| Channel {
            key: key.clone(),
            task: task.clone(),
            source_id: source_id.clone(),
        };
        let (sources, status) = (self.record.sources.iter(), &self.status);
        match reverse {
            true => sources
                .zip(&status.reverse_tasks)
                .map(|(id, task)| channel(id, task, &status.reverse_source))
                .collect(),
            false => sources.map(|id| channel(id, &status.task, id)).collect(),
        }
    }

    /// Returns the subtasks that read the side in charge.
    pub fn running_channels(&self) -> Vec<Channel> {
        self.channels(self.status.target_in_charge())
    }

    /// Returns whether `task`, the cutover's task or a reverse task, must not run: it would write to the side in
    /// charge, or the switch has not restarted it and its checkpoint precedes the other direction's writes.
    pub fn has_ended(&self, task: &str) -> bool {
        let has_entered = |stage| self.status.timeline.iter().any(|event| event.stage() == stage);
        let has_reversed =
            has_entered(CutoverStage::CutoverReversing) && has_entered(CutoverStage::CutoverSwitched);
        self.status.target_in_charge() == (task == self.status.task)
            || (self.status.has_switched() && !has_reversed)
    }

    /// Returns the subtasks that have an unconfirmed drain request. `--finish` does not wait for a subtask that
    /// has been removed or can never run.
    pub(crate) fn draining_channels(&self, state: &State) -> Vec<Channel> {
        let mut channels = self.running_channels();
        channels.retain(|c| !self.record.drained && self.record.drains.contains_key(&c.key));
        if self.stage() == CutoverStage::CutoverFinishing {
            channels.retain(|c| state.subtask(&c.task, &c.source_id).is_some() && !self.has_ended(&c.task));
        }
        channels
    }

    /// Returns when the current stage was entered.
    pub fn stage_since_ms(&self) -> u64 {
        let events = self.status.timeline.iter().rev().take_while(|event| event.stage == self.status.stage);
        events.last().map_or(0, |event| event.at_ms)
    }

    /// Returns the drain request for a subtask, if any.
    pub fn drain_for(&self, task: &str, source_id: &str) -> Option<&DrainRequest> {
        let key = match self.status.reverse_tasks.iter().position(|name| name == task) {
            Some(index) => self.record.sources.get(index)?,
            None => source_id,
        };
        self.record.drains.get(key).filter(|_| !self.has_ended(task))
    }

    /// Returns the complete record, as the coordinator receives it.
    pub fn to_record(&self) -> CutoverRecord {
        CutoverRecord { cutover: Some(self.status.clone()), ..self.record.clone() }
    }

    /// Enters `stage`, which may be the current one, and adds `text` to the timeline.
    pub(crate) fn enter(&mut self, stage: CutoverStage, at_ms: u64, text: &str) {
        let timeline_accepts = !text.is_empty() && self.status.timeline.len() < MAX_EVENTS;
        if stage != self.stage() || timeline_accepts {
            self.status.timeline.push(CutoverEvent { at_ms, stage: stage.into(), text: text.to_owned() });
        }
        if stage != self.stage() {
            self.record.drains.clear();
            self.record.drained = false;
        }
        self.record.ever_switched |= stage.has_switched();
        self.status.set_stage(stage);
        if stage == CutoverStage::CutoverFinished {
            // The record stays indefinitely, so it must not keep passwords.
            self.task_configs.clear();
            self.record.plan.clear();
        }
    }

    pub(crate) fn to_image(&self) -> CutoverImage {
        let task_configs =
            self.task_configs.iter().map(|(id, config)| (id.clone(), config.to_string())).collect();
        CutoverImage { record: Some(self.to_record()), task_configs }
    }

    pub(crate) fn restore(image: CutoverImage) -> (String, Self) {
        let mut record = image.record.unwrap_or_default();
        let status = record.cutover.take().unwrap_or_default();
        let task_configs = image.task_configs.into_iter().map(|(id, config)| (id, config.into())).collect();
        (status.task.clone(), Self { status, record, task_configs })
    }
}

impl State {
    /// Returns the active cutover that has `task` as a reverse task, or else the cutover of `task` itself.
    pub fn cutover_of(&self, task: &str) -> Option<&Cutover> {
        let reverses = |c: &&Cutover| c.is_active() && c.status.reverse_tasks.iter().any(|name| name == task);
        self.cutovers.values().find(reverses).or_else(|| self.cutovers.get(task))
    }

    /// Returns the cutover that uses a source and is not in a settled stage.
    pub fn unsettled_cutover_on(&self, source_id: &str) -> Option<&Cutover> {
        self.cutovers.values().find(|cutover| !cutover.stage().is_settled() && cutover.uses_source(source_id))
    }

    /// Returns whether a switch of `task` with these options is running and is not being undone.
    pub fn is_switching_with(&self, task: &str, options: &CutoverOptions) -> bool {
        self.cutovers.get(task).is_some_and(|running| {
            let stage = running.stage();
            (stage.can_undo()
                || matches!(stage, CutoverStage::CutoverOpening | CutoverStage::CutoverReversing))
                && running.status.options == Cutover::proposed(self, task, options).status.options
        })
    }

    /// Returns whether a switch has ended `task`, so that the task must not write to its target.
    pub fn is_switched(&self, task: &str) -> bool {
        self.cutover_of(task).is_some_and(|cutover| cutover.has_ended(task))
    }
}

/// Appends `suffix` to `stem`, and a number if that name is taken. Truncates the stem to fit `max_chars`.
fn unused_name(stem: &str, suffix: &str, max_chars: usize, is_taken: impl Fn(&String) -> bool) -> String {
    let candidate = |number: u64| {
        let suffix = if number == 1 { suffix.to_owned() } else { format!("{suffix}_{number}") };
        stem.chars().take(max_chars - suffix.len()).chain(suffix.chars()).collect()
    };
    (1..=u64::MAX).map(candidate).find(|name| !is_taken(name)).unwrap_or_default()
}
