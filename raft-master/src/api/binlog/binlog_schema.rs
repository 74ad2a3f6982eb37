//! `binlog-schema list, update, delete` (alias `operate-schema`). The worker that owns the source executes
//! them.
use dm_proto::{
    error::{Code, Error},
    pb::{CommonWorkerResponse, OperateSchemaRequest, OperateSchemaResponse, SchemaOp},
    worker::{DefinitionOp, DefinitionRequest},
};
use futures::future::join_all;

use crate::{
    api::workers::{
        fan_out::fan_out_sources, source_results::source_result, subtask_request::call_worker, tables,
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// Runs a `binlog-schema` operation and returns one result per source.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: OperateSchemaRequest,
) -> Result<OperateSchemaResponse, HandlerError> {
    let refused = |msg: String| OperateSchemaResponse { result: false, msg, sources: Vec::new() };
    let sources =
        fan_out_sources(&ctx, &request.sources, &[&request.task, &request.database, &request.table])?;
    let op = match SchemaOp::try_from(request.op) {
        Ok(SchemaOp::GetSchema) => DefinitionOp::DefinitionShow,
        Ok(SchemaOp::SetSchema) => DefinitionOp::DefinitionSet,
        Ok(SchemaOp::RemoveSchema) => DefinitionOp::DefinitionRemove,
        Ok(SchemaOp::ListSchema | SchemaOp::ListTable | SchemaOp::ListMigrateTargets) => {
            let rows = sources.iter().map(|source| tables::list(&ctx, &request, source));
            let sources = join_all(rows).await;
            return Ok(OperateSchemaResponse { result: true, msg: String::new(), sources });
        }
        _ => {
            let message = format!("op {} not supported on table schemas", request.op);
            return Ok(refused(Error::new(Code::InvalidOperation, message).to_string()));
        }
    };

    super::operator_statements::check_sql_size(request.schema.len())?;
    if sources.is_empty() {
        return Ok(refused("must specify at least one source".into()));
    }
    let rows = sources.iter().map(|source| operate_on_source(&ctx, &request, op, source));
    Ok(OperateSchemaResponse { result: true, msg: String::new(), sources: join_all(rows).await })
}

/// Has the source's worker show, set or remove the tracked definition of a table. Records changes in the
/// audit log.
async fn operate_on_source(
    ctx: &LeaderContext,
    request: &OperateSchemaRequest,
    op: DefinitionOp,
    source: &str,
) -> CommonWorkerResponse {
    let worker_request = DefinitionRequest {
        source_id: source.to_owned(),
        task: request.task.clone(),
        op: op.into(),
        schema: request.database.clone(),
        table: request.table.clone(),
        create: request.schema.clone(),
        from_source: request.from_source,
        from_target: request.from_target,
        ..DefinitionRequest::default()
    };

    let (worker, response) = match call_worker(ctx, "binlog-schema", worker_request).await {
        Ok(answered) => answered,
        Err(failure) => return failure,
    };
    if op != DefinitionOp::DefinitionShow {
        let word = if op == DefinitionOp::DefinitionSet { "update" } else { "delete" };
        let OperateSchemaRequest { task, database: schema, table, .. } = request;
        let origin = match (request.from_source, request.from_target) {
            (true, _) => " --from-source".to_owned(),
            (_, true) => " --from-target".to_owned(),
            _ => crate::audit::sql_suffix(std::slice::from_ref(&request.schema)),
        };
        ctx.record_audit(&format!("binlog-schema {word} {task} {schema} {table} on {source}{origin}")).await;
    }
    source_result(true, response.text, source, &worker)
}
