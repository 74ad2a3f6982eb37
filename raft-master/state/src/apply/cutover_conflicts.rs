//! Rejects the commands that would interfere with a cutover, or make a switched task write again.
use dm_proto::{
    pb::{CutoverStage, DiffMode},
    raft::command::Body,
    worker::Stage,
};

use crate::{cutover::Cutover, state::State};

/// Returns the cutover that excludes a command, and the reason.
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
        _ => return None,
    };
    let cutover = state.cutover_of(task)?;
    let (stage, owner) = (cutover.stage(), &cutover.status.task);
    let message = match body {
        _ if !stage.is_settled() => format!("the cutover of task {owner} is {}", stage.label()),
        Body::StartTask(c) if c.remove_meta && stage == CutoverStage::CutoverFinished => return None,
        _ if writes && cutover.has_ended(task) => {
            format!("task {task} has been switched: the application now writes to its target")
        }
        Body::StartTask(c) if cutover.is_active() && !c.sources.iter().all(|id| cutover.uses_source(id)) => {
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
