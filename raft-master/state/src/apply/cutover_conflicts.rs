//! Rejects the commands that would interfere with a cutover, or make a switched task write again.
use dm_proto::{
    pb::{CutoverStage, DiffMode},
    raft::command::Body,
    worker::Stage,
};

use crate::{cutover::Cutover, state::State};

/// Returns the cutover that forbids a command, and the reason. Returns `None` if no cutover forbids the command.
pub fn cutover_conflict<'a>(state: &'a State, body: &Body) -> Option<(&'a Cutover, String)> {
    let (task, writes) = match body {
        Body::StartTask(c) => (&c.task, true),
        Body::SetOperator(c) => (&c.task, true),
        Body::SetStage(c) => (&c.task, c.stage() == Stage::Running),
        Body::StartDiff(c) => (&c.task, c.automatic || c.mode() != DiffMode::DiffCompare),
        Body::RemoveSubtasks(c) => (&c.task, false),
        Body::RemoveSource(c) => return source_conflict(state, &c.source_id),
        Body::PutSource(c) if !state.sources.contains_key(&c.source_id) => {
            return source_conflict(state, &c.source_id);
        }
        // A source's configuration cannot be replaced while the switch can still be undone. Later stages allow an
        // update, because they may need a new password or address to complete.
        Body::PutSource(c) => {
            let cutover = state.unsettled_cutover_on(&c.source_id).filter(|c| c.stage().can_undo())?;
            return Some((
                cutover,
                format!("source {} is being switched by task {}", c.source_id, cutover.status.task),
            ));
        }
        _ => return None,
    };

    let cutover = state.cutover_of(task)?;
    let stage = cutover.stage();
    let owner = &cutover.status.task;
    let is_own_source = |id: &String| {
        if task == owner { cutover.record.sources.contains(id) } else { *id == cutover.status.reverse_source }
    };

    let message = match body {
        _ if !stage.is_settled() => format!("the cutover of task {owner} is {}", stage.label()),
        Body::StartTask(c) if c.remove_meta && stage == CutoverStage::CutoverFinished => return None,
        _ if writes && cutover.has_ended(task) => {
            format!(
                "task {task} has been switched, and running it again could overwrite the application's data"
            )
        }
        _ if writes && state.has_held_cutover(task) => {
            format!(
                "the masters were restored, and the servers have not confirmed the cutover of task {owner}"
            )
        }
        Body::StartTask(c) if cutover.is_active() && !c.sources.iter().all(is_own_source) => {
            format!("task {task} cannot get another source before the cutover of task {owner} is finished")
        }
        _ => return None,
    };
    Some((cutover, message))
}

fn source_conflict<'a>(state: &'a State, id: &str) -> Option<(&'a Cutover, String)> {
    let cutover = state.cutovers.values().find(|cutover| cutover.uses_source(id))?;
    Some((
        cutover,
        format!("source {id} belongs to the cutover of task {}, which is not finished", cutover.status.task),
    ))
}
