//! `stop-task`, `pause-task`, `resume-task`.
use dm_proto::{
    error::{Code, Error},
    metadata::FORGET_META,
    pb::{CommonWorkerResponse, OperateTaskRequest, OperateTaskResponse, TaskOp},
    raft::{RemoveSubtasks, SetStage, command::Body},
    worker::{MetaStage, Stage},
};
use dm_state::Binding;
use tracing::info;

use super::{common::check_sources_enabled, placement::move_sources_of_stored_subtasks};
use crate::{
    api::{
        locks::lock_task,
        workers::wait::{ExpectedReport, wait_for_reports},
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The first cluster version in which a task can be removed together with its checkpoint.
const FORGET_META_MIN_VERSION: u64 = 5;

/// Stops, pauses or resumes a task, and reports a rejection in the response.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: OperateTaskRequest,
) -> Result<OperateTaskResponse, HandlerError> {
    handle_with_safe_mode(ctx, request, 0).await
}

/// Works like [`handle`]. A resumed task uses safe mode up to the Unix time `safe_mode_until`.
pub(crate) async fn handle_with_safe_mode(
    ctx: LeaderContext,
    request: OperateTaskRequest,
    safe_mode_until: u64,
) -> Result<OperateTaskResponse, HandlerError> {
    let mut response = OperateTaskResponse { op: request.op, ..Default::default() };
    match operate(&ctx, &request, safe_mode_until).await {
        Ok(rows) => {
            response.result = true;
            response.sources = rows;
        }
        Err(HandlerError::Refused(error)) => response.msg = error.to_string(),
        Err(problem) => return Err(problem),
    }
    Ok(response)
}

/// Commits the stop, pause or resume of a task and waits until the workers confirm it. Returns one result per
/// source.
async fn operate(
    ctx: &LeaderContext,
    request: &OperateTaskRequest,
    safe_mode_until: u64,
) -> Result<Vec<CommonWorkerResponse>, HandlerError> {
    let task = &request.name;
    let op = TaskOp::try_from(request.op).unwrap_or(TaskOp::InvalidOp);
    if !matches!(op, TaskOp::Stop | TaskOp::Delete | TaskOp::Pause | TaskOp::Resume) {
        let message = format!("op {} not supported on task", op.as_str_name());
        return Err(Error::new(Code::InvalidOperation, message)
            .with_workaround("Set `op` to `Pause`, `Resume`, `Stop` or `Delete`.")
            .into());
    }

    let _lock = lock_task(ctx, task).await?;
    if op == TaskOp::Resume {
        let resume = SetStage { task: task.clone(), stage: Stage::Running.into(), ..SetStage::default() };
        ctx.check_cutover_allows(&Body::SetStage(resume))?;
    }

    let stops = matches!(op, TaskOp::Stop | TaskOp::Delete);
    let mut request = request.clone();
    let mut rows = Vec::new();
    if stops && ctx.call.is_retry() {
        // An earlier attempt may have stopped some subtasks and lost its response. For those subtasks, only wait for
        // the workers' confirmation.
        let (remaining, gone) = partition_by_subtask(ctx, &request);
        let index = ctx.node.state(|_, index| index);
        let stopped = |id: String| {
            let writer = ctx.binding(&id);
            (id, ExpectedReport::Stopped { index, writer })
        };
        let gone = gone.into_iter().map(stopped).collect();
        rows = wait_for_reports(ctx, task, gone, ctx.node.settings.timing.rpc_timeout).await?;
        if remaining.is_empty() {
            return Ok(rows);
        }
        request.sources = remaining;
    }

    let sources = selected_sources(ctx, &request)?;
    let expected = match op {
        TaskOp::Pause => set_stage(ctx, task, &sources, Stage::Paused, 0).await?,
        TaskOp::Resume => {
            check_sources_enabled(ctx, task, &sources)?;
            move_sources_of_stored_subtasks(ctx, task, &sources).await?;
            set_stage(ctx, task, &sources, Stage::Running, safe_mode_until).await?
        }
        _ => remove_subtasks(ctx, task, &sources).await?,
    };
    info!(%task, op = op.as_str_name(), ?sources, "committed a task operation");

    rows.extend(wait_for_reports(ctx, task, expected, ctx.node.settings.timing.rpc_timeout).await?);
    Ok(rows)
}

/// Commits the removal of the subtasks, and returns the report to wait for from each source.
async fn remove_subtasks(
    ctx: &LeaderContext,
    task: &str,
    sources: &[String],
) -> Result<Vec<(String, ExpectedReport)>, HandlerError> {
    let forget = ctx.call.flag(FORGET_META);
    if forget {
        ctx.require_cluster_version(FORGET_META_MIN_VERSION)?;
    }

    // The writers can be determined only while the subtasks exist.
    let writers: Vec<Option<Binding>> = sources.iter().map(|id| sole_writer(ctx, task, id)).collect();
    let remove = RemoveSubtasks { task: task.to_owned(), sources: sources.to_vec(), forget };
    let index = ctx.propose(Body::RemoveSubtasks(remove)).await?.index;

    let expected = |(id, writer): (&String, _)| (id.clone(), ExpectedReport::Stopped { index, writer });
    Ok(sources.iter().zip(writers).map(expected).collect())
}

/// Splits the requested sources into those that still have the task and those that no longer do.
fn partition_by_subtask(ctx: &LeaderContext, request: &OperateTaskRequest) -> (Vec<String>, Vec<String>) {
    ctx.state(|state| {
        let has = |id: &String| state.tasks.get(&request.name).is_some_and(|t| t.subtasks.contains_key(id));
        if request.sources.is_empty() {
            let all = state.tasks.get(&request.name).map(|t| t.subtasks.keys().cloned().collect());
            return (all.unwrap_or_default(), Vec::new());
        }
        request.sources.iter().cloned().partition(has)
    })
}

/// Returns the sources in the request, or all sources of the task. Fails if the task or a source is unknown.
fn selected_sources(ctx: &LeaderContext, request: &OperateTaskRequest) -> Result<Vec<String>, HandlerError> {
    let task = &request.name;
    let all: Vec<String> = ctx.state(|state| {
        state.tasks.get(task).map(|t| t.subtasks.keys().cloned().collect()).unwrap_or_default()
    });
    if all.is_empty() {
        let message =
            format!("task {task} has no source or not exist, please check the task name and status");
        return Err(Error::new(Code::TaskNotFound, message).into());
    }

    let unknown: Vec<String> = request.sources.iter().filter(|id| !all.contains(id)).cloned().collect();
    if !unknown.is_empty() {
        let message = format!("sources [{}] need to be operate not exist for task {task}", unknown.join(" "));
        return Err(Error::new(Code::SubtasksNotFound, message).into());
    }
    if request.sources.is_empty() { Ok(all) } else { Ok(request.sources.clone()) }
}

/// Returns the source's binding if its worker is certain to be the only writer of the subtask. Until that worker has
/// taken over the target, a previous owner that is cut off from the masters may still write.
fn sole_writer(ctx: &LeaderContext, task: &str, source: &str) -> Option<Binding> {
    let binding = ctx.binding(source)?;
    let has_meta_rows = ctx.state(|state| {
        let subtask = state.subtask(task, source);
        subtask.is_some_and(|s| s.meta == MetaStage::MetaCreated)
    });
    // No worker writes anything before the meta rows exist on the target.
    if !has_meta_rows {
        return Some(binding);
    }

    let observation = ctx.owner(&binding)?;
    let report = observation.subtask(source, binding.epoch, task)?;
    let has_taken_over = matches!(report.stage(), Stage::Running | Stage::Paused | Stage::Finished);
    has_taken_over.then_some(binding)
}

/// Commits the desired stage of the subtasks, and returns the report to wait for from each source.
async fn set_stage(
    ctx: &LeaderContext,
    task: &str,
    sources: &[String],
    stage: Stage,
    safe_mode_until: u64,
) -> Result<Vec<(String, ExpectedReport)>, HandlerError> {
    let command =
        SetStage { task: task.to_owned(), sources: sources.to_vec(), stage: stage.into(), safe_mode_until };
    ctx.propose(Body::SetStage(command)).await?;

    Ok(ctx.state(|state| {
        let subtasks = state.tasks.get(task).map(|t| &t.subtasks);
        let expected = sources.iter().filter_map(|id| {
            let s = subtasks?.get(id).filter(|s| s.desired != Stage::Stopped)?;
            let expected = match stage {
                Stage::Paused => ExpectedReport::Paused { revision: s.revision },
                _ => ExpectedReport::Running { revision: s.revision, resume_serial: s.resume_serial },
            };
            Some((id.clone(), expected))
        });
        expected.collect()
    }))
}
