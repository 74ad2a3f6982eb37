//! `binlog-schema list, update, delete` (alias `operate-schema`). The worker that owns the source executes
//! them.
use dm_proto::{
    error::{Code, Error},
    pb::{CommonWorkerResponse, OperateSchemaRequest, OperateSchemaResponse, SchemaOp},
    worker::{
        DefinitionOp, DefinitionRequest, DefinitionResponse, worker_session_client::WorkerSessionClient,
    },
};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    api::{
        forward::MAX_MESSAGE_BYTES,
        workers::{
            owner::{Owner, wait_for_owner},
            source_results::{source_failure, source_result},
            tables,
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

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
        let (task, schema, table) = (&request.task, &request.database, &request.table);
        let origin = match (request.from_source, request.from_target) {
            (true, _) => " --from-source".to_owned(),
            (_, true) => " --from-target".to_owned(),
            _ => crate::audit::sql_suffix(std::slice::from_ref(&request.schema)),
        };
        ctx.record_audit(&format!("binlog-schema {word} {task} {schema} {table} on {source}{origin}")).await;
    }
    source_result(true, response.text, source, &worker)
}

/// Sends the request of `command` to the worker that runs the subtask. Returns the worker's name and its response.
pub async fn call_worker(
    ctx: &LeaderContext,
    command: &str,
    request: DefinitionRequest,
) -> Result<(String, DefinitionResponse), CommonWorkerResponse> {
    let (task, source) = (&request.task.clone(), &request.source_id.clone());
    let Some(task_revision) = ctx.state(|state| state.subtask(task, source).map(|s| s.revision)) else {
        let error = Error::new(Code::TaskNotFound, format!("task {task} has no source {source}"))
            .with_workaround("Check the task and source names with `dmctl query-status`.");
        return Err(source_failure(error.to_string(), source, ""));
    };
    let Some(Owner { binding, channel, sent_revision, .. }) = wait_for_owner(ctx, source).await else {
        return Err(source_failure(format!("source {source} relevant worker-client not found"), source, ""));
    };
    // Use the revision of the last assignment. A higher one would make the worker reject the session's pings.
    let request =
        DefinitionRequest { authority: Some(ctx.leader.authority(sent_revision)), task_revision, ..request };
    let mut client = WorkerSessionClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let worker = &binding.worker;
    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    let no_response = |cause: String| {
        let message = format!("dm-worker {worker} did not respond to the {command} request for task {task}");
        Error::new(Code::WorkerTimeout, message)
            .with_workaround(
                "Check with `dmctl list-member --worker` that the worker is online, then retry. A \
                 requested change may already have taken effect.",
            )
            .with_cause(cause)
    };
    let error = match timeout(rpc_timeout, client.definition(request)).await {
        Ok(Ok(response)) => match response.into_inner() {
            DefinitionResponse { error: Some(error), .. } => Error::from(error),
            response => return Ok((worker.clone(), response)),
        },
        Ok(Err(status)) => no_response(status.message().to_owned()),
        Err(_) => no_response(format!("timed out after {} s", rpc_timeout.as_secs())),
    };
    Err(source_failure(error.to_string(), source, worker))
}
