//! The cluster as it is, and as it was: for the web page, `dmctl top` and the table of `query-status`.
use dm_proto::{
    error::{Code, Error},
    pb::{GetHistoryRequest, GetHistoryResponse, GetOverviewRequest, GetOverviewResponse},
};

use super::query_status::first_reports;
use crate::{context::LeaderContext, node::now_ms, overview, problem::Problem};

/// From the last reports of the workers; nobody is asked.
pub async fn present(
    ctx: LeaderContext,
    request: GetOverviewRequest,
) -> Result<GetOverviewResponse, Problem> {
    let GetOverviewRequest { task, sources } = request;
    if !task.is_empty() && !ctx.state(|state| state.tasks.contains_key(&task)) {
        return Err(Error::new(Code::TaskNotFound, format!("task {task} has no source or not exist")).into());
    }
    if let Some(id) = sources.iter().find(|id| !ctx.state(|state| state.sources.contains_key(*id))) {
        return Err(Error::new(Code::SourceNotFound, format!("source config with ID {id} not exists")).into());
    }
    first_reports(&ctx, &ctx.state(|state| state.sources.keys().cloned().collect())).await?;
    let mut answer = overview::of(&ctx).await;
    if task.is_empty() && sources.is_empty() {
        return Ok(answer);
    }
    let is_task = |name: &str| task.is_empty() || name == task;
    let is_source = |id: &String| sources.is_empty() || sources.contains(id);
    answer.subtasks.retain(|s| is_task(&s.task) && is_source(&s.source));
    answer.locks.retain(|lock| is_task(&lock.task));
    let subtasks = &answer.subtasks;
    let is_meant =
        |id: &String| is_source(id) && (task.is_empty() || subtasks.iter().any(|s| s.source == *id));
    answer.sources.retain(|s| is_meant(&s.source));
    // What is wrong with a worker or a master concerns every task.
    answer
        .findings
        .retain(|f| (f.task.is_empty() || is_task(&f.task)) && (f.source.is_empty() || is_meant(&f.source)));
    Ok(answer)
}

/// Samples and events.
pub async fn past(ctx: LeaderContext, request: GetHistoryRequest) -> Result<GetHistoryResponse, Problem> {
    Ok(ctx.node.history.read(&request, now_ms()))
}
