//! `/sources`.
use axum::http::Method;
use dm_proto::config::Role;
use dm_proto::pb::{
    OperateRelayRequest, PurgeWorkerRelayRequest, RelayOpV2, SchemaOp, SourceOp, Stage, TaskOp,
    TransferSourceRequest, master_server::Master,
};

use super::{
    api_error::ApiError,
    bodies::{Body, Created, Done, Found, Nothing, OptionalBody, Removed},
    client::{Client, done, no_source},
    operations::{Description, Operations},
    parameters::{Parameters, Query},
    schema::{
        CreateSourceRequest, DisableRelayRequest, EnableRelayRequest, List, PurgeRelayRequest, RelayConfig,
        Source, SourceStatus, UpdateSourceRequest, WorkerNameRequest,
    },
    tables,
    translate::{source_file, source_json, source_status},
};

const WITH_STATUS: Query = Query::Flag("with_status", "With `status_list`.");

/// Adds the operations.
pub fn add(operations: &mut Operations) {
    let about = |id, says, query, errors| Description { id, says, query, errors };
    let one = "/sources/{source-name}";
    operations.add(
        Method::POST,
        "/sources",
        about("createSource", "Creates a source.", &[], &[404, 409, 501]),
        create,
    );
    const OF_LIST: &[Query] =
        &[WITH_STATUS, Query::Flag("enable_relay", "Only those with this `enable_relay`.")];
    operations.add(Method::GET, "/sources", about("listSources", "Lists sources.", OF_LIST, &[]), list);
    operations.add(Method::GET, one, about("getSource", "Shows a source.", &[WITH_STATUS], &[404]), get);
    let says = "Changes a source; its tasks go on with it at once.";
    operations.add(Method::PUT, one, about("updateSource", says, &[], &[404, 409, 501]), update);
    const OF_REMOVE: &[Query] = &[Query::Flag("force", "Its tasks are stopped on it first.")];
    operations.add(
        Method::DELETE,
        one,
        about("deleteSource", "Removes a source.", OF_REMOVE, &[404, 409]),
        remove,
    );
    let at = "/sources/{source-name}/status";
    operations.add(
        Method::GET,
        at,
        about("getSourceStatus", "Shows how a source does.", &[], &[404]),
        status,
    );
    let at = "/sources/{source-name}/enable";
    let says = "Resumes all tasks on a source.";
    operations.add(Method::POST, at, about("enableSource", says, &[], &[404, 409, 501]), enable);
    let at = "/sources/{source-name}/disable";
    let says = "Pauses all tasks on a source.";
    operations.add(Method::POST, at, about("disableSource", says, &[], &[404, 409, 501]), disable);
    let at = "/sources/{source-name}/transfer";
    let says = "Hands a source over to another worker.";
    operations.add(Method::POST, at, about("transferSource", says, &[], &[404, 409]), transfer);
    let at = "/sources/{source-name}/relay/enable";
    let says = "Keeps a relay log of the source, on the worker that has it.";
    operations.add(Method::POST, at, about("enableRelay", says, &[], &[404, 409]), enable_relay);
    let at = "/sources/{source-name}/relay/disable";
    let says = "Keeps no relay log of the source any more.";
    operations.add(Method::POST, at, about("disableRelay", says, &[], &[404, 409]), disable_relay);
    let at = "/sources/{source-name}/relay/purge";
    let says = "Removes files of the relay log that no task needs.";
    operations.add(Method::POST, at, about("purgeRelay", says, &[], &[404, 409]), purge_relay);
    let at = "/sources/{source-name}/schemas";
    operations.add(
        Method::GET,
        at,
        about("listSourceSchemas", "Lists schemas of a source.", &[], &[404, 409]),
        schemas,
    );
    let at = "/sources/{source-name}/schemas/{schema-name}";
    operations.add(
        Method::GET,
        at,
        about("listSourceTables", "Lists tables of a schema.", &[], &[404, 409]),
        tables_of,
    );
}

async fn create(
    client: Client,
    _: Parameters,
    body: Body<CreateSourceRequest>,
) -> Result<Created<Source>, ApiError> {
    let Body(CreateSourceRequest { source, worker_name }) = body;
    let file = source_file(&source, None)?;
    client.operate_source(SourceOp::StartSource, vec![file], Vec::new(), worker_name).await?;
    Ok(Created(client.source(&source.source_name).await?))
}

/// With what is known of them beside their files.
async fn complete(
    client: &Client,
    mut sources: Vec<Source>,
    with_status: bool,
) -> Result<Vec<Source>, ApiError> {
    let tasks = client.tasks().await?;
    let rows = match with_status && !sources.is_empty() {
        true => client.status("", sources.iter().map(|s| s.source_name.clone()).collect()).await?,
        false => Vec::new(),
    };
    for source in &mut sources {
        let name = &source.source_name;
        let on_it = tasks.iter().filter(|(_, task)| task.sources().any(|id| id == name));
        source.task_name_list = Some(on_it.map(|(task, _)| task.clone()).collect());
        let status = || rows.iter().map(source_status).filter(|s| s.source_name == *name).collect();
        source.status_list = with_status.then(status);
    }
    Ok(sources)
}

async fn list(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<List<Source>>, ApiError> {
    let files = client.source_files().await?;
    let sources: Result<Vec<Source>, _> = files.values().map(|file| source_json(file)).collect();
    let mut sources = sources?;
    let kept = |s: &Source| s.relay_config.as_ref().and_then(|r| r.enable_relay) == Some(true);
    sources.retain(|source| parameters.flag("enable_relay").is_none_or(|wanted| wanted == kept(source)));
    let with_status = parameters.flag("with_status") == Some(true);
    Ok(Found(complete(&client, sources, with_status).await?.into()))
}

async fn get(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<Source>, ApiError> {
    let name = parameters.name("source-name");
    let source = client.source(name).await?;
    let mut found = complete(&client, vec![source], parameters.flag("with_status") == Some(true)).await?;
    found.pop().map(Found).ok_or_else(|| no_source(name))
}

async fn update(
    client: Client,
    parameters: Parameters,
    body: Body<UpdateSourceRequest>,
) -> Result<Found<Source>, ApiError> {
    let (name, source) = (parameters.name("source-name"), body.0.source);
    let stored = client.source_file(name).await?;
    if source.source_name != name {
        return Err(ApiError::other_name(name, &source.source_name));
    }
    let file = source_file(&source, Some(&stored))?;
    client.operate_source(SourceOp::UpdateSource, vec![file], Vec::new(), None).await?;
    Ok(Found(client.source(name).await?))
}

/// Tasks that have a subtask on the source; only those that have been started, or all.
async fn tasks_on(client: &Client, source: &str, started: bool) -> Result<Vec<String>, ApiError> {
    let rows = client.status("", vec![source.to_owned()]).await?;
    let tasks = rows.into_iter().flat_map(|row| row.sub_task_status);
    let meant = tasks.filter(|status| !started || status.stage() != Stage::Stopped);
    Ok(meant.map(|status| status.name).collect())
}

async fn remove(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    let name = parameters.name("source-name").to_owned();
    client.must_be(Role::Admin, "operate-source stop")?;
    if parameters.flag("force") == Some(true) {
        for task in tasks_on(&client, &name, false).await? {
            client.operate_task(TaskOp::Delete, &task, vec![name.clone()], false).await?;
        }
    }
    client.operate_source(SourceOp::StopSource, Vec::new(), vec![name], None).await?;
    Ok(Removed)
}

async fn status(
    client: Client,
    parameters: Parameters,
    _: Nothing,
) -> Result<Found<List<SourceStatus>>, ApiError> {
    let rows = client.status("", vec![parameters.name("source-name").to_owned()]).await?;
    Ok(Found(rows.iter().map(source_status).collect::<Vec<_>>().into()))
}

/// Notes the desired state with the source, and has its tasks follow it.
async fn switch(client: &Client, name: &str, enable: bool) -> Result<Done, ApiError> {
    let stored = client.source_file(name).await?;
    let mut source = source_json(&stored)?;
    if source.enable != enable {
        source.enable = enable;
        // As they are stored.
        (source.password, source.purge, source.relay_config) = (None, None, None);
        let file = source_file(&source, Some(&stored))?;
        client.operate_source(SourceOp::UpdateSource, vec![file], Vec::new(), None).await?;
    }
    let op = if enable { TaskOp::Resume } else { TaskOp::Pause };
    for task in tasks_on(client, name, true).await? {
        client.operate_task(op, &task, vec![name.to_owned()], false).await?;
    }
    Ok(Done)
}

async fn enable(client: Client, parameters: Parameters, _: Nothing) -> Result<Done, ApiError> {
    switch(&client, parameters.name("source-name"), true).await
}

async fn disable(client: Client, parameters: Parameters, _: Nothing) -> Result<Done, ApiError> {
    switch(&client, parameters.name("source-name"), false).await
}

async fn transfer(
    client: Client,
    parameters: Parameters,
    body: Body<WorkerNameRequest>,
) -> Result<Done, ApiError> {
    let request = TransferSourceRequest {
        source: parameters.name("source-name").to_owned(),
        worker: body.0.worker_name,
    };
    let answer = client.service.transfer_source(client.request(request)).await?.into_inner();
    done(answer.result, &answer.msg, &[]).map(|()| Done)
}

async fn relay(
    client: &Client,
    parameters: &Parameters,
    op: RelayOpV2,
    workers: Option<Vec<String>>,
) -> Result<Done, ApiError> {
    let source = parameters.name("source-name").to_owned();
    client.source_file(&source).await?;
    let request = OperateRelayRequest { op: op.into(), source, worker: workers.unwrap_or_default() };
    let answer = client.service.operate_relay(client.request(request)).await?.into_inner();
    done(answer.result, &answer.msg, &answer.sources).map(|()| Done)
}

async fn enable_relay(
    client: Client,
    parameters: Parameters,
    body: OptionalBody<EnableRelayRequest>,
) -> Result<Done, ApiError> {
    let (file, gtid, dir) = (&body.0.relay_binlog_name, &body.0.relay_binlog_gtid, &body.0.relay_dir);
    if file.is_some() || gtid.is_some() || dir.is_some() {
        let stored = client.source_file(parameters.name("source-name")).await?;
        let mut source = source_json(&stored)?;
        // As they are stored.
        (source.password, source.purge) = (None, None);
        source.relay_config = Some(RelayConfig {
            enable_relay: Some(true),
            relay_binlog_name: file.clone(),
            relay_binlog_gtid: gtid.clone(),
            relay_dir: dir.clone(),
        });
        let file = source_file(&source, Some(&stored))?;
        client.operate_source(SourceOp::UpdateSource, vec![file], Vec::new(), None).await?;
    }
    relay(&client, &parameters, RelayOpV2::StartRelayV2, body.0.worker_name_list).await
}

async fn disable_relay(
    client: Client,
    parameters: Parameters,
    body: OptionalBody<DisableRelayRequest>,
) -> Result<Done, ApiError> {
    relay(&client, &parameters, RelayOpV2::StopRelayV2, body.0.worker_name_list).await
}

async fn purge_relay(
    client: Client,
    parameters: Parameters,
    body: Body<PurgeRelayRequest>,
) -> Result<Done, ApiError> {
    let source = parameters.name("source-name").to_owned();
    client.source_file(&source).await?;
    let request = PurgeWorkerRelayRequest {
        sources: vec![source],
        filename: body.0.relay_binlog_name,
        sub_dir: body.0.relay_dir.unwrap_or_default(),
        ..Default::default()
    };
    let answer = client.service.purge_worker_relay(client.request(request)).await?.into_inner();
    done(answer.result, &answer.msg, &answer.sources).map(|()| Done)
}

async fn schemas(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<Vec<String>>, ApiError> {
    tables::names(&client, &parameters, SchemaOp::ListSchema).await
}

async fn tables_of(
    client: Client,
    parameters: Parameters,
    _: Nothing,
) -> Result<Found<Vec<String>>, ApiError> {
    tables::names(&client, &parameters, SchemaOp::ListTable).await
}
