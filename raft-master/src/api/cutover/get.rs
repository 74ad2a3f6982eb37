//! Returns and follows the cutover of a task.
use std::time::Duration;

use dm_proto::{
    error::{Code, Error},
    pb::{Cutover, CutoverStage, GetCutoverRequest, GetCutoverResponse},
};
use dm_state::State;
use tokio::time::{Instant, sleep_until};

use super::marks::{unconfirmed_error, unconfirmed_marks};
use crate::{context::LeaderContext, handler_error::HandlerError, leader::cutover_stall, node::now_ms};

/// Limits `wait_ms`, so that a call ends well within its timeout.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Returns the task's cutover as soon as its timeline differs from the caller's, or after `wait_ms`.
pub(crate) async fn get(
    ctx: LeaderContext,
    request: GetCutoverRequest,
) -> Result<GetCutoverResponse, HandlerError> {
    let task = &request.task;
    ctx.state(|state| check_task_known(state, task))?;

    let deadline = Instant::now() + MAX_WAIT.min(Duration::from_millis(request.wait_ms.into()));
    let mut applied = ctx.node.consensus.applied();
    let events = |state: &State| state.cutover_of(task).map_or(0, |cutover| cutover.status.timeline.len());
    while ctx.state(events) == request.known_events as usize && Instant::now() < deadline {
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = sleep_until(deadline) => {}
        }
    }

    let marks = unconfirmed_marks(&ctx, task).await?;
    let proposed = ctx.leader.proposed_switches.lock().get(task).cloned();
    Ok(ctx.state(|state| {
        let cutover = state.cutover_of(task);
        let now_ms = now_ms();
        let error = match &marks {
            Some(marks) => Some(unconfirmed_error(task, marks)),
            None => cutover.and_then(|cutover| cutover_stall(state, &ctx.leader.workers, cutover, now_ms)),
        };
        let mut cutover = cutover.map(|cutover| Cutover {
            foreign_writes: cutover.unresolved_writes(state).into_iter().cloned().collect(),
            ..cutover.status.clone()
        });
        // The SQL of an unconfirmed record may unlock the wrong accounts, so it is withheld. The exception is a switch
        // that the recovery has interrupted and marked as finished: the operator needs its SQL to reopen a side.
        if let Some(cutover) = &mut cutover
            && marks.is_some()
            && cutover.stage() != CutoverStage::CutoverFinished
        {
            cutover.servers.clear();
        }
        GetCutoverResponse {
            result: true,
            msg: String::new(),
            cutover,
            error: error.map(Into::into),
            now_ms,
            proposed,
            marks,
        }
    }))
}

/// Fails unless `task` exists or has a cutover, which can outlive its task.
pub(super) fn check_task_known(state: &State, task: &str) -> Result<(), Error> {
    if state.tasks.contains_key(task) || state.cutover_of(task).is_some() {
        return Ok(());
    }
    let error = Code::TaskNotFound.error(format!("task {task} does not exist"));
    Err(error.with_workaround("List the tasks with `dmctl query-status`."))
}
