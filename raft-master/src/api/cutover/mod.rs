//! `dmctl cutover`.
use dm_proto::{
    error::Code,
    pb::{GetCutoverRequest, GetCutoverResponse, OperateCutoverRequest, OperateCutoverResponse},
};

use crate::{context::LeaderContext, handler_error::HandlerError};

/// Rejects the request, because no worker supports cutovers.
pub async fn operate(
    _: LeaderContext,
    _: OperateCutoverRequest,
) -> Result<OperateCutoverResponse, HandlerError> {
    Err(Code::CutoverRejected.error("no worker supports cutovers").into())
}

/// Returns the task's cutover.
pub async fn get(ctx: LeaderContext, request: GetCutoverRequest) -> Result<GetCutoverResponse, HandlerError> {
    let cutover = ctx.state(|state| state.cutover_of(&request.task).map(|cutover| cutover.status.clone()));
    Ok(GetCutoverResponse { result: true, cutover, ..GetCutoverResponse::default() })
}
