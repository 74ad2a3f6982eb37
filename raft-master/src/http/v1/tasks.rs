//! The `/tasks` endpoints.
use std::{collections::BTreeMap, time::Duration};

use axum::http::Method;
use dm_proto::{
    config::parse_duration,
    pb::{self, QueryStatusResponse, Stage, TaskOp, UpdateTaskRequest, master_server::Master},
};

use super::{
    api_error::ApiError,
    bodies::{Body, Created, Done, Found, NoBody, OptionalBody, Removed},
    client::{Client, check_response, task_not_found},
    operations::{OperationInfo, Operations},
    parameters::{Parameters, Query},
    schema::{
        List, OperateTaskResponse, StartTaskRequest, StopTaskRequest, SubTaskStatus, Task, TaskRequest,
    },
    translate::{subtask_statuses, task_file, task_json},
};

const WITH_STATUS: Query = Query::Flag("with_status", "Include `status_list`.");
const SOURCES: Query = Query::List("source_name_list", "Restrict the result to these sources.");
const STAGES: &[&str] =
    &["Stopped", "New", "Running", "Finished", "Paused", "Pausing", "Resuming", "Stopping"];

/// Registers the `/tasks` endpoints.
pub(super) fn register(operations: &mut Operations) {
    let info_for = |id, summary, query, errors| OperationInfo { id, summary, query, errors };
    let task_path = "/tasks/{task-name}";
    let summary = "Checks and stores a task without starting it.";
    operations.add(
        Method::POST,
        "/tasks",
        info_for("createTask", summary, &[], &[404, 409, 501]),
        create_task,
    );

    const LIST_QUERY: &[Query] = &[
        WITH_STATUS,
        Query::Choice("stage", "List only the tasks with a subtask in this stage.", STAGES),
        SOURCES,
    ];
    operations.add(Method::GET, "/tasks", info_for("listTasks", "Lists tasks.", LIST_QUERY, &[]), list_tasks);
    operations.add(
        Method::GET,
        task_path,
        info_for("getTask", "Shows a task.", &[WITH_STATUS], &[404]),
        get_task,
    );

    let summary = "Updates a task that is not running. When started, the task resumes from its checkpoint.";
    operations.add(
        Method::PUT,
        task_path,
        info_for("updateTask", summary, &[], &[404, 409, 501]),
        update_task,
    );

    const DELETE_QUERY: &[Query] = &[
        Query::Flag("force", "Delete the task even if it is running."),
        Query::Flag("keep_meta", "Keep the checkpoint, so that a new task with this name resumes from it."),
    ];
    operations.add(
        Method::DELETE,
        task_path,
        info_for("deleteTask", "Removes a task.", DELETE_QUERY, &[404, 409]),
        delete_task,
    );

    let path = "/tasks/{task-name}/status";
    operations.add(
        Method::GET,
        path,
        info_for("getTaskStatus", "Shows the status of a task.", &[SOURCES], &[404]),
        get_task_status,
    );

    let path = "/tasks/{task-name}/start";
    operations.add(
        Method::POST,
        path,
        info_for("startTask", "Starts or resumes a task.", &[], &[404, 409, 501]),
        start_task,
    );

    let path = "/tasks/{task-name}/stop";
    operations.add(Method::POST, path, info_for("stopTask", "Pauses a task.", &[], &[404, 409]), pause_task);
}

/// Checks and stores a task without starting it.
async fn create_task(
    client: Client,
    _: Parameters,
    Body(TaskRequest { task, .. }): Body<TaskRequest>,
) -> Result<Created<OperateTaskResponse>, ApiError> {
    let request = pb::StartTaskRequest { task: task_file(&task)?, stopped: true, ..Default::default() };
    let response = client.service.start_task(client.request(request)).await?.into_inner();
    check_task_response(response.result, &response.msg, &response.check_result, &response.sources)?;
    let task = client.task(&task.name).await?;
    Ok(Created(OperateTaskResponse {
        task,
        check_result: with_warnings(response.check_result, &response.msg),
    }))
}

/// Appends the warnings about a task's settings to its pre-check report, because the response has no other text.
fn with_warnings(check_result: String, warnings: &str) -> String {
    if warnings.is_empty() { check_result } else { format!("{check_result}\n{warnings}") }
}

/// Converts a failed response to a task start or update to an error. If the response has no message, the
/// error is the pre-check report `check`.
fn check_task_response(
    result: bool,
    msg: &str,
    check: &str,
    rows: &[pb::CommonWorkerResponse],
) -> Result<(), ApiError> {
    let msg = if !result && msg.is_empty() && rows.is_empty() { check } else { msg };
    check_response(result, msg, rows)
}

async fn update_task(
    client: Client,
    parameters: Parameters,
    Body(TaskRequest { task, .. }): Body<TaskRequest>,
) -> Result<Found<OperateTaskResponse>, ApiError> {
    let name = parameters.path_value("task-name");
    // A missing task is reported as 404 before the names are compared.
    client.task(name).await?;
    if task.name != name {
        return Err(ApiError::name_mismatch(name, &task.name));
    }

    let file = client.changed_task_file(name, &task).await?;
    let request = UpdateTaskRequest { task: file, sources: Vec::new() };
    let response = client.service.update_task(client.request(request)).await?.into_inner();
    check_task_response(response.result, &response.msg, &response.check_result, &response.sources)?;
    let task = client.task(name).await?;
    Ok(Found(OperateTaskResponse { task, check_result: with_warnings(response.check_result, &response.msg) }))
}

/// Groups the subtask statuses of a `query-status` response by task name.
fn statuses_by_task(rows: &[QueryStatusResponse]) -> BTreeMap<String, Vec<SubTaskStatus>> {
    let mut found: BTreeMap<String, Vec<SubTaskStatus>> = BTreeMap::new();
    for status in rows.iter().flat_map(subtask_statuses) {
        found.entry(status.name.clone()).or_default().push(status);
    }
    found
}

async fn list_tasks(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<List<Task>>, ApiError> {
    let with_status = parameters.flag("with_status") == Some(true);
    let sources = parameters.list("source_name_list");
    let mut tasks = client.tasks().await?;
    tasks.retain(|_, task| sources.is_empty() || task.sources().any(|id| sources.iter().any(|s| s == id)));

    let stage = parameters.text("stage");
    let mut found = if with_status || stage.is_some() {
        statuses_by_task(&client.status("", Vec::new()).await?)
    } else {
        BTreeMap::new()
    };

    let listed = tasks.iter().filter_map(|(name, config)| {
        let statuses = found.remove(name).unwrap_or_default();
        let has_stage = |s: &SubTaskStatus| stage.is_none_or(|stage| format!("{:?}", s.stage) == stage);
        if stage.is_some() && !statuses.iter().any(has_stage) {
            return None;
        }
        Some(Task { status_list: with_status.then_some(statuses), ..task_json(config) })
    });
    Ok(Found(listed.collect::<Vec<_>>().into()))
}

async fn get_task(client: Client, parameters: Parameters, _: NoBody) -> Result<Found<Task>, ApiError> {
    let name = parameters.path_value("task-name");
    let mut task = client.task(name).await?;
    if parameters.flag("with_status") == Some(true) {
        task.status_list = statuses_by_task(&client.status(name, Vec::new()).await?).remove(name);
    }
    Ok(Found(task))
}

async fn get_task_status(
    client: Client,
    parameters: Parameters,
    _: NoBody,
) -> Result<Found<List<SubTaskStatus>>, ApiError> {
    let name = parameters.path_value("task-name");
    let sources = parameters.list("source_name_list");
    let mut found =
        statuses_by_task(&client.status(name, Vec::new()).await?).remove(name).unwrap_or_default();
    found.retain(|status| sources.is_empty() || sources.contains(&status.source_name));
    Ok(Found(found.into()))
}

/// Removes a task. A running task requires `force`. Unless `keep_meta` is set, the next start of a task with
/// this name deletes the checkpoint.
async fn delete_task(client: Client, parameters: Parameters, _: NoBody) -> Result<Removed, ApiError> {
    let name = parameters.path_value("task-name");
    let rows = client.status(name, Vec::new()).await?;
    let mut subtasks = rows.iter().flat_map(|row| &row.sub_task_status);
    let idle = |stage| matches!(stage, Stage::Stopped | Stage::Paused | Stage::Finished);
    if parameters.flag("force") != Some(true) && !subtasks.all(|s| idle(s.stage())) {
        let message =
            format!("cannot delete task {name} while it is running: stop it first, or pass `force=true`");
        return Err(dm_proto::error::Code::InvalidOperation.error(message).into());
    }

    let forget = parameters.flag("keep_meta") != Some(true);
    client.operate_task(TaskOp::Delete, name, Vec::new(), forget).await?;
    Ok(Removed)
}

async fn start_task(
    client: Client,
    parameters: Parameters,
    body: OptionalBody<StartTaskRequest>,
) -> Result<Done, ApiError> {
    let name = parameters.path_value("task-name");
    if name.is_empty() {
        return Err(task_not_found(name));
    }

    let OptionalBody(options) = body;
    let safe_mode = match options.safe_mode_time_duration.as_deref().unwrap_or_default() {
        "" => Duration::ZERO,
        text => parse_duration(text).ok_or_else(|| {
            ApiError::bad_request("`safe_mode_time_duration` must be a duration, such as `10s`")
        })?,
    };

    let request = pb::StartTaskRequest {
        stored: name.to_owned(),
        sources: options.source_name_list.unwrap_or_default(),
        remove_meta: options.remove_meta.unwrap_or(false),
        start_time: options.start_time.unwrap_or_default(),
        safe_mode_seconds: if safe_mode.is_zero() { 0 } else { safe_mode.as_secs().max(1) },
        ..Default::default()
    };
    let response = client.service.start_task(client.request(request)).await?.into_inner();
    // As in DM, the request succeeds once the task has started. Later errors appear in the task's status.
    let rows = if response.result { &[][..] } else { &response.sources };
    check_task_response(response.result, &response.msg, &response.check_result, rows).map(|()| Done)
}

async fn pause_task(
    client: Client,
    parameters: Parameters,
    OptionalBody(body): OptionalBody<StopTaskRequest>,
) -> Result<Done, ApiError> {
    let sources = body.source_name_list.unwrap_or_default();
    client
        .operate_task(TaskOp::Pause, parameters.path_value("task-name"), sources, false)
        .await
        .map(|()| Done)
}
