//! `binlog-schema list, update, delete` (alias `operate-schema`). The worker that owns the source executes
//! them.
use dm_proto::{
    error::{Code, Error},
    pb::{CommonWorkerResponse, OperateSchemaRequest, OperateSchemaResponse, SchemaOp},
    worker::{DefinitionOp, DefinitionRequest, worker_session_client::WorkerSessionClient},
};
use futures::future::join_all;
use tokio::time::timeout;

use super::{
    forward::MAX_MESSAGE_BYTES,
    source_results::{source_failure, source_result},
    tables,
};
use crate::{context::LeaderContext, handler_error::HandlerError};

/// Runs a `binlog-schema` operation and returns one result per source.
pub async fn handle(
    ctx: LeaderContext,
    request: OperateSchemaRequest,
) -> Result<OperateSchemaResponse, HandlerError> {
    let refused = |msg: String| OperateSchemaResponse { result: false, msg, sources: Vec::new() };
    let op = match SchemaOp::try_from(request.op) {
        Ok(SchemaOp::GetSchema) => DefinitionOp::DefinitionShow,
        Ok(SchemaOp::SetSchema) => DefinitionOp::DefinitionSet,
        Ok(SchemaOp::RemoveSchema) => DefinitionOp::DefinitionRemove,
        Ok(SchemaOp::ListSchema | SchemaOp::ListTable | SchemaOp::ListMigrateTargets) => {
            let rows = request.sources.iter().map(|source| tables::list(&ctx, &request, source));
            let sources = join_all(rows).await;
            return Ok(OperateSchemaResponse { result: true, msg: String::new(), sources });
        }
        _ => {
            let message = format!("op {} not supported on table schemas", request.op);
            return Ok(refused(Error::new(Code::InvalidOperation, message).to_string()));
        }
    };
    if request.sources.is_empty() {
        return Ok(refused("must specify at least one source".into()));
    }
    let rows = request.sources.iter().map(|source| operate_on_source(&ctx, &request, op, source));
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
    let revision = ctx.state(|state| state.subtask(&request.task, source).map(|s| s.revision));
    let Some(task_revision) = revision else {
        let message = format!("task {} has no source {source}", request.task);
        return source_failure(
            Error::new(Code::TaskNotFound, message)
                .with_workaround("Check the task and source names with `dmctl query-status`.")
                .to_string(),
            source,
            "",
        );
    };
    let binding = ctx.binding(source);
    let owner = binding
        .as_ref()
        .and_then(|b| ctx.owner(b))
        .and_then(|observation| Some((observation.channel?, observation.sent_revision)));
    let (Some(binding), Some((channel, sent))) = (binding, owner) else {
        return source_failure(format!("source {source} relevant worker-client not found"), source, "");
    };
    // Use the revision of the last assignment. A higher one would make the worker reject the session's pings.
    let authority = ctx.leader.authority(sent);
    let worker_request = DefinitionRequest {
        authority: Some(authority),
        source_id: source.to_owned(),
        task: request.task.clone(),
        task_revision,
        op: op.into(),
        schema: request.database.clone(),
        table: request.table.clone(),
        create: request.schema.clone(),
        from_source: request.from_source,
        from_target: request.from_target,
    };
    let mut client = WorkerSessionClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let worker = &binding.worker;
    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    let no_response = |cause: String| {
        let message = format!(
            "dm-worker {worker} did not respond to the binlog-schema request for task {}",
            request.task
        );
        source_failure(
            Error::new(Code::WorkerTimeout, message)
                .with_workaround(
                    "Check with `dmctl list-member --worker` that the worker is online, then retry. A \
                     requested change may already have taken effect.",
                )
                .with_cause(cause)
                .to_string(),
            source,
            worker,
        )
    };
    match timeout(rpc_timeout, client.definition(worker_request)).await {
        Ok(Ok(response)) => {
            let response = response.into_inner();
            if response.error.is_none() && op != DefinitionOp::DefinitionShow {
                let word = if op == DefinitionOp::DefinitionSet { "update" } else { "delete" };
                let (task, schema, table) = (&request.task, &request.database, &request.table);
                let origin = match (request.from_source, request.from_target) {
                    (true, _) => " --from-source".to_owned(),
                    (_, true) => " --from-target".to_owned(),
                    _ => crate::audit::sql_suffix(std::slice::from_ref(&request.schema)),
                };
                ctx.record_audit(&format!(
                    "binlog-schema {word} {task} {schema} {table} on {source}{origin}"
                ))
                .await;
            }
            match response.error {
                Some(error) => source_failure(Error::from(error).to_string(), source, worker),
                None => source_result(true, response.text, source, worker),
            }
        }
        Ok(Err(status)) => no_response(status.message().to_owned()),
        Err(_) => no_response(format!("timed out after {} s", rpc_timeout.as_secs())),
    }
}
