//! The `/sources` endpoints.
use axum::http::Method;
use dm_proto::config::Role;
use dm_proto::pb::{
    OperateRelayRequest, PurgeWorkerRelayRequest, RelayOpV2, SchemaOp, SourceOp, Stage, TaskOp,
    TransferSourceRequest, UnitType, master_server::Master,
};

use super::{
    api_error::ApiError,
    bodies::{Body, Created, Done, Found, NoBody, OptionalBody, Removed},
    client::{Client, check_response, source_not_found},
    operations::{OperationInfo, Operations},
    parameters::{Parameters, Query},
    schema::{
        CreateSourceRequest, DisableRelayRequest, EnableRelayRequest, List, PurgeRelayRequest, RelayConfig,
        Source, SourceStatus, UpdateSourceRequest, WorkerNameRequest,
    },
    tables,
    translate::{source_file, source_json, source_status},
};

const WITH_STATUS: Query = Query::Flag("with_status", "Include `status_list`.");

/// Registers the `/sources` endpoints.
pub(super) fn register(operations: &mut Operations) {
    let info_for = |id, summary, query, errors| OperationInfo { id, summary, query, errors };
    let source_path = "/sources/{source-name}";
    operations.add(
        Method::POST,
        "/sources",
        info_for("createSource", "Creates a source.", &[], &[404, 409, 501]),
        create_source,
    );

    const LIST_QUERY: &[Query] = &[
        WITH_STATUS,
        Query::Flag("enable_relay", "List only the sources with this value of `enable_relay`."),
    ];
    operations.add(
        Method::GET,
        "/sources",
        info_for("listSources", "Lists sources.", LIST_QUERY, &[]),
        list_sources,
    );

    operations.add(
        Method::GET,
        source_path,
        info_for("getSource", "Shows a source.", &[WITH_STATUS], &[404]),
        get_source,
    );

    let summary = "Updates a source. Its tasks use the new configuration immediately.";
    operations.add(
        Method::PUT,
        source_path,
        info_for("updateSource", summary, &[], &[404, 409, 501]),
        update_source,
    );

    const DELETE_QUERY: &[Query] = &[Query::Flag("force", "Remove the source from its tasks first.")];
    operations.add(
        Method::DELETE,
        source_path,
        info_for("deleteSource", "Removes a source.", DELETE_QUERY, &[404, 409]),
        delete_source,
    );

    let path = "/sources/{source-name}/status";
    operations.add(
        Method::GET,
        path,
        info_for("getSourceStatus", "Shows the status of a source.", &[], &[404]),
        get_source_status,
    );

    let path = "/sources/{source-name}/enable";
    let summary = "Resumes all tasks on a source.";
    operations.add(
        Method::POST,
        path,
        info_for("enableSource", summary, &[], &[404, 409, 501]),
        enable_source,
    );

    let path = "/sources/{source-name}/disable";
    let summary = "Pauses all tasks on a source.";
    operations.add(
        Method::POST,
        path,
        info_for("disableSource", summary, &[], &[404, 409, 501]),
        disable_source,
    );

    let path = "/sources/{source-name}/transfer";
    let summary = "Transfers a source to another worker.";
    operations.add(
        Method::POST,
        path,
        info_for("transferSource", summary, &[], &[404, 409]),
        transfer_source,
    );

    let path = "/sources/{source-name}/relay/enable";
    let summary = "Enables the relay log on the worker that serves the source.";
    operations.add(Method::POST, path, info_for("enableRelay", summary, &[], &[404, 409]), enable_relay);
    let path = "/sources/{source-name}/relay/disable";
    let summary = "Disables the relay log of a source.";
    operations.add(Method::POST, path, info_for("disableRelay", summary, &[], &[404, 409]), disable_relay);
    let path = "/sources/{source-name}/relay/purge";
    let summary = "Removes files of the relay log that no task needs.";
    operations.add(Method::POST, path, info_for("purgeRelay", summary, &[], &[404, 409]), purge_relay);

    let path = "/sources/{source-name}/schemas";
    operations.add(
        Method::GET,
        path,
        info_for("listSourceSchemas", "Lists schemas of a source.", &[], &[404, 409]),
        list_source_schemas,
    );
    let path = "/sources/{source-name}/schemas/{schema-name}";
    operations.add(
        Method::GET,
        path,
        info_for("listSourceTables", "Lists tables of a schema.", &[], &[404, 409]),
        list_source_tables,
    );
}

async fn create_source(
    client: Client,
    _: Parameters,
    body: Body<CreateSourceRequest>,
) -> Result<Created<Source>, ApiError> {
    let Body(CreateSourceRequest { source, worker_name }) = body;
    let file = source_file(&source, None)?;
    client.operate_source(SourceOp::StartSource, vec![file], Vec::new(), worker_name).await?;
    Ok(Created(client.source(&source.source_name).await?))
}

/// Fills in the task names of each source and, if `with_status` is set, its status.
async fn add_tasks_and_status(
    client: &Client,
    mut sources: Vec<Source>,
    with_status: bool,
) -> Result<Vec<Source>, ApiError> {
    let tasks = client.tasks().await?;
    let rows = if with_status && !sources.is_empty() {
        client.status("", sources.iter().map(|s| s.source_name.clone()).collect()).await?
    } else {
        Vec::new()
    };

    for source in &mut sources {
        let name = &source.source_name;
        let source_tasks = tasks.iter().filter(|(_, task)| task.sources().any(|id| id == name));
        source.task_name_list = Some(source_tasks.map(|(task, _)| task.clone()).collect());
        let status = || rows.iter().map(source_status).filter(|s| s.source_name == *name).collect();
        source.status_list = with_status.then(status);
    }
    Ok(sources)
}

async fn list_sources(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<List<Source>>, ApiError> {
    let files = client.source_files().await?;
    let sources: Result<Vec<Source>, _> = files.values().map(|file| source_json(file)).collect();
    let mut sources = sources?;
    let has_relay = |s: &Source| s.relay_config.as_ref().and_then(|r| r.enable_relay) == Some(true);
    sources.retain(|source| parameters.flag("enable_relay").is_none_or(|wanted| wanted == has_relay(source)));
    let with_status = parameters.flag("with_status") == Some(true);
    Ok(Found(add_tasks_and_status(&client, sources, with_status).await?.into()))
}

async fn get_source(client: Client, parameters: Parameters, _: NoBody) -> Result<Found<Source>, ApiError> {
    let name = parameters.path_value("source-name");
    let source = client.source(name).await?;
    let mut found =
        add_tasks_and_status(&client, vec![source], parameters.flag("with_status") == Some(true)).await?;
    found.pop().map(Found).ok_or_else(|| source_not_found(name))
}

async fn update_source(
    client: Client,
    parameters: Parameters,
    Body(UpdateSourceRequest { source, .. }): Body<UpdateSourceRequest>,
) -> Result<Found<Source>, ApiError> {
    let name = parameters.path_value("source-name");
    let stored = client.source_file(name).await?;
    if source.source_name != name {
        return Err(ApiError::name_mismatch(name, &source.source_name));
    }

    let file = source_file(&source, Some(&stored))?;
    client.operate_source(SourceOp::UpdateSource, vec![file], Vec::new(), None).await?;
    if source.enable != source_json(&stored)?.enable {
        set_source_enabled(&client, name, source.enable).await?;
    }
    Ok(Found(client.source(name).await?))
}

/// Returns the names of the tasks on `source`. `started_only` excludes the tasks that were never started, and those
/// that a cutover has ended.
async fn tasks_on(client: &Client, source: &str, started_only: bool) -> Result<Vec<String>, ApiError> {
    let rows = client.status("", vec![source.to_owned()]).await?;
    let tasks = rows.into_iter().flat_map(|row| row.sub_task_status);
    // Only a cutover finishes the sync unit, and a task that a cutover has ended cannot be resumed.
    let cannot_resume =
        |stage, unit| matches!((stage, unit), (Stage::Stopped, _) | (Stage::Finished, UnitType::Sync));
    let selected = tasks.filter(|status| !started_only || !cannot_resume(status.stage(), status.unit()));
    Ok(selected.map(|status| status.name).collect())
}

/// Removes a source. Fails if it has tasks, unless `force` is set, which first removes its subtasks but keeps
/// their checkpoints.
async fn delete_source(client: Client, parameters: Parameters, _: NoBody) -> Result<Removed, ApiError> {
    let name = parameters.path_value("source-name").to_owned();
    client.require_role(Role::Admin, "operate-source stop")?;
    if parameters.flag("force") == Some(true) {
        for task in tasks_on(&client, &name, false).await? {
            client.operate_task(TaskOp::Delete, &task, vec![name.clone()], false).await?;
        }
    }
    client.operate_source(SourceOp::StopSource, Vec::new(), vec![name], None).await?;
    Ok(Removed)
}

async fn get_source_status(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<List<SourceStatus>>, ApiError> {
    let rows = client.status("", vec![parameters.path_value("source-name").to_owned()]).await?;
    Ok(Found(rows.iter().map(source_status).collect::<Vec<_>>().into()))
}

/// Stores `enable` in the source's configuration, then resumes or pauses its tasks accordingly.
async fn set_source_enabled(client: &Client, name: &str, enable: bool) -> Result<Done, ApiError> {
    let stored = client.source_file(name).await?;
    let mut source = source_json(&stored)?;
    if source.enable != enable {
        source.enable = enable;
        // Omitted fields keep their stored values.
        source.password = None;
        source.purge = None;
        source.relay_config = None;
        let file = source_file(&source, Some(&stored))?;
        client.operate_source(SourceOp::UpdateSource, vec![file], Vec::new(), None).await?;
    }

    let op = if enable { TaskOp::Resume } else { TaskOp::Pause };
    for task in tasks_on(client, name, true).await? {
        client.operate_task(op, &task, vec![name.to_owned()], false).await?;
    }
    Ok(Done)
}

async fn enable_source(client: Client, parameters: Parameters, _: NoBody) -> Result<Done, ApiError> {
    set_source_enabled(&client, parameters.path_value("source-name"), true).await
}

async fn disable_source(client: Client, parameters: Parameters, _: NoBody) -> Result<Done, ApiError> {
    set_source_enabled(&client, parameters.path_value("source-name"), false).await
}

async fn transfer_source(
    client: Client,
    parameters: Parameters,
    Body(body): Body<WorkerNameRequest>,
) -> Result<Done, ApiError> {
    let request = TransferSourceRequest {
        source: parameters.path_value("source-name").to_owned(),
        worker: body.worker_name,
    };
    let response = client.service.transfer_source(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &[]).map(|()| Done)
}

/// Starts or stops the relay log of the source in the request path.
async fn operate_relay(
    client: &Client,
    parameters: &Parameters,
    op: RelayOpV2,
    workers: Option<Vec<String>>,
) -> Result<Done, ApiError> {
    let source = parameters.path_value("source-name").to_owned();
    // This fails with 404 if the source does not exist.
    client.source_file(&source).await?;
    let request = OperateRelayRequest { op: op.into(), source, worker: workers.unwrap_or_default() };
    let response = client.service.operate_relay(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &response.sources).map(|()| Done)
}

/// Starts the relay log. A start position or directory in the request is first stored in the source's
/// configuration.
async fn enable_relay(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<EnableRelayRequest>,
) -> Result<Done, ApiError> {
    let EnableRelayRequest { relay_binlog_name, relay_binlog_gtid, relay_dir, worker_name_list, .. } = body;
    if relay_binlog_name.is_some() || relay_binlog_gtid.is_some() || relay_dir.is_some() {
        let stored = client.source_file(parameters.path_value("source-name")).await?;
        let mut source = source_json(&stored)?;
        // Omitted fields keep their stored values.
        source.password = None;
        source.purge = None;
        source.relay_config =
            Some(RelayConfig { enable_relay: Some(true), relay_binlog_name, relay_binlog_gtid, relay_dir });
        let file = source_file(&source, Some(&stored))?;
        client.operate_source(SourceOp::UpdateSource, vec![file], Vec::new(), None).await?;
    }
    operate_relay(&client, &parameters, RelayOpV2::StartRelayV2, worker_name_list).await
}

async fn disable_relay(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<DisableRelayRequest>,
) -> Result<Done, ApiError> {
    operate_relay(&client, &parameters, RelayOpV2::StopRelayV2, body.worker_name_list).await
}

async fn purge_relay(
    client: Client,
    parameters: Parameters,
    Body(body): Body<PurgeRelayRequest>,
) -> Result<Done, ApiError> {
    let source = parameters.path_value("source-name").to_owned();
    // This fails with 404 if the source does not exist.
    client.source_file(&source).await?;
    let request = PurgeWorkerRelayRequest {
        sources: vec![source],
        filename: body.relay_binlog_name,
        sub_dir: body.relay_dir.unwrap_or_default(),
        ..Default::default()
    };
    let response = client.service.purge_worker_relay(client.request(request)).await?.into_inner();
    check_response(response.result, &response.msg, &response.sources).map(|()| Done)
}

async fn list_source_schemas(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<Vec<String>>, ApiError> {
    tables::list_names(&client, &parameters, SchemaOp::ListSchema).await
}

async fn list_source_tables(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<Vec<String>>, ApiError> {
    tables::list_names(&client, &parameters, SchemaOp::ListTable).await
}
