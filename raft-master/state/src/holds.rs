//! Keeps a restored state from running tasks that have changed since the state was saved.
//!
//! The lost masters may have stopped, paused, changed or switched any task after the state was saved. So each running
//! subtask is *held* until the last assignment of a worker confirms it, and each cutover until the marks on the
//! servers do.

use dm_proto::{
    raft::{Hold, HoldVerdict, Outcome},
    worker::{LastAssignment, Stage},
};

use crate::{
    incompatible::Incompatible,
    outcome::done,
    state::{State, Subtask},
};

/// The first cluster version with holds.
pub const HOLDS_SINCE: u64 = 14;

impl State {
    /// Returns whether a subtask waits for the workers' last assignments.
    pub fn has_held_subtasks(&self) -> bool {
        self.subtasks().any(|(_, _, subtask)| subtask.hold == Hold::Waiting)
    }

    /// Returns whether a source has subtasks that should run, and all of them are held.
    pub fn is_source_held(&self, source_id: &str) -> bool {
        let mut running =
            self.tasks_of(source_id).filter(|(_, subtask)| subtask.desired == Stage::Running).peekable();
        running.peek().is_some() && running.all(|(_, subtask)| subtask.hold == Hold::Waiting)
    }

    /// Returns whether `task` belongs to an active cutover, in either direction, that the servers have not confirmed.
    pub fn has_held_cutover(&self, task: &str) -> bool {
        !self.unconfirmed_cutovers.is_empty()
            && self.cutover_of(task).is_some_and(|cutover| {
                cutover.is_active() && self.unconfirmed_cutovers.contains(&cutover.status.task)
            })
    }

    /// Returns whether a task should run on all its sources, and is held on none.
    pub fn is_replicating(&self, task: &str) -> bool {
        let runs = |subtask: &Subtask| subtask.desired == Stage::Running && subtask.hold == Hold::None;
        self.tasks.get(task).is_some_and(|task| task.subtasks.values().all(runs))
    }

    /// Returns the stage that the worker of a subtask receives.
    pub fn assigned_stage(&self, task: &str, subtask: &Subtask) -> Stage {
        if subtask.hold == Hold::Waiting || self.has_held_cutover(task) {
            Stage::Paused
        } else {
            subtask.desired
        }
    }
}

/// Holds every running subtask. `restored_epoch` is the epoch counter as it was saved.
pub(crate) fn hold_subtasks(state: &mut State, restored_epoch: u64) {
    // A cluster that is recovered again during its hold still needs the witnesses of its predecessor, so it keeps the
    // `restored_epoch` of the first recovery.
    if !state.has_held_subtasks() {
        state.restored_epoch = restored_epoch;
    }

    for subtask in state.tasks.values_mut().flat_map(|task| task.subtasks.values_mut()) {
        if subtask.desired == Stage::Running {
            subtask.hold = Hold::Waiting;
        }
    }
}

/// Holds the active cutovers, and notes that any other task may have been switched.
pub(crate) fn hold_cutovers(state: &mut State) {
    let owner = |task: &String| state.cutover_of(task).map_or(task, |cutover| &cutover.status.task).clone();
    let mut tasks = Vec::from_iter(state.tasks.keys().map(owner));
    let active = state.cutovers.iter().filter(|(_, cutover)| cutover.is_active());
    tasks.extend(active.map(|(task, _)| task.clone()));
    state.unconfirmed_cutovers.extend(tasks);
}

/// Lets the confirmed subtasks run, and pauses the others.
pub(crate) fn resolve_holds(state: &mut State, verdicts: &[HoldVerdict]) -> Result<Outcome, Incompatible> {
    let mut changed = false;
    for verdict in verdicts {
        let hold = Hold::try_from(verdict.hold)
            .map_err(|_| Incompatible::UnknownValue { field: "hold", value: verdict.hold })?;
        let Some(subtask) = state.subtask_mut(&verdict.task, &verdict.source_id) else { continue };
        if subtask.hold != Hold::Waiting || hold == Hold::Waiting {
            continue;
        }

        changed = true;
        subtask.hold = hold;
        if hold != Hold::None {
            subtask.desired = Stage::Paused;
        }
    }

    // A task that was running on all its sources until the masters were lost has not been switched, so the servers
    // need not confirm that.
    for task in verdicts.iter().map(|verdict| &verdict.task) {
        if state.unconfirmed_cutovers.contains(task)
            && !state.has_held_cutover(task)
            && state.is_replicating(task)
        {
            state.unconfirmed_cutovers.remove(task);
        }
    }
    Ok(done(changed, 0))
}

/// Compares a restored subtask with the workers' last assignments, and returns [`Hold::None`] if it may run. `digest`
/// identifies its configuration, and `restored_epoch` is the epoch counter of the restored state.
///
/// A worker that was cut off still has the assignment from before. The leader has then moved its sources, which has
/// raised the epoch counter. So only the workers that have seen the highest counter are witnesses.
pub fn judge_subtask(
    assignments: &[LastAssignment],
    restored_epoch: u64,
    (task, source_id): (&str, &str),
    digest: &[u8],
) -> Hold {
    let last_epoch = assignments.iter().map(|last| last.epoch_counter).fold(restored_epoch, u64::max);
    let witnesses = assignments.iter().filter(|last| last.epoch_counter == last_epoch);
    let owners = witnesses.flat_map(|last| &last.sources).filter(|source| source.source_id == source_id);
    // The previous owner can learn of a new epoch just before it learns that the source has moved. So two witnesses
    // can list the source, and the binding with the higher epoch counts.
    let Some(source) = owners.max_by_key(|source| source.epoch) else { return Hold::NoWitness };

    match source.subtasks.iter().find(|subtask| subtask.task == task) {
        None => Hold::Stopped,
        Some(last) if last.in_cutover => Hold::Switched,
        Some(last) if last.digest != digest || last.restarts => Hold::Changed,
        Some(last) if last.desired() != Stage::Running => Hold::Paused,
        Some(_) => Hold::None,
    }
}
