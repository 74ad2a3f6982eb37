//! Has a worker compare a restored cutover with the marks on the servers.

use std::time::{Duration, Instant};

use dm_proto::{
    error::{Code, Error, with_task},
    pb::{CutoverMarks, CutoverOptions, MarkedSide},
    raft::{ConfirmCutover, command::Body},
    worker::AssignedCutover,
};
use dm_state::{Cutover, State};
use tokio::time::timeout;
use tracing::info;

use super::workers::send_check;
use crate::{context::LeaderContext, handler_error::HandlerError, leader::CutoverAssignment};

/// How long the marks are cached. The web page and `dmctl migrate` poll the status, and each reading of the marks logs
/// in to all servers.
const MAX_AGE: Duration = Duration::from_secs(2);
/// This timeout lies between two others: a worker gives up on a server after 5 s, and dmctl on the status after 10 s.
const READ_TIMEOUT: Duration = Duration::from_secs(7);

/// Returns the marks on the servers of `task` if the masters were restored and the marks do not confirm their record.
/// Commits the confirmation if they do.
pub(crate) async fn unconfirmed_marks(
    ctx: &LeaderContext,
    task: &str,
) -> Result<Option<CutoverMarks>, HandlerError> {
    let task =
        ctx.state(|state| state.cutover_of(task).map_or(task, |cutover| &cutover.status.task).to_owned());
    if !ctx.state(|state| state.unconfirmed_cutovers.contains(&task)) {
        return Ok(None);
    }
    if let Some((marks, _)) =
        ctx.leader.cutover_marks.lock().get(&task).filter(|(_, at)| at.elapsed() < MAX_AGE)
    {
        return Ok(Some(marks.clone()));
    }

    let mut marks = read_marks(ctx, &task).await.unwrap_or_else(|reason| CutoverMarks {
        marks: vec![format!("The marks could not be read: {reason}.")],
        ..Default::default()
    });
    if marks.confirms_record {
        ctx.node.propose(Body::ConfirmCutover(ConfirmCutover { task: task.clone() })).await?;
        ctx.leader.cutover_marks.lock().remove(&task);
        info!(task, "the marks on the servers confirm the restored cutover");
        return Ok(None);
    }

    marks.procedure = ctx.state(|state| manual_procedure(state, &task, marks.in_charge()));
    ctx.leader.cutover_marks.lock().insert(task, (marks.clone(), Instant::now()));
    Ok(Some(marks))
}

/// Returns the error of a command that needs a confirmed cutover.
pub(super) fn unconfirmed_error(task: &str, marks: &CutoverMarks) -> Error {
    let error = Code::CutoverUnconfirmed.error(format!(
        "the masters were restored, and the servers do not confirm what they know about the cutover of task {task}"
    ));
    let advice = with_task(&error.workaround, task);
    error.with_cause(marks.marks.join(" ")).with_workaround(advice)
}

/// Returns the marks, or why no worker has read them.
async fn read_marks(ctx: &LeaderContext, task: &str) -> Result<CutoverMarks, String> {
    let (cutover, assignment, is_replicating) = ctx.state(|state| {
        let cutover = record_to_compare(state, task);
        let assignment = CutoverAssignment::new(state, &cutover);
        (cutover, assignment, state.is_replicating(task) && !state.has_held_cutover(task))
    });
    let request = assignment.to_message(&ctx.node.settings.vault).map_err(|error| error.message.clone())?;
    if request.forward.is_empty() {
        return Err("the masters no longer have the task's file".to_owned());
    }

    // A held source has no worker yet, so any live worker may read the marks.
    let live = ctx.leader.workers.live(Instant::now());
    let owner = ctx.binding(cutover.coordinating_source()).map(|binding| binding.worker);
    let worker = owner.filter(|owner| live.contains(owner)).or_else(|| live.first().cloned());
    let worker = worker.ok_or("no worker is online")?;

    let request = AssignedCutover { for_marks: true, is_replicating, ..request };
    match timeout(READ_TIMEOUT, send_check(ctx, &worker, request)).await {
        Ok(Ok(response)) => response.marks.ok_or_else(|| format!("worker {worker} runs an earlier version")),
        Ok(Err(error)) => Err(format!("worker {worker}: {}", error.message)),
        Err(_) => Err(format!("worker {worker} did not respond within {} s", READ_TIMEOUT.as_secs())),
    }
}

/// Returns the task's record, with the names that a forgotten switch would have given to the reverse tasks.
fn record_to_compare(state: &State, task: &str) -> Cutover {
    let next = Cutover::proposed(state, task, &CutoverOptions { reverse: true, ..Default::default() });
    let Some(mut cutover) = state.cutovers.get(task).cloned() else { return next };
    if cutover.status.reverse_tasks.is_empty() {
        cutover.status.reverse_tasks = next.status.reverse_tasks;
        cutover.status.reverse_source = next.status.reverse_source;
    }
    cutover
}

/// Returns the manual steps for a switch that the masters have forgotten. The switch's plan is lost too, and some
/// accounts may have been locked before the switch, so the steps name no account.
fn manual_procedure(state: &State, task: &str, side: MarkedSide) -> Vec<String> {
    let has_record = state.has_held_cutover(task);
    let mut steps = Vec::new();
    steps.push(match side {
        MarkedSide::MarkedTarget => "Check that the application writes to the target, and keep the source closed.",
        MarkedSide::MarkedSource => "Check that the application writes to the source, and keep the target closed.",
        MarkedSide::MarkedUnknown => {
            "If marks could not be read, fix the cause and run `dmctl cutover --status` again. Otherwise find out \
             which side has the application's latest writes, and keep the other side closed."
        }
    });
    steps.push(
        "If that side rejects writes, open it with the SQL that the switch has printed, or with its entries in the \
         lost cluster's audit log. Do not unlock every locked account: some may have been locked before the switch.",
    );

    if has_record {
        steps.push(
            "End the outdated cutover with `dmctl cutover --finish --force`, which removes the tasks of both directions \
             and changes no server.",
        );
    } else {
        if side != MarkedSide::MarkedSource && state.tasks.contains_key(task) {
            steps.push("If the application uses the target, remove the task with `dmctl stop-task`.");
        }
        if side != MarkedSide::MarkedTarget && state.tasks.contains_key(task) {
            steps.push(
                "If the application uses the source, continue with `dmctl resume-task`. The task refuses to write \
                 to a target that has a seal.",
            );
        }
    }
    steps.push("A reverse task of a forgotten switch has stopped, so the idle side no longer receives the application's writes.");
    steps.into_iter().map(|step| with_task(step, task)).collect()
}
