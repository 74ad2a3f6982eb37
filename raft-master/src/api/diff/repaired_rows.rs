//! Returns the rows that repairs have deleted or overwritten. The workers read them from the target's meta schema.
use dm_proto::{
    pb::{GetRepairedRowsRequest, GetRepairedRowsResponse},
    worker::{DefinitionOp, DefinitionRequest},
};

use super::selection::normalise_tables;
use crate::{
    api::workers::subtask_request::call_worker, context::LeaderContext, handler_error::HandlerError,
};

/// Returns one page of one source's record.
pub(crate) async fn get_repaired_rows(
    ctx: LeaderContext,
    request: GetRepairedRowsRequest,
) -> Result<GetRepairedRowsResponse, HandlerError> {
    let call = DefinitionRequest {
        tables: normalise_tables(&request.task, &request.tables)?,
        source_id: request.source,
        task: request.task,
        op: DefinitionOp::DefinitionShowRepairs.into(),
        page: request.page,
        ..DefinitionRequest::default()
    };
    Ok(match call_worker(&ctx, "diff", call).await {
        Ok((_, page)) => GetRepairedRowsResponse {
            result: true,
            msg: String::new(),
            rows: page.repaired,
            next_page: page.next_page,
        },
        Err(failure) => GetRepairedRowsResponse { msg: failure.msg, ..GetRepairedRowsResponse::default() },
    })
}
