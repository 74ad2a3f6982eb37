//! `update-task`: replaces the configuration of a task that is not running. It takes effect at the next
//! start.
use std::collections::BTreeSet;

use dm_proto::{
    config::{TaskConfig, is_same_config, restore_secrets},
    error::{Code, Error, shell_word},
    pb::{UpdateTaskRequest, UpdateTaskResponse},
    raft::{StartTask, command::Body},
    worker::Stage,
};
use tracing::info;

use super::common::{STORED_TASK_MIN_VERSION, check_sources_exist, stored_config};
use crate::{
    api::{
        checks::{
            check_report::{self, ReportLimits},
            pre_check::{StartOptions, pre_check},
        },
        cutover::check_objects_supported,
        locks::lock_task,
        passwords::advise_password_change,
        workers::{owner::wait_for_owners, source_results::source_success},
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// Updates a task. The response contains the pre-check report even if the update is rejected.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: UpdateTaskRequest,
) -> Result<UpdateTaskResponse, HandlerError> {
    let mut response = UpdateTaskResponse::default();
    match check_and_update(&ctx, &request, &mut response).await {
        Ok(Some(sources)) => {
            response.result = true;
            response.sources = sources.iter().map(|id| source_success(id, "")).collect();
        }
        Ok(None) => {}
        Err(HandlerError::Refused(error)) => response.msg = error.to_string(),
        Err(problem) => return Err(problem),
    }
    Ok(response)
}

/// Checks and stores the new task file, and writes its warnings and the pre-check report to `response`. Returns the task's
/// sources, or `None` if the pre-check failed. Rejects a running task. If the file has changed, a paused task
/// becomes stopped.
async fn check_and_update(
    ctx: &LeaderContext,
    request: &UpdateTaskRequest,
    response: &mut UpdateTaskResponse,
) -> Result<Option<BTreeSet<String>>, HandlerError> {
    ctx.require_cluster_version(STORED_TASK_MIN_VERSION)?;
    let refused = |message: String| Error::new(Code::InvalidOperation, message);
    if !request.sources.is_empty() {
        return Err(refused(
            "update-task applies to a whole task and does not accept a list of sources".into(),
        )
        .with_workaround("Repeat the request without sources.")
        .into());
    }

    let file = ctx.resolve_config(&request.task)?;
    let task = TaskConfig::check_yaml(&file)?.unwrap_or_default();
    let _lock = lock_task(ctx, &task).await?;
    ctx.check_cutover_allows(&Body::StartTask(StartTask { task: task.clone(), ..Default::default() }))
        .map_err(|error| advise_password_change(ctx, &task, &file, error))?;

    let stored = stored_config(ctx, &task)
        .ok_or_else(|| Error::new(Code::TaskNotFound, format!("task {task} has no source or not exist")))?;
    let stored = ctx.open_config(&stored)?;
    let file = restore_secrets(&file, &stored)?;
    let config = TaskConfig::parse_submitted(&file)?;
    let sources: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    check_sources_exist(ctx, &sources)?;

    let running = ctx.state(|state| {
        let subtasks = state.tasks.get(&task).map(|t| t.subtasks.values());
        subtasks.into_iter().flatten().any(|s| s.desired == Stage::Running)
    });
    if running {
        let error = refused(format!("cannot update task {task} while it is running"))
            .with_workaround(format!("Run `pause-task {}` first.", shell_word(&task)));
        return Err(advise_password_change(ctx, &task, &file, error).into());
    }

    let owners = wait_for_owners(ctx, &sources).await?;
    check_objects_supported(ctx, &config)?;
    let items = pre_check(ctx, &config, &file, StartOptions::default(), &owners).await?;
    let report = check_report::build_report(&items, ReportLimits::default());
    response.check_result = report.text;
    if !report.passed {
        return Ok(None);
    }
    response.msg = config.warnings.join("; ");

    if is_same_config(&file, &stored)? {
        // Commit nothing, so that a paused task stays paused instead of becoming stopped.
        return Ok(Some(sources));
    }
    let command = StartTask {
        task: task.clone(),
        config: ctx.seal(&file),
        sources: sources.iter().cloned().collect(),
        stopped: true,
        replaces: true,
        ..Default::default()
    };
    ctx.propose(Body::StartTask(command)).await?;
    info!(%task, ?sources, "updated the task configuration");
    Ok(Some(sources))
}
