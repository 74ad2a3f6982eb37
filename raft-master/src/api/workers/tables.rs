//! Lists the tables of a source and their target tables, by querying the source's worker.
use std::collections::BTreeSet;

use dm_proto::{
    error::{Code, Error},
    pb::{CommonWorkerResponse, OperateSchemaRequest, SchemaOp},
    worker::{TableTarget, TablesRequest, TablesResponse},
};
use serde_json::json;
use tokio::time::timeout;

use super::{
    check::worker_client,
    source_access::SourceAccess,
    source_results::{source_failure, source_result},
};
use crate::{context::LeaderContext, handler_error::RETRY_WHEN_WORKER_ONLINE};

/// Lists schemas, the tables of one schema, or tables with their targets, as JSON in the result's message.
/// Without a task, it covers the whole source.
pub(crate) async fn list(
    ctx: &LeaderContext,
    request: &OperateSchemaRequest,
    source: &str,
) -> CommonWorkerResponse {
    let (worker, response) = match fetch_task_tables(ctx, &request.task, source).await {
        Ok(answered) => answered,
        Err(error) => return source_failure(error.to_string(), source, ""),
    };
    if let Some(error) = response.error {
        return source_failure(Error::from(error).to_string(), source, &worker);
    }

    let list = match request.op() {
        SchemaOp::ListSchema if request.task.is_empty() => json!(response.schemas),
        SchemaOp::ListSchema => json!(response.tables.iter().map(|t| &t.schema).collect::<BTreeSet<_>>()),
        SchemaOp::ListTable => {
            let tables = response.tables.iter().filter(|t| t.schema == request.database);
            json!(tables.map(|t| &t.table).collect::<Vec<_>>())
        }
        _ => json!(response.tables.iter().map(table_target_json).collect::<Vec<_>>()),
    };
    source_result(true, list.to_string(), source, &worker)
}

fn table_target_json(t: &TableTarget) -> serde_json::Value {
    json!({
        "source_schema": t.schema,
        "source_table": t.table,
        "target_schema": t.target_schema,
        "target_table": t.target_table,
    })
}

/// Calls [`fetch_tables`] with the stored file of task `name`, or for all tables if `name` is empty.
pub(crate) async fn fetch_task_tables(
    ctx: &LeaderContext,
    name: &str,
    source: &str,
) -> Result<(String, TablesResponse), Error> {
    if name.is_empty() || !ctx.state(|state| state.sources.contains_key(source)) {
        return fetch_tables(ctx, String::new(), source).await;
    }

    let missing = || {
        Error::new(Code::TaskNotFound, format!("task {name} has no source {source}"))
            .with_workaround("Check the task and source names with `query-status`.")
    };
    let stored = ctx.state(|state| Some(state.subtask(name, source)?.config.clone())).ok_or_else(missing)?;
    fetch_tables(ctx, ctx.open_config(&stored)?, source).await
}

/// Fetches the tables that the task file `task` replicates from `source`, or all tables if `task` is empty.
/// Also returns the name of the worker that listed them.
pub(crate) async fn fetch_tables(
    ctx: &LeaderContext,
    task: String,
    source: &str,
) -> Result<(String, TablesResponse), Error> {
    let source = SourceAccess::stored(ctx, source).await?;
    let listed = list_on_worker(ctx, &source, task).await?;
    Ok((source.worker, listed))
}

/// Lists the tables as [`fetch_tables`] does, for a source that need not be stored.
pub(crate) async fn list_on_worker(
    ctx: &LeaderContext,
    access: &SourceAccess,
    task: String,
) -> Result<TablesResponse, Error> {
    let SourceAccess { id: source, config, worker } = access;
    let request =
        TablesRequest { source_id: source.clone(), source_config: config.clone(), task_config: task };
    let request_error = |cause: String| {
        let message =
            format!("cannot list the tables of source {source}: the request to dm-worker {worker} failed");
        Error::new(Code::WorkerTimeout, message).with_workaround(RETRY_WHEN_WORKER_ONLINE).with_cause(cause)
    };

    let channel = ctx.leader.workers.get(worker).and_then(|observation| observation.channel);
    let mut client = worker_client(channel.ok_or_else(|| request_error("not connected".to_owned()))?);
    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    match timeout(rpc_timeout, client.tables(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(request_error(status.message().to_owned())),
        Err(_) => Err(request_error(format!("timed out after {} s", rpc_timeout.as_secs()))),
    }
}
