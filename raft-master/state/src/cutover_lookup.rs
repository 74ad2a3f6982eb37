//! Finds the cutover of a task or a source, and the subtasks that a cutover waits for, pauses or resumes.
use dm_proto::{pb::CutoverStage, worker::Stage};

use crate::{
    cutover::{Channel, Cutover},
    state::State,
};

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

    /// Returns whether a switch has ended `task`, so that the task must not write to its target.
    pub fn is_switched(&self, task: &str) -> bool {
        self.cutover_of(task).is_some_and(|cutover| cutover.has_ended(task))
    }
}

impl Cutover {
    /// Returns the subtasks that have an unconfirmed drain request. `--finish` does not wait for a subtask that
    /// has been removed or can never run.
    pub(crate) fn draining_channels(&self, state: &State) -> Vec<Channel> {
        if self.record.drained {
            return Vec::new();
        }

        let mut channels = self.running_channels();
        channels.retain(|c| self.record.drains.contains_key(&c.key));
        if self.stage() == CutoverStage::CutoverFinishing {
            channels.retain(|c| state.subtask(&c.task, &c.source_id).is_some() && !self.has_ended(&c.task));
        }
        channels
    }
}

/// Pauses or resumes the subtasks of `channels` that exist.
pub(crate) fn set_desired(state: &mut State, channels: &[Channel], stage: Stage) {
    for channel in channels {
        if let Some(subtask) = state.subtask_mut(&channel.task, &channel.source_id)
            && subtask.desired != stage
        {
            subtask.set_desired(stage);
            if stage == Stage::Running {
                subtask.resume_serial += 1;
            }
        }
    }
}
