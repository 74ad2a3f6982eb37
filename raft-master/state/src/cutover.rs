//! The record of a task's cutover, and what it means for the tasks of both directions.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    pb::{self, CutoverEvent, CutoverStage},
    raft::CutoverImage,
    worker::{CutoverRecord, DrainRequest},
};

/// The first cluster version with cutovers.
pub const CUTOVERS_SINCE: u64 = 10;
/// The first cluster version with the options `allow` and `force`, and with `--stop-writes databases`.
pub const SWITCH_OVERRIDES_SINCE: u64 = 11;
/// Once the timeline has this many events, only changes of the stage are added to it.
const MAX_EVENTS: usize = 100;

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
        let status = &self.status;
        let sources = self.record.sources.iter();
        if reverse {
            sources
                .zip(&status.reverse_tasks)
                .map(|(id, task)| channel(id, task, &status.reverse_source))
                .collect()
        } else {
            sources.map(|id| channel(id, &status.task, id)).collect()
        }
    }

    /// Returns the subtasks that read the side in charge.
    pub fn running_channels(&self) -> Vec<Channel> {
        self.channels(self.status.target_in_charge())
    }

    /// Returns whether `task`, the cutover's task or a reverse task, must not run. There are two reasons:
    ///
    /// - The task would write to the side in charge.
    /// - The switch has not restarted the task, so its checkpoint precedes the writes of the other direction.
    pub fn has_ended(&self, task: &str) -> bool {
        let has_entered = |stage| self.status.timeline.iter().any(|event| event.stage() == stage);
        let has_reversed =
            has_entered(CutoverStage::CutoverReversing) && has_entered(CutoverStage::CutoverSwitched);
        let is_reverse_task = task != self.status.task;
        let writes_to_side_in_charge = self.status.target_in_charge() != is_reverse_task;
        writes_to_side_in_charge || (self.status.has_switched() && !has_reversed)
    }

    /// Returns when the current stage was entered.
    pub fn stage_since_ms(&self) -> u64 {
        let events = self.status.timeline.iter().rev().take_while(|event| event.stage == self.status.stage);
        events.last().map_or(0, |event| event.at_ms)
    }

    /// Returns the drain request for a subtask, if any.
    pub fn drain_for(&self, task: &str, source_id: &str) -> Option<&DrainRequest> {
        if self.has_ended(task) {
            return None;
        }

        let key = match self.status.reverse_tasks.iter().position(|name| name == task) {
            Some(index) => self.record.sources.get(index)?,
            None => source_id,
        };
        self.record.drains.get(key)
    }

    /// Returns the complete record, as the coordinator receives it.
    pub fn to_record(&self) -> CutoverRecord {
        CutoverRecord { cutover: Some(self.status.clone()), ..self.record.clone() }
    }

    /// Enters `stage`, which may be the current one, and adds `text` to the timeline. A change of the stage also
    /// cancels the drain requests.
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
