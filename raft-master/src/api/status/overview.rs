//! The overview and the history of the cluster, for the web page, `dmctl top` and the table of
//! `query-status`.
use dm_proto::{
    error::{Code, Error},
    pb::{GetHistoryRequest, GetHistoryResponse, GetOverviewRequest, GetOverviewResponse},
};

use crate::{
    api::workers::wait::wait_for_first_reports, context::LeaderContext, handler_error::HandlerError,
    node::now_ms, overview,
};

/// Returns the overview, filtered by task and sources. It uses the workers' last reports and queries no
/// database.
pub(crate) async fn get_overview(
    ctx: LeaderContext,
    request: GetOverviewRequest,
) -> Result<GetOverviewResponse, HandlerError> {
    let GetOverviewRequest { task, sources } = request;
    // An active cutover stays visible after `stop-task`.
    let has_cutover = ctx.state(|state| state.cutovers.get(&task).is_some_and(|cutover| cutover.is_active()));
    if !task.is_empty() && !has_cutover && !ctx.state(|state| state.tasks.contains_key(&task)) {
        return Err(Error::new(Code::TaskNotFound, format!("task {task} has no source or not exist")).into());
    }
    if let Some(id) = sources.iter().find(|id| !ctx.state(|state| state.sources.contains_key(*id))) {
        return Err(Error::new(Code::SourceNotFound, format!("source config with ID {id} not exists")).into());
    }

    wait_for_first_reports(&ctx, &ctx.state(|state| state.sources.keys().cloned().collect())).await?;
    let mut response = overview::build_overview(&ctx).await;
    if task.is_empty() && sources.is_empty() {
        return Ok(response);
    }

    let is_task = |name: &str| task.is_empty() || name == task;
    let is_source = |id: &String| sources.is_empty() || sources.contains(id);
    response.subtasks.retain(|s| is_task(&s.task) && is_source(&s.source));
    response.migrations.retain(|migration| response.subtasks.iter().any(|s| s.task == migration.task));
    response.locks.retain(|lock| is_task(&lock.task));
    response.cutovers.retain(|c| is_task(&c.task) || c.reverse_tasks.contains(&task));

    let subtasks = &response.subtasks;
    let is_selected =
        |id: &String| is_source(id) && (task.is_empty() || subtasks.iter().any(|s| s.source == *id));
    response.sources.retain(|s| is_selected(&s.source));
    // Keep the findings about workers and masters, because they affect every task.
    response.findings.retain(|f| {
        (f.task.is_empty() || is_task(&f.task)) && (f.source.is_empty() || is_selected(&f.source))
    });
    Ok(response)
}

/// Returns the recorded lag and throughput samples and cluster events.
pub(crate) async fn get_history(
    ctx: LeaderContext,
    request: GetHistoryRequest,
) -> Result<GetHistoryResponse, HandlerError> {
    Ok(ctx.node.history.read(&request, now_ms()))
}
