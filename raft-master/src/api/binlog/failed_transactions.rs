//! Returns the transactions at which the subtasks of a task have failed, including their conflicting rows.
use dm_proto::pb::{GetFailedTransactionsRequest, GetFailedTransactionsResponse};

use super::handle_error::selected_sources;
use crate::{context::LeaderContext, handler_error::HandlerError};

/// Reads the transactions from the workers' last reports.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: GetFailedTransactionsRequest,
) -> Result<GetFailedTransactionsResponse, HandlerError> {
    let task = &request.task;
    let sources = selected_sources(&ctx, task, &request.sources)?;
    let transactions = sources.iter().filter_map(|source| {
        let binding = ctx.binding(source)?;
        ctx.owner(&binding)?.subtask(source, binding.epoch, task)?.stopped_at.as_ref()?.transaction.clone()
    });
    Ok(GetFailedTransactionsResponse {
        result: true,
        msg: String::new(),
        transactions: transactions.collect(),
    })
}
