//! `limit-load`: throttles full loads, including those that are already running.
use dm_proto::{
    pb::{LimitLoadRequest, LimitLoadResponse},
    raft::{SetLoadLimit, command::Body},
    worker::LoadLimit,
};
use tracing::info;

use crate::{
    api::workers::source_results::source_success, context::LeaderContext, handler_error::HandlerError,
};

/// The first cluster version that supports the command.
const MIN_CLUSTER_VERSION: u64 = 3;

/// Commits the rate limit of a task's load. Workers receive it with their next assignment.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: LimitLoadRequest,
) -> Result<LimitLoadResponse, HandlerError> {
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;

    let LimitLoadRequest { rows_per_second, bytes_per_second, .. } = request;
    let set = SetLoadLimit {
        task: request.task.clone(),
        sources: request.sources.clone(),
        limit: Some(LoadLimit { rows_per_second, bytes_per_second }),
    };
    ctx.propose(Body::SetLoadLimit(set)).await?;
    info!(task = %request.task, sources = ?request.sources, rows_per_second, bytes_per_second, "set the load rate limit");

    let sources: Vec<String> = ctx.state(|state| {
        let subtasks = state.tasks.get(&request.task).into_iter().flat_map(|t| t.subtasks.keys());
        let chosen = subtasks.filter(|id| request.sources.is_empty() || request.sources.contains(id));
        chosen.cloned().collect()
    });
    let worker = |id: &str| ctx.binding(id).map(|b| b.worker).unwrap_or_default();
    let sources = sources.iter().map(|id| source_success(id, &worker(id))).collect();
    Ok(LimitLoadResponse { result: true, msg: String::new(), sources })
}
