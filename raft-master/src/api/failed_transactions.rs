//! Returns the transactions at which the subtasks of a task have failed, including their conflicting rows.
use dm_proto::{
    error::Code,
    pb::{GetFailedTransactionsRequest, GetFailedTransactionsResponse},
};

use crate::{context::LeaderContext, handler_error::HandlerError};

/// Reads the transactions from the workers' last reports.
pub async fn handle(
    ctx: LeaderContext,
    request: GetFailedTransactionsRequest,
) -> Result<GetFailedTransactionsResponse, HandlerError> {
    let task = &request.task;
    let sources: Vec<String> = ctx
        .state(|state| Some(state.tasks.get(task)?.subtasks.keys().cloned().collect()))
        .ok_or_else(|| Code::TaskNotFound.error(format!("task {task} does not exist")))?;
    let selected = sources.iter().filter(|id| request.sources.is_empty() || request.sources.contains(id));
    let transactions = selected.filter_map(|source| {
        let binding = ctx.binding(source)?;
        ctx.owner(&binding)?.subtask(source, binding.epoch, task)?.stopped_at.as_ref()?.transaction.clone()
    });
    Ok(GetFailedTransactionsResponse {
        result: true,
        msg: String::new(),
        transactions: transactions.collect(),
    })
}
