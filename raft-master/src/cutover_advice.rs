//! The advice for commands that a cutover rejects. It names only commands that are possible in the current stage.
use dm_proto::{
    error::{Code, Error, with_task},
    pb::CutoverStage::*,
    raft::command::Body,
};
use dm_state::{Channel, Cutover, State, cutover_conflict};

const MIGRATE_AGAIN: &str = "`dmctl start-task --remove-meta`, which overwrites rows on the target.";

/// Returns the rejection of a command that a cutover excludes.
pub(crate) fn conflict_error(state: &State, body: &Body) -> Option<Error> {
    let (cutover, reason) = cutover_conflict(state, body)?;
    let task = &cutover.status.task;
    let mut advice = possible_commands(state, cutover);

    let restarts = matches!(body, Body::StartTask(start) if start.task == *task && cutover.has_ended(task));
    if restarts && cutover.has_idle_side() && cutover.stage().is_settled() {
        advice +=
            &with_task(&format!(" To migrate again from scratch after that, run {MIGRATE_AGAIN}"), task);
    }
    Some(Code::TaskSwitched.error(reason).with_workaround(advice))
}

/// Replaces the general advice of the state machine's rejection of `body` if a cutover caused that rejection.
pub(crate) fn with_stage_advice(state: &State, body: &Body, error: Error) -> Error {
    let task = match body {
        Body::StartSwitch(command) => &command.task,
        Body::UndoSwitch(command) => &command.task,
        Body::FinishCutover(command) => &command.task,
        _ if error.is(Code::TaskSwitched) => return conflict_error(state, body).unwrap_or(error),
        _ => return error,
    };
    error.with_workaround(advice_for_task(state, task))
}

/// Describes the cutover commands that are possible for `task`, which may be a reverse task.
pub(crate) fn advice_for_task(state: &State, task: &str) -> String {
    match state.cutover_of(task) {
        Some(cutover) => possible_commands(state, cutover),
        None => with_task("`dmctl cutover --dry-run` checks whether the task can be switched.", task),
    }
}

/// Describes the commands that are possible in the cutover's stage.
pub(crate) fn possible_commands(state: &State, cutover: &Cutover) -> String {
    let task = &cutover.status.task;
    let can_run = |c: &Channel| state.subtask(&c.task, &c.source_id).is_some() && !cutover.has_ended(&c.task);
    let channels = cutover.running_channels();

    let advice = match cutover.stage() {
        _ if state.has_held_cutover(task) => Code::CutoverUnconfirmed.entry().workaround,
        stage if stage.can_undo() => {
            "Follow the switch with `dmctl cutover --status`, or cancel it with `dmctl cutover --undo`."
        }
        CutoverOpening | CutoverReversing | CutoverUndoing | CutoverFinishing => {
            "This stage completes automatically. Follow it with `dmctl cutover --status`. If a server is \
             permanently lost, `dmctl cutover --finish --force` ends the cutover without changing any database."
        }
        CutoverFinished if cutover.has_ended(task) || !state.tasks.contains_key(task) => {
            let stop = if state.tasks.contains_key(task) { "`dmctl stop-task`, then " } else { "" };
            &format!("To migrate again from scratch, run {stop}{MIGRATE_AGAIN}")
        }
        _ if !cutover.has_idle_side() => "`dmctl cutover --dry-run` checks whether the task can be switched.",
        _ if channels.is_empty() || !channels.iter().all(can_run) => {
            "No task replicates to the idle side, so there is no way back. End the cutover with `dmctl cutover --finish`."
        }
        _ if cutover.status.target_in_charge() => {
            "Return to the source with `dmctl cutover --back`, or end the cutover with `dmctl cutover --finish`."
        }
        _ => {
            "Switch to the target with `dmctl cutover --reverse`, or end the cutover with `dmctl cutover --finish`."
        }
    };
    with_task(advice, task)
}
