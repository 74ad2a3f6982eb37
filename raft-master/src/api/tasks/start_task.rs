//! `start-task`, for a task file or a stored task.
use std::collections::BTreeSet;

use dm_proto::{
    config::TaskConfig,
    error::{Code, Error, shell_word},
    pb::{OperateTaskRequest, StartTaskRequest, StartTaskResponse, TaskOp},
    worker::Stage,
};

use super::{
    common::{start_recreates_subtask, stored_config},
    operate_task,
    start_from_file::{safe_mode_end, start_from_file},
    transform::check_safe_mode_allowed,
};
use crate::{context::LeaderContext, handler_error::HandlerError};

/// Starts a task. For a stored task, starts the subtasks that have never run and resumes the paused ones.
/// With `remove_meta` or a start time, paused subtasks start over instead.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: StartTaskRequest,
) -> Result<StartTaskResponse, HandlerError> {
    if request.stored.is_empty() {
        return start_from_file(ctx, request).await;
    }

    let plan = plan_start(&ctx, &request)?;
    if request.safe_mode_seconds > 0 {
        check_safe_mode_allowed(&TaskConfig::parse(&plan.file)?, request.safe_mode_seconds)?;
    }

    let mut response = StartTaskResponse { result: true, ..Default::default() };
    if !plan.start.is_empty() {
        let file = StartTaskRequest { task: plan.file, sources: plan.start, ..request.clone() };
        response = start_from_file(ctx.clone(), file).await?;
    }
    if response.result && !plan.resume.is_empty() {
        let op = TaskOp::Resume.into();
        let safe_mode_until = safe_mode_end(&request);
        let resume = OperateTaskRequest { op, name: request.stored, sources: plan.resume };
        let resumed = operate_task::handle_with_safe_mode(ctx, resume, safe_mode_until).await?;
        response.result = resumed.result;
        response.msg = resumed.msg;
        response.sources.extend(resumed.sources);
    }
    Ok(response)
}

/// The stored task file, and the sources on which the task is started or resumed.
struct StartPlan {
    file: String,
    start: Vec<String>,
    resume: Vec<String>,
}

/// Decides for each selected source of a stored task whether to start or resume it. Rejects a new start
/// position for a running subtask.
fn plan_start(ctx: &LeaderContext, request: &StartTaskRequest) -> Result<StartPlan, Error> {
    let task = &request.stored;
    let missing = || Error::new(Code::TaskNotFound, format!("task {task} has no source or not exist"));
    let config = stored_config(ctx, task).ok_or_else(missing)?;
    let stages = ctx.state(|state| {
        let subtasks = state.tasks.get(task).map(|t| t.subtasks.iter());
        subtasks.into_iter().flatten().map(|(id, s)| (id.clone(), s.desired)).collect::<Vec<_>>()
    });

    let requested: BTreeSet<&String> = request.sources.iter().collect();
    if let Some(unknown) = requested.iter().find(|id| !stages.iter().any(|(known, _)| known == **id)) {
        let message = format!("sources [{unknown}] need to be operate not exist for task {task}");
        return Err(Error::new(Code::SubtasksNotFound, message));
    }

    let selected = stages.into_iter().filter(|(id, _)| requested.is_empty() || requested.contains(id));
    let resets_position = request.remove_meta || !request.start_time.is_empty();
    let (start, resume): (Vec<_>, Vec<_>) =
        selected.partition(|(_, stage)| start_recreates_subtask(*stage, resets_position));
    // An earlier attempt of this call may have started the subtasks, so a retry is not rejected.
    if resets_position && !ctx.call.is_retry() && !resume.is_empty() {
        let sources: Vec<&str> = resume.iter().map(|(id, _)| id.as_str()).collect();
        let message = format!(
            "cannot restart task {task} from a new position while it is running on sources [{}]",
            sources.join(" ")
        );
        return Err(Error::new(Code::InvalidOperation, message)
            .with_workaround(format!("Run `pause-task {}` first.", shell_word(task))));
    }

    let names = |part: Vec<(String, Stage)>| part.into_iter().map(|(id, _)| id).collect();
    Ok(StartPlan { file: ctx.open_config(&config)?, start: names(start), resume: names(resume) })
}
