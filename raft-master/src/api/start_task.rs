//! `start-task` with a file, or for a stored task: then subtasks that were never started begin, and paused ones are resumed.
use std::collections::BTreeSet;

use dm_proto::{
    error::{Code, Error},
    pb::{OperateTaskRequest, StartTaskRequest, StartTaskResponse, TaskOp},
    worker::Stage,
};

use super::{
    operate_task,
    start_from_file::start_from_file,
    tasks::{is_begun_by_start, stored_config},
};
use crate::{context::LeaderContext, problem::Problem};

/// Starts a task.
pub async fn handle(ctx: LeaderContext, request: StartTaskRequest) -> Result<StartTaskResponse, Problem> {
    if request.stored.is_empty() {
        return start_from_file(ctx, request).await;
    }
    let parts = parts(&ctx, &request)?;
    let mut answer = StartTaskResponse { result: true, ..Default::default() };
    if !parts.begin.is_empty() {
        let file = StartTaskRequest { task: parts.file, sources: parts.begin, ..request.clone() };
        answer = start_from_file(ctx.clone(), file).await?;
    }
    if answer.result && !parts.resume.is_empty() {
        let op = TaskOp::Resume.into();
        let resume = OperateTaskRequest { op, name: request.stored, sources: parts.resume };
        let resumed = operate_task::handle(ctx, resume).await?;
        answer.result = resumed.result;
        answer.msg = resumed.msg;
        answer.sources.extend(resumed.sources);
    }
    Ok(answer)
}

/// The stored file, and which sources begin or are resumed.
struct Parts {
    file: String,
    begin: Vec<String>,
    resume: Vec<String>,
}

fn parts(ctx: &LeaderContext, request: &StartTaskRequest) -> Result<Parts, Error> {
    let task = &request.stored;
    let missing = || Error::new(Code::TaskNotFound, format!("task {task} has no source or not exist"));
    let config = stored_config(ctx, task).ok_or_else(missing)?;
    let stages = ctx.state(|state| {
        let subtasks = state.tasks.get(task).map(|t| t.subtasks.iter());
        subtasks.into_iter().flatten().map(|(id, s)| (id.clone(), s.desired)).collect::<Vec<_>>()
    });
    let asked: BTreeSet<&String> = request.sources.iter().collect();
    if let Some(unknown) = asked.iter().find(|id| !stages.iter().any(|(known, _)| known == **id)) {
        let message = format!("sources [{unknown}] need to be operate not exist for task {task}");
        return Err(Error::new(Code::SubtasksNotFound, message));
    }
    let meant = stages.into_iter().filter(|(id, _)| asked.is_empty() || asked.contains(id));
    let anew = request.remove_meta || !request.start_time.is_empty();
    let (begin, resume): (Vec<_>, Vec<_>) = meant.partition(|(_, stage)| is_begun_by_start(*stage, anew));
    // The first attempt of a repeated call may have begun them.
    if anew && !ctx.call.is_repeated() && !resume.is_empty() {
        let sources: Vec<&str> = resume.iter().map(|(id, _)| id.as_str()).collect();
        let message = format!("task {task} runs on sources [{}] and can't begin again", sources.join(" "));
        return Err(
            Error::new(Code::InvalidOperation, message).with_workaround("Please use `pause-task` first.")
        );
    }
    let names = |part: Vec<(String, Stage)>| part.into_iter().map(|(id, _)| id).collect();
    Ok(Parts { file: ctx.open_config(&config)?, begin: names(begin), resume: names(resume) })
}
