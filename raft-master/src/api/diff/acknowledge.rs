//! Has the workers accept the differences that they have found. Each worker stores the acknowledgement on the target,
//! with the states of the tables.
use dm_proto::{
    error::{Code, shell_word},
    pb::{OperateDiffRequest, OperateDiffResponse},
    worker::{DefinitionOp, DefinitionRequest},
};

use super::selection::{normalise_tables, select_sources};
use crate::{
    api::workers::subtask_request::call_worker, context::LeaderContext, handler_error::HandlerError,
};

/// Acknowledges the differences of the selected tables. Fails if none of them has one.
pub(super) async fn acknowledge(
    ctx: &LeaderContext,
    request: &OperateDiffRequest,
) -> Result<OperateDiffResponse, HandlerError> {
    let task = &request.task;
    let tables = normalise_tables(task, &request.tables)?;
    let mut acknowledged = Vec::new();
    for source_id in ctx.state(|state| select_sources(state, task, &request.sources))? {
        let call = DefinitionRequest {
            source_id: source_id.clone(),
            task: task.clone(),
            op: DefinitionOp::DefinitionAcknowledge.into(),
            tables: tables.clone(),
            ..DefinitionRequest::default()
        };
        let names = match call_worker(ctx, "diff", call).await {
            Ok((_, response)) => response.acknowledged,
            Err(failure) => {
                return Ok(OperateDiffResponse { msg: failure.msg, ..OperateDiffResponse::default() });
            }
        };
        if !names.is_empty() {
            ctx.record_audit(&format!("diff {task} --acknowledge {} on {source_id}", names.join(","))).await;
        }
        acknowledged.extend(names);
    }

    if acknowledged.is_empty() {
        let advice = format!(
            "Use the tables' names on the target. If they differ, run `dmctl diff {}` first.",
            shell_word(task)
        );
        return Err(Code::DiffRejected
            .error(format!("no comparison has found a difference in the selected tables of task {task}"))
            .with_workaround(advice)
            .into());
    }
    acknowledged.sort();
    acknowledged.dedup();
    let msg = format!(
        "Acknowledged the differences in {}. They raise nothing until a table differs in another way.",
        acknowledged.join(", ")
    );
    Ok(OperateDiffResponse { result: true, msg, ..OperateDiffResponse::default() })
}
