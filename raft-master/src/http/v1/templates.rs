//! `/tasks/templates` and `/tasks/converters`.
use axum::http::Method;
use dm_proto::{
    config::{TaskConfig, shown as hidden, without_secrets},
    error::Code,
    pb::{DocumentOp, OperateDocumentRequest, master_server::Master},
};

use crate::api::TASK_TEMPLATE as TEMPLATE;

use super::{
    api_error::ApiError,
    bodies::{Accepted, Body, Created, Found, Nothing, Removed},
    client::{Client, done},
    operations::{Description, Operations},
    parameters::Parameters,
    schema::{
        ConverterTaskRequest, ConverterTaskResponse, FailedTask, List, Task, TaskTemplateRequest,
        TaskTemplateResponse,
    },
    translate::{changed_file, task_file, task_json, unsupported_settings},
};

/// Adds the operations.
pub fn add(operations: &mut Operations) {
    let about = |id, says, errors| Description { id, says, query: &[], errors };
    let (all, one) = ("/tasks/templates", "/tasks/templates/{task-name}");
    let says = "Gives a task as a file, or a file as a task.";
    operations.add(Method::POST, "/tasks/converters", about("convertTask", says, &[404, 501]), convert);
    operations.add(
        Method::POST,
        all,
        about("createTemplate", "Keeps a task as a template.", &[404, 409, 501]),
        create,
    );
    operations.add(Method::GET, all, about("listTemplates", "Lists templates.", &[]), list);
    let says = "Makes a template of every task.";
    operations.add(Method::POST, "/tasks/templates/import", about("importTemplates", says, &[409]), import);
    operations.add(Method::GET, one, about("getTemplate", "Shows a template.", &[404]), get);
    operations.add(
        Method::PUT,
        one,
        about("updateTemplate", "Changes a template.", &[404, 409, 501]),
        update,
    );
    operations.add(Method::DELETE, one, about("deleteTemplate", "Removes a template.", &[404]), remove);
}

async fn convert(
    _: Client,
    _: Parameters,
    body: Body<ConverterTaskRequest>,
) -> Result<Created<ConverterTaskResponse>, ApiError> {
    let (file, from_file) = match (body.0.task, body.0.task_config_file.filter(|file| !file.is_empty())) {
        (_, Some(file)) => (file, true),
        (Some(task), None) => (task_file(&task)?, false),
        (None, None) => return Err(ApiError::bad("either `task` or `task_config_file` is needed")),
    };
    let config = TaskConfig::parse(&without_secrets(&file)?)?;
    let lost = if from_file { unsupported_settings(&config)? } else { Vec::new() };
    if !lost.is_empty() {
        let message = format!("the task can't be given as JSON, which has no place for: {}", lost.join("; "));
        return Err(ApiError::bad(message));
    }
    Ok(Created(ConverterTaskResponse { task: task_json(&config), task_config_file: hidden(&file)? }))
}

fn shown(file: &str) -> Result<Task, ApiError> {
    Ok(task_json(&TaskConfig::parse(&without_secrets(file)?)?))
}

/// Keeps a template and gives it as it is kept.
async fn put(client: &Client, op: DocumentOp, task: &Task) -> Result<Task, ApiError> {
    let mut file = task_file(task)?;
    shown(&file)?;
    if op == DocumentOp::UpdateDocument {
        let none = String::new();
        let kept = client.documents(DocumentOp::ListDocuments, TEMPLATE, &task.name, none).await?;
        if let Some(stored) = kept.get(&task.name) {
            file = changed_file(task, stored)?;
        }
    }
    let kept = client.documents(op, TEMPLATE, &task.name, file).await?;
    found(kept.get(&task.name), &task.name)
}

fn found(file: Option<&String>, name: &str) -> Result<Task, ApiError> {
    let missing = || Code::DocumentNotFound.error(format!("{TEMPLATE} {name} not exists"));
    shown(file.ok_or_else(missing)?)
}

async fn create(client: Client, _: Parameters, body: Body<Task>) -> Result<Created<Task>, ApiError> {
    put(&client, DocumentOp::CreateDocument, &body.0).await.map(Created)
}

async fn update(client: Client, parameters: Parameters, body: Body<Task>) -> Result<Found<Task>, ApiError> {
    let name = parameters.name("task-name");
    get(client.clone(), parameters.clone(), Nothing).await?;
    if body.0.name != name {
        return Err(ApiError::other_name(name, &body.0.name));
    }
    put(&client, DocumentOp::UpdateDocument, &body.0).await.map(Found)
}

async fn list(client: Client, _: Parameters, _: Nothing) -> Result<Found<List<Task>>, ApiError> {
    let kept = client.documents(DocumentOp::ListDocuments, TEMPLATE, "", String::new()).await?;
    let tasks: Result<Vec<Task>, ApiError> = kept.values().map(|file| shown(file)).collect();
    Ok(Found(tasks?.into()))
}

async fn get(client: Client, parameters: Parameters, _: Nothing) -> Result<Found<Task>, ApiError> {
    let name = parameters.name("task-name");
    let kept = client.documents(DocumentOp::ListDocuments, TEMPLATE, name, String::new()).await?;
    found(kept.get(name), name).map(Found)
}

async fn remove(client: Client, parameters: Parameters, _: Nothing) -> Result<Removed, ApiError> {
    let name = parameters.name("task-name");
    client.documents(DocumentOp::RemoveDocument, TEMPLATE, name, String::new()).await?;
    Ok(Removed)
}

async fn import(
    client: Client,
    _: Parameters,
    body: Body<TaskTemplateRequest>,
) -> Result<Accepted<TaskTemplateResponse>, ApiError> {
    let mut outcome = TaskTemplateResponse::default();
    for name in client.tasks().await?.into_keys() {
        let request = OperateDocumentRequest {
            op: DocumentOp::CopyTask.into(),
            kind: TEMPLATE.to_owned(),
            name: name.clone(),
            text: String::new(),
            overwrite: body.0.overwrite,
        };
        let answer = client.service.operate_document(client.request(request)).await?.into_inner();
        match done(answer.result, &answer.msg, &[]) {
            Ok(()) => outcome.success_task_list.push(name),
            Err(f) => outcome.failed_task_list.push(FailedTask { task_name: name, error_msg: f.message }),
        }
    }
    Ok(Accepted(outcome))
}
