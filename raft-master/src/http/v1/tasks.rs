//! `/tasks`.
use std::collections::BTreeMap;

use axum::http::Method;
use dm_proto::pb::{self, QueryStatusResponse, Stage, TaskOp, UpdateTaskRequest, master_server::Master};

use super::{
    api_error::ApiError,
    bodies::{Body, Created, Done, Found, Nothing, OptionalBody, Removed},
    client::{Client, done, no_task},
    operations::{Description, Operations},
    parameters::{Parameters, Query},
    schema::{
        List, OperateTaskResponse, StartTaskRequest, StopTaskRequest, SubTaskStatus, Task, TaskRequest,
    },
    translate::{subtasks, task_file, task_json},
};

const WITH_STATUS: Query = Query::Flag("with_status", "With `status_list`.");
const SOURCES: Query = Query::List("source_name_list", "Only of these sources.");
const STAGES: &[&str] =
    &["Stopped", "New", "Running", "Finished", "Paused", "Pausing", "Resuming", "Stopping"];

/// Adds the operations.
pub fn add(operations: &mut Operations) {
    let about = |id, says, query, errors| Description { id, says, query, errors };
    let one = "/tasks/{task-name}";
    let says = "Checks a task and keeps it; it does not start.";
    operations.add(Method::POST, "/tasks", about("createTask", says, &[], &[404, 409, 501]), create);
    const OF_LIST: &[Query] =
        &[WITH_STATUS, Query::Choice("stage", "Only those with a subtask in this stage.", STAGES), SOURCES];
    operations.add(Method::GET, "/tasks", about("listTasks", "Lists tasks.", OF_LIST, &[]), list);
    operations.add(Method::GET, one, about("getTask", "Shows a task.", &[WITH_STATUS], &[404]), get);
    let says = "Changes a task that does not run; it goes on where it stood when it is started.";
    operations.add(Method::PUT, one, about("updateTask", says, &[], &[404, 409, 501]), update);
    const OF_REMOVE: &[Query] = &[
        Query::Flag("force", "Also while it runs."),
        Query::Flag("keep_meta", "A task of this name goes on where this one stood; else it begins anew."),
    ];
    operations.add(
        Method::DELETE,
        one,
        about("deleteTask", "Removes a task.", OF_REMOVE, &[404, 409]),
        remove,
    );
    let at = "/tasks/{task-name}/status";
    operations.add(
        Method::GET,
        at,
        about("getTaskStatus", "Shows how a task does.", &[SOURCES], &[404]),
        status,
    );
    let at = "/tasks/{task-name}/start";
    operations.add(
        Method::POST,
        at,
        about("startTask", "Starts or resumes a task.", &[], &[404, 409, 501]),
        start,
    );
    let at = "/tasks/{task-name}/stop";
    operations.add(Method::POST, at, about("stopTask", "Pauses a task.", &[], &[404, 409]), stop);
}

async fn create(
    client: Client,
    _: Parameters,
    body: Body<TaskRequest>,
) -> Result<Created<OperateTaskResponse>, ApiError> {
    let task = body.0.task;
    let request = pb::StartTaskRequest { task: task_file(&task)?, stopped: true, ..Default::default() };
    let answer = client.service.start_task(client.request(request)).await?.into_inner();
    checked(answer.result, &answer.msg, &answer.check_result, &answer.sources)?;
    let task = client.task(&task.name).await?;
    Ok(Created(OperateTaskResponse { task, check_result: answer.check_result }))
}

/// A failed pre-check has no message of its own.
fn checked(result: bool, msg: &str, check: &str, rows: &[pb::CommonWorkerResponse]) -> Result<(), ApiError> {
    let msg = if !result && msg.is_empty() && rows.is_empty() { check } else { msg };
    done(result, msg, rows)
}

async fn update(
    client: Client,
    parameters: Parameters,
    body: Body<TaskRequest>,
) -> Result<Found<OperateTaskResponse>, ApiError> {
    let (name, task) = (parameters.name("task-name"), body.0.task);
    client.task(name).await?;
    if task.name != name {
        return Err(ApiError::other_name(name, &task.name));
    }
    let file = client.changed_task_file(name, &task).await?;
    let request = UpdateTaskRequest { task: file, sources: Vec::new() };
    let answer = client.service.update_task(client.request(request)).await?.into_inner();
    checked(answer.result, &answer.msg, &answer.check_result, &answer.sources)?;
    let task = client.task(name).await?;
    Ok(Found(OperateTaskResponse { task, check_result: answer.check_result }))
}

/// By task.
fn by_task(rows: &[QueryStatusResponse]) -> BTreeMap<String, Vec<SubTaskStatus>> {
    let mut found: BTreeMap<String, Vec<SubTaskStatus>> = BTreeMap::new();
    for status in rows.iter().flat_map(subtasks) {
        found.entry(status.name.clone()).or_default().push(status);
    }
    found
}

async fn list(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<List<Task>>, ApiError> {
    let (with_status, sources) =
        (parameters.flag("with_status") == Some(true), parameters.list("source_name_list"));
    let mut tasks = client.tasks().await?;
    tasks.retain(|_, task| sources.is_empty() || task.sources().any(|id| sources.iter().any(|s| s == id)));
    let stage = parameters.text("stage");
    let mut found = match with_status || stage.is_some() {
        true => by_task(&client.status("", Vec::new()).await?),
        false => BTreeMap::new(),
    };
    let shown = tasks.iter().filter_map(|(name, config)| {
        let statuses = found.remove(name).unwrap_or_default();
        let is = |s: &SubTaskStatus| stage.is_none_or(|stage| format!("{:?}", s.stage) == stage);
        if stage.is_some() && !statuses.iter().any(is) {
            return None;
        }
        Some(Task { status_list: with_status.then_some(statuses), ..task_json(config) })
    });
    Ok(Found(shown.collect::<Vec<_>>().into()))
}

async fn get(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<Task>, ApiError> {
    let name = parameters.name("task-name");
    let mut task = client.task(name).await?;
    if parameters.flag("with_status") == Some(true) {
        task.status_list = by_task(&client.status(name, Vec::new()).await?).remove(name);
    }
    Ok(Found(task))
}

async fn status(
    client: Client,
    parameters: Parameters,
    _: Nothing,
) -> Result<Found<List<SubTaskStatus>>, ApiError> {
    let (name, sources) = (parameters.name("task-name"), parameters.list("source_name_list"));
    let mut found = by_task(&client.status(name, Vec::new()).await?).remove(name).unwrap_or_default();
    found.retain(|status| sources.is_empty() || sources.contains(&status.source_name));
    Ok(Found(found.into()))
}

async fn remove(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    let name = parameters.name("task-name");
    let rows = client.status(name, Vec::new()).await?;
    let mut subtasks = rows.iter().flat_map(|row| &row.sub_task_status);
    let idle = |stage| matches!(stage, Stage::Stopped | Stage::Paused | Stage::Finished);
    if parameters.flag("force") != Some(true) && !subtasks.all(|s| idle(s.stage())) {
        let message = format!("task {name} runs: stop it first, or say `force=true`");
        return Err(dm_proto::error::Code::InvalidOperation.error(message).into());
    }
    let forget = parameters.flag("keep_meta") != Some(true);
    client.operate_task(TaskOp::Delete, name, Vec::new(), forget).await?;
    Ok(Removed)
}

async fn start(
    client: Client,
    parameters: Parameters,
    body: OptionalBody<StartTaskRequest>,
) -> Result<Done, ApiError> {
    let name = parameters.name("task-name");
    if name.is_empty() {
        return Err(no_task(name));
    }
    let OptionalBody(wanted) = body;
    let request = pb::StartTaskRequest {
        stored: name.to_owned(),
        sources: wanted.source_name_list.unwrap_or_default(),
        remove_meta: wanted.remove_meta.unwrap_or(false),
        start_time: wanted.start_time.unwrap_or_default(),
        ..Default::default()
    };
    let answer = client.service.start_task(client.request(request)).await?.into_inner();
    // As in DM: it is started, and an error that it meets comes with its status.
    let rows = if answer.result { &[][..] } else { &answer.sources };
    checked(answer.result, &answer.msg, &answer.check_result, rows).map(|()| Done)
}

async fn stop(
    client: Client,
    parameters: Parameters,
    body: OptionalBody<StopTaskRequest>,
) -> Result<Done, ApiError> {
    let sources = body.0.source_name_list.unwrap_or_default();
    client.operate_task(TaskOp::Pause, parameters.name("task-name"), sources, false).await.map(|()| Done)
}
