//! Commands that start, advance and end a cutover.
use dm_proto::{
    pb::{CutoverOptions, CutoverPosition, CutoverStage, CutoverStage::*, ForeignWrite},
    raft::{self, Outcome},
    worker::{CutoverStep, DrainRequest, Stage},
};

use super::{diff::stop_diff, sources, tasks};
use crate::{
    cutover::{Channel, Cutover},
    cutover_lookup::set_desired,
    incompatible::Incompatible,
    outcome::{code, done, refused},
    state::State,
};

const MAX_FOREIGN_WRITES: usize = 20;

fn rejected(message: String) -> Outcome {
    refused(code::CUTOVER_REJECTED, message)
}

/// Returns why the state does not allow a new switch of `task`, if it does not.
pub fn switch_obstacle(state: &State, task: &str, options: &CutoverOptions) -> Option<String> {
    let previous = state.cutover_of(task);
    match previous {
        Some(previous) if previous.status.task != task => {
            return Some(format!(
                "task {task} is a reverse task of the cutover of task {}",
                previous.status.task
            ));
        }
        // A target that dies after the point of no return leaves the switch in one of these stages, so a forced
        // switch need not wait for the previous switch to settle.
        Some(previous) if options.force && previous.stage().has_switched() => {}
        Some(previous) if !previous.stage().is_settled() => {
            return Some(format!("the cutover of task {task} is {}", previous.stage().label()));
        }
        Some(previous) if previous.stage() == CutoverFinished && previous.status.target_in_charge() => {
            return Some(format!("the cutover of task {task} is finished"));
        }
        _ => {}
    }

    let target_in_charge = previous.is_some_and(|previous| previous.status.target_in_charge());
    if options.back && !target_in_charge {
        return Some(format!("task {task} has not been switched to its target"));
    }
    if !options.back && target_in_charge {
        return Some(format!("task {task} has already been switched to its target"));
    }

    let proposed = Cutover::proposed(state, task, options);
    if proposed.record.sources.is_empty() {
        return Some(format!("task {task} does not exist"));
    }

    for Channel { task: name, source_id, .. } in proposed.running_channels() {
        let subtask = if state.is_switched(&name) { None } else { state.subtask(&name, &source_id) };
        match subtask.map(|subtask| subtask.desired) {
            _ if options.force => {}
            Some(Stage::Running) => {}
            None if options.back => {
                return Some(format!("task {task} has no reverse task, so there is no way back"));
            }
            _ => return Some(format!("task {name} is not running on source {source_id}")),
        }
    }

    // One switch could unlock an account that the other has found locked, so two tasks with a common source must not
    // switch concurrently.
    let other = proposed
        .record
        .sources
        .iter()
        .find_map(|id| state.unsettled_cutover_on(id).filter(|other| other.status.task != task))?;
    Some(format!(
        "task {} has the same source, and its cutover is {}",
        other.status.task,
        other.stage().label()
    ))
}

/// Starts a switch, or attaches to a running switch with the same options.
pub(super) fn start_switch(state: &mut State, c: &raft::StartSwitch, at_ms: u64) -> Outcome {
    let options = c.options.clone().unwrap_or_default();
    let mut cutover = Cutover::proposed(state, &c.task, &options);
    if state.is_switching_with(&c.task, &options) {
        return done(false, 0);
    }

    if let Some(obstacle) = switch_obstacle(state, &c.task, &options) {
        return rejected(obstacle);
    }

    // A diff holds replication, and its snapshots block ALTER TABLE and CREATE TRIGGER. So the switch stops the diffs
    // of both directions.
    for task in std::iter::once(&c.task).chain(&cutover.status.reverse_tasks) {
        if let Some(id) = state.diff(task).map(|diff| diff.desired.id) {
            stop_diff(state, task, id, None);
        }
    }

    state.revision_counter += 1;
    cutover.status.id = state.revision_counter;
    cutover.record.plan_digest.clone_from(&c.plan_digest);
    cutover.enter(CutoverPreparing, at_ms, "The switch was requested.");
    state.cutovers.insert(c.task.clone(), cutover);

    done(true, 0)
}

/// Returns whether a coordinator with `epoch` may commit `step`. The leader does not propose other steps.
pub fn accepts_step(state: &State, task: &str, id: u64, epoch: u64, step: &CutoverStep) -> bool {
    let Some(cutover) = state.cutovers.get(task).filter(|c| c.status.id == id && c.is_active()) else {
        return false;
    };
    let record = &cutover.record;
    let from = cutover.stage();
    let to = step.to();

    // A coordinator that has taken over cannot know whether the old side has stayed closed. So before the point of no
    // return, it may only undo the switch.
    let is_successor = record.last_step != 0 && record.step_epoch != epoch;
    let is_allowed = match (from, to) {
        (_, CutoverUndoing) if from.can_undo() => true,
        _ if from.can_undo() && is_successor => false,
        (CutoverPreparing, CutoverClosing)
        | (CutoverSealing, CutoverOpening)
        | (CutoverOpening, CutoverReversing | CutoverSwitched)
        | (CutoverUndoing, CutoverUndone)
        | (CutoverFinishing, CutoverFinished) => true,
        (CutoverPreparing, CutoverOpening) => {
            cutover.status.options.as_ref().is_some_and(|options| options.force)
        }
        (CutoverClosing, CutoverDraining) => !step.drain_to.is_empty(),
        // Without a position, the opposite direction would begin with a load.
        (CutoverReversing, CutoverSwitched) => {
            record.sources.iter().all(|key| switch_position(cutover, step, key).is_some())
        }
        _ => from == to,
    };

    let is_valid_drain = match to {
        CutoverClosing | CutoverDraining => step.drain_to.keys().eq(&record.sources),
        _ => to == CutoverFinishing,
    };

    is_allowed
        && (step.drain_to.is_empty() || is_valid_drain)
        && ![0, record.last_step].contains(&step.id)
        && step.from() == from
        && step.previous == record.last_step
        && state.binding(cutover.coordinating_source()).is_some_and(|binding| binding.epoch == epoch)
}

/// Commits a coordinator's step, together with its effect on the tasks of both directions.
pub(super) fn advance_cutover(
    state: &mut State,
    c: &raft::AdvanceCutover,
    at_ms: u64,
) -> Result<Outcome, Incompatible> {
    let step = c.step.clone().unwrap_or_default();
    let to = CutoverStage::try_from(step.to)
        .map_err(|_| Incompatible::UnknownValue { field: "cutover stage", value: step.to })?;
    let has_current_logins =
        step.files_digest.is_empty() || step.files_digest == state.login_files().digest();
    let is_accepted = has_current_logins && accepts_step(state, &c.task, c.id, c.epoch, &step);
    let mut cutover = match state.cutovers.get(&c.task) {
        Some(cutover) if cutover.status.id == c.id && cutover.record.last_step == step.id => {
            return Ok(done(false, 0));
        }
        Some(cutover) if is_accepted => cutover.clone(),
        _ => {
            return Ok(refused(
                code::INVALID_TRANSITION,
                format!("the cutover step of task {} is outdated", c.task),
            ));
        }
    };

    cutover.enter(to, at_ms, &step.event);
    record_step(&mut cutover, &step, c.epoch, at_ms);
    audit_changes(state, &cutover, &step, at_ms);

    if !step.drain_to.is_empty() {
        state.revision_counter += 1;
        let id = state.revision_counter;
        let stop = to != CutoverClosing;
        let request = |(key, position)| (key, DrainRequest { id, position: Some(position), stop });
        cutover.record.drains = step.drain_to.clone().into_iter().map(request).collect();
        cutover.record.drained = false;
    }

    match (step.from(), to) {
        (CutoverReversing, CutoverSwitched) => start_opposite_direction(state, &cutover, &step, at_ms),
        (CutoverPreparing, CutoverOpening) => set_desired(state, &cutover.channels(true), Stage::Paused),
        (CutoverUndoing, CutoverUndone) => set_desired(state, &cutover.running_channels(), Stage::Running),
        (CutoverFinishing, _) if step.drain_to.is_empty() => remove_tasks(state, &cutover),
        _ => {}
    }

    state.cutovers.insert(c.task.clone(), cutover);
    Ok(done(true, 0))
}

/// Copies the values that `step` sets into the record.
fn record_step(Cutover { status, record, .. }: &mut Cutover, step: &CutoverStep, epoch: u64, at_ms: u64) {
    record.last_step = step.id;
    record.step_epoch = epoch;

    if let Some(plan) = &step.plan {
        record.plan.clone_from(plan);
    }
    if !step.servers.is_empty() {
        status.servers.clone_from(&step.servers);
    }
    status.pause_ms = status.pause_ms.or(step.pause_ms);
    status.failure = status.failure.take().or_else(|| step.failure.clone());

    if step.from().can_undo() && step.to() == CutoverOpening {
        // This step is the point of no return. The recorded writes were found on the side that takes charge, so they
        // say nothing about the new idle side.
        status.foreign_writes.clear();
    }

    // The time is compared with the start of a diff, so it comes from the leader's clock and always increases.
    let after_last_write = status.foreign_writes.last().map_or(0, |last| last.found_at_ms.saturating_add(1));
    let found_at_ms = at_ms.max(after_last_write);
    for write in &step.foreign_writes {
        status.foreign_writes.push(ForeignWrite { found_at_ms, ..write.clone() });
    }
    let excess = status.foreign_writes.len().saturating_sub(MAX_FOREIGN_WRITES);
    status.foreign_writes.drain(..excess);
}

/// Records the step's changes of accounts and settings in the audit log, under the coordinator's name.
fn audit_changes(state: &mut State, cutover: &Cutover, step: &CutoverStep, at_ms: u64) {
    let worker = state.binding(cutover.coordinating_source()).map_or("", |binding| &binding.worker);
    let who = format!("dm-worker {worker}");
    for change in &step.changes {
        let what = format!("cutover {}: {change}", cutover.status.task);
        state.audit.record(at_ms, &raft::AuditedAction { who: who.clone(), what }, &done(true, 0));
    }
}

/// Returns the new side's position of the switch, for the channel of source `key`.
fn switch_position(cutover: &Cutover, step: &CutoverStep, key: &str) -> Option<CutoverPosition> {
    let servers = if step.servers.is_empty() { &cutover.status.servers } else { &step.servers };
    let source = if cutover.status.is_back() { key } else { "" };
    servers.iter().find(|server| server.source == source)?.position.clone()
}

/// Starts replication from the new side to the old side, at the new side's position of the switch.
fn start_opposite_direction(state: &mut State, cutover: &Cutover, step: &CutoverStep, at_ms: u64) {
    let back = cutover.status.is_back();
    for Channel { key, task, source_id } in cutover.running_channels() {
        let config = match (step.reverse.get(&key), cutover.task_configs.get(&key)) {
            (_, Some(config)) if back => config.to_string(),
            (Some(files), _) => {
                let config = files.source_config.clone();
                sources::put_source(
                    state,
                    &raft::PutSource { source_id: source_id.clone(), config, replaces: true },
                    at_ms,
                );
                files.task_config.clone()
            }
            _ => {
                // The reverse task of an earlier switch must not resume from its outdated checkpoint.
                state.tasks.remove(&task);
                continue;
            }
        };

        let sources = vec![source_id.clone()];
        let start = raft::StartTask {
            task,
            config,
            sources,
            remove_meta: true,
            replaces: true,
            ..Default::default()
        };
        tasks::start_task(state, &start, at_ms);

        if let Some(subtask) = state.subtask_mut(&start.task, &source_id) {
            subtask.start_position = switch_position(cutover, step, &key);
        }
    }
}

/// Removes the tasks of both directions, and the reverse tasks' source unless other tasks use it.
fn remove_tasks(state: &mut State, cutover: &Cutover) {
    for task in std::iter::once(&cutover.status.task).chain(&cutover.status.reverse_tasks) {
        state.tasks.remove(task);
    }
    sources::remove_source(state, &raft::RemoveSource { source_id: cutover.status.reverse_source.clone() });
}

/// Records that the subtasks have fulfilled their drain requests. Subtasks that have stopped are paused, so that they
/// do not run on another worker either.
pub(super) fn confirm_drain(state: &mut State, c: &raft::ConfirmDrain, at_ms: u64) -> Outcome {
    let Some(cutover) = state.cutovers.get_mut(&c.task).filter(|cutover| !cutover.record.drained) else {
        return done(false, 0);
    };

    let Some(stop) =
        cutover.record.drains.values().find(|drain| drain.id == c.drain_id).map(|drain| drain.stop)
    else {
        return done(false, 0);
    };

    if cutover.stage() == CutoverDraining {
        cutover.enter(
            CutoverSealing,
            at_ms,
            "The last transactions are applied, and replication has stopped.",
        );
    }
    cutover.record.drained = true;

    if stop {
        let channels = cutover.running_channels();
        set_desired(state, &channels, Stage::Paused);
    }
    done(true, 0)
}

/// Makes the coordinator undo a switch. Once this command is applied, the switch cannot pass the point of no return.
/// The command is rejected if the switch has already passed that point.
pub(super) fn undo_switch(state: &mut State, c: &raft::UndoSwitch, at_ms: u64) -> Outcome {
    let Some(cutover) = state.cutovers.get_mut(&c.task).filter(|cutover| cutover.status.id == c.id) else {
        return rejected(format!("task {} has no switch to undo", c.task));
    };
    match cutover.stage() {
        CutoverUndoing | CutoverUndone => done(false, 0),
        stage if stage.can_undo() => {
            cutover.status.failure.clone_from(&c.reason);
            cutover.enter(CutoverUndoing, at_ms, "The switch is being undone.");
            done(true, 0)
        }
        _ => rejected(format!("the switch of task {} is past the point of no return", c.task)),
    }
}

/// Makes the coordinator finish a cutover, or with `force` ends the cutover immediately.
pub(super) fn finish_cutover(state: &mut State, c: &raft::FinishCutover, at_ms: u64) -> Outcome {
    let not_switched = || rejected(format!("task {} has not been switched", c.task));
    let is_held = state.has_held_cutover(&c.task);
    let Some(cutover) = state.cutovers.get_mut(&c.task) else { return not_switched() };

    match cutover.stage() {
        CutoverFinished => return done(false, 0),
        CutoverFinishing if !c.force => return done(false, 0),
        _ if !cutover.is_active() => return not_switched(),
        stage if c.force && !stage.can_undo() => {
            cutover.enter(
                CutoverFinished,
                at_ms,
                "The cutover was ended by force. The databases were left as they were.",
            );
            // A cutover is held if the servers have not confirmed its restored record. SQL that is derived from that
            // record could unlock the wrong accounts, so the record's list of servers is discarded.
            if is_held {
                cutover.status.servers.clear();
            }
            let cutover = cutover.clone();
            if cutover.record.ever_switched {
                remove_tasks(state, &cutover);
            }
        }
        CutoverReversing | CutoverSwitched | CutoverUndone => {
            cutover.enter(CutoverFinishing, at_ms, "The end of the cutover was requested.");
        }
        stage => return rejected(format!("the cutover of task {} is {}", c.task, stage.label())),
    }
    done(true, 0)
}
