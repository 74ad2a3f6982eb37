//! `update-task`: another configuration for a task that does not run. The task continues with it when it is started.
use std::collections::BTreeSet;

use dm_proto::{
    config::{TaskConfig, kept, same},
    error::{Code, Error},
    pb::{UpdateTaskRequest, UpdateTaskResponse},
    raft::{StartTask, command::Body},
    worker::Stage,
};
use tracing::info;

use super::{
    check_text::{self, Most},
    rows::good,
    tasks::{STOPPED_SINCE, check_sources_exist, lock_task, owners, pre_check, stored_config},
};
use crate::{context::LeaderContext, problem::Problem};

/// The results of the pre-checks are in the answer also when the update is refused.
pub async fn handle(ctx: LeaderContext, request: UpdateTaskRequest) -> Result<UpdateTaskResponse, Problem> {
    let mut answer = UpdateTaskResponse::default();
    match update(&ctx, &request, &mut answer.check_result).await {
        Ok(Some(sources)) => {
            answer.result = true;
            answer.sources = sources.iter().map(|id| good(id, "")).collect();
        }
        Ok(None) => {}
        Err(Problem::Refused(error)) => answer.msg = error.to_string(),
        Err(problem) => return Err(problem),
    }
    Ok(answer)
}

/// The task's sources after the update; `None` when the pre-check has failed.
async fn update(
    ctx: &LeaderContext,
    request: &UpdateTaskRequest,
    check_text: &mut String,
) -> Result<Option<BTreeSet<String>>, Problem> {
    ctx.requires(STOPPED_SINCE)?;
    let refused = |message: String| Error::new(Code::InvalidOperation, message);
    if !request.sources.is_empty() {
        return Err(refused("update-task changes whole tasks, not single sources of one".into()).into());
    }
    let file = ctx.read(&request.task)?;
    let task = TaskConfig::check_yaml(&file)?.unwrap_or_default();
    let _lock = lock_task(ctx, &task).await?;
    let stored = stored_config(ctx, &task)
        .ok_or_else(|| Error::new(Code::TaskNotFound, format!("task {task} has no source or not exist")))?;
    let stored = ctx.open_config(&stored)?;
    let file = kept(&file, &stored)?;
    let config = TaskConfig::parse(&file)?;
    let sources: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    check_sources_exist(ctx, &sources)?;
    let running = ctx.state(|state| {
        let subtasks = state.tasks.get(&task).map(|t| t.subtasks.values());
        subtasks.into_iter().flatten().any(|s| s.desired == Stage::Running)
    });
    if running {
        return Err(refused(format!("task {task} runs"))
            .with_workaround("Please use `pause-task` first.")
            .into());
    }
    let owners = owners(ctx, &sources).await?;
    let items = pre_check(ctx, &task, &file, (false, ""), &owners).await?;
    let verdict = check_text::verdict(&items, Most::default());
    *check_text = verdict.text;
    if !verdict.passed {
        return Ok(None);
    }
    if same(&file, &stored)? {
        // Nothing has changed: a paused task stays paused instead of stopped.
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
    info!(%task, ?sources, "the task's configuration is changed");
    Ok(Some(sources))
}
