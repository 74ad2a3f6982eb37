//! The tables of a source, and where a task writes them. The source's worker is asked for them.
use std::collections::BTreeSet;

use dm_proto::{
    error::{Code, Error},
    pb::{CommonWorkerResponse, OperateSchemaRequest, SchemaOp},
    worker::{TableTarget, TablesRequest, TablesResponse, worker_session_client::WorkerSessionClient},
};
use serde_json::json;
use tokio::time::timeout;

use super::{
    forward::MAX_MESSAGE_BYTES,
    rows::{bad, row},
};
use crate::context::LeaderContext;

/// A JSON list in the row's text: schemas, tables of the schema `database`, or tables with their targets. Without a task it is about
/// all that the source has.
pub async fn list(ctx: &LeaderContext, request: &OperateSchemaRequest, source: &str) -> CommonWorkerResponse {
    let (worker, answer) = match of_stored_task(ctx, &request.task, source).await {
        Ok(answered) => answered,
        Err(error) => return bad(error.to_string(), source, ""),
    };
    if let Some(error) = answer.error {
        return bad(Error::from(error).to_string(), source, &worker);
    }
    let list = match request.op() {
        SchemaOp::ListSchema if request.task.is_empty() => json!(answer.schemas),
        SchemaOp::ListSchema => json!(answer.tables.iter().map(|t| &t.schema).collect::<BTreeSet<_>>()),
        SchemaOp::ListTable => {
            let tables = answer.tables.iter().filter(|t| t.schema == request.database);
            json!(tables.map(|t| &t.table).collect::<Vec<_>>())
        }
        _ => json!(answer.tables.iter().map(target).collect::<Vec<_>>()),
    };
    row(true, list.to_string(), source, &worker)
}

fn target(t: &TableTarget) -> serde_json::Value {
    json!({
        "source_schema": t.schema,
        "source_table": t.table,
        "target_schema": t.target_schema,
        "target_table": t.target_table,
    })
}

async fn of_stored_task(
    ctx: &LeaderContext,
    name: &str,
    source: &str,
) -> Result<(String, TablesResponse), Error> {
    if name.is_empty() || !ctx.state(|state| state.sources.contains_key(source)) {
        return ask(ctx, String::new(), source).await;
    }
    let missing = || Error::new(Code::TaskNotFound, format!("task {name} has no source {source}"));
    let stored = ctx.state(|state| Some(state.subtask(name, source)?.config.clone())).ok_or_else(missing)?;
    ask(ctx, ctx.open_config(&stored)?, source).await
}

/// The source's worker, and its answer about the tables of this task file; about all tables for an empty one.
pub async fn ask(ctx: &LeaderContext, task: String, source: &str) -> Result<(String, TablesResponse), Error> {
    let stored = ctx.state(|state| state.sources.get(source).map(|s| s.config.clone()));
    let stored = stored.ok_or_else(|| {
        Error::new(Code::SourceNotFound, format!("source config with ID {source} not exists"))
    })?;
    let binding = ctx.binding(source);
    let channel = binding.as_ref().and_then(|b| ctx.owner(b)?.channel);
    let (Some(binding), Some(channel)) = (binding, channel) else {
        let message = format!("source {source} has no worker, and only workers can read its tables");
        return Err(Error::new(Code::SourcesUnbound, message));
    };
    let question = TablesRequest {
        source_id: source.to_owned(),
        source_config: ctx.open_config(&stored)?,
        task_config: task,
    };
    let mut client = WorkerSessionClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let worker = binding.worker;
    let silent = |cause: String| {
        let message = format!("dm-worker {worker} does not answer with the tables of source {source}");
        Error::new(Code::WorkerTimeout, message).with_cause(cause)
    };
    let deadline = ctx.node.settings.timing.rpc;
    match timeout(deadline, client.tables(question)).await {
        Ok(Ok(answer)) => Ok((worker, answer.into_inner())),
        Ok(Err(status)) => Err(silent(status.message().to_owned())),
        Err(_) => Err(silent(format!("no answer within {} s", deadline.as_secs()))),
    }
}
