//! The `/tasks/templates` and `/tasks/converters` endpoints.
use axum::http::Method;
use dm_proto::{
    config::{TaskConfig, redact_secrets, without_secrets},
    error::Code,
    pb::{DocumentOp, OperateDocumentRequest, master_server::Master},
};
use dm_state::TASK_TEMPLATE as TEMPLATE;

use super::{
    api_error::ApiError,
    bodies::{Accepted, Body, Created, Found, NoBody, OptionalBody, Removed},
    client::{Client, check_response},
    operations::{OperationInfo, Operations},
    parameters::Parameters,
    schema::{
        ConverterTaskRequest, ConverterTaskResponse, FailedTask, List, Task, TaskTemplateRequest,
        TaskTemplateResponse,
    },
    translate::{patch_task_file, task_file, task_json, unsupported_settings},
};

/// Registers the template and converter endpoints.
pub(super) fn register(operations: &mut Operations) {
    let info_for = |id, summary, errors| OperationInfo { id, summary, query: &[], errors };
    let all = "/tasks/templates";
    let one = "/tasks/templates/{task-name}";

    let summary = "Converts a task between JSON and a task file.";
    operations.add(
        Method::POST,
        "/tasks/converters",
        info_for("convertTask", summary, &[404, 501]),
        convert_task,
    );
    operations.add(
        Method::POST,
        all,
        info_for("createTemplate", "Creates a task template.", &[404, 409, 501]),
        create_template,
    );
    operations.add(Method::GET, all, info_for("listTemplates", "Lists templates.", &[]), list_templates);
    let summary = "Creates a template from each task.";
    operations.add(
        Method::POST,
        "/tasks/templates/import",
        info_for("importTemplates", summary, &[409]),
        import_templates,
    );
    operations.add(Method::GET, one, info_for("getTemplate", "Shows a template.", &[404]), get_template);
    operations.add(
        Method::PUT,
        one,
        info_for("updateTemplate", "Changes a template.", &[404, 409, 501]),
        update_template,
    );
    operations.add(
        Method::DELETE,
        one,
        info_for("deleteTemplate", "Removes a template.", &[404]),
        delete_template,
    );
}

/// Converts a task between JSON and a task file. Rejects a file with settings that JSON cannot express.
async fn convert_task(
    _: Client,
    _: Parameters,
    Body(body): Body<ConverterTaskRequest>,
) -> Result<Created<ConverterTaskResponse>, ApiError> {
    let (file, from_file) = match (body.task, body.task_config_file.filter(|file| !file.is_empty())) {
        (_, Some(file)) => (file, true),
        (Some(task), None) => (task_file(&task)?, false),
        (None, None) => {
            return Err(ApiError::bad_request("the request must contain `task` or `task_config_file`"));
        }
    };

    let config = TaskConfig::parse_submitted(&without_secrets(&file)?)?;
    let lost = if from_file { unsupported_settings(&config)? } else { Vec::new() };
    if !lost.is_empty() {
        let message = format!(
            "cannot convert the task to JSON, which does not support these settings: {}",
            lost.join("; ")
        );
        return Err(ApiError::bad_request(message));
    }
    Ok(Created(ConverterTaskResponse { task: task_json(&config), task_config_file: redact_secrets(&file)? }))
}

/// Converts a task file to JSON without its secrets.
fn parse_template(file: &str) -> Result<Task, ApiError> {
    Ok(task_json(&TaskConfig::parse(&without_secrets(file)?)?))
}

/// Creates or updates a template and returns it as stored.
async fn store_template(client: &Client, op: DocumentOp, task: &Task) -> Result<Task, ApiError> {
    let mut file = task_file(task)?;
    // The file is parsed only to reject an invalid template.
    TaskConfig::parse_submitted(&without_secrets(&file)?)?;
    if op == DocumentOp::UpdateDocument {
        let none = String::new();
        let templates =
            client.operate_document(DocumentOp::ListDocuments, TEMPLATE, &task.name, none).await?;
        if let Some(stored) = templates.get(&task.name) {
            file = patch_task_file(task, stored)?;
        }
    }

    let templates = client.operate_document(op, TEMPLATE, &task.name, file).await?;
    template_or_not_found(templates.get(&task.name), &task.name)
}

fn template_or_not_found(file: Option<&String>, name: &str) -> Result<Task, ApiError> {
    let missing = || {
        Code::DocumentNotFound
            .error(format!("{TEMPLATE} {name} does not exist"))
            .with_workaround("Check the name with `GET /api/v1/tasks/templates`.")
    };
    parse_template(file.ok_or_else(missing)?)
}

async fn create_template(
    client: Client,
    _: Parameters,
    Body(task): Body<Task>,
) -> Result<Created<Task>, ApiError> {
    store_template(&client, DocumentOp::CreateDocument, &task).await.map(Created)
}

async fn update_template(
    client: Client,
    parameters: Parameters,
    Body(task): Body<Task>,
) -> Result<Found<Task>, ApiError> {
    let name = parameters.path_value("task-name");
    // A missing template is reported as 404 before the names are compared.
    get_template(client.clone(), parameters.clone(), NoBody).await?;
    if task.name != name {
        return Err(ApiError::name_mismatch(name, &task.name));
    }
    store_template(&client, DocumentOp::UpdateDocument, &task).await.map(Found)
}

async fn list_templates(client: Client, _: Parameters, _: NoBody) -> Result<Found<List<Task>>, ApiError> {
    let templates = client.operate_document(DocumentOp::ListDocuments, TEMPLATE, "", String::new()).await?;
    let tasks: Result<Vec<Task>, ApiError> = templates.values().map(|file| parse_template(file)).collect();
    Ok(Found(tasks?.into()))
}

async fn get_template(client: Client, parameters: Parameters, _: NoBody) -> Result<Found<Task>, ApiError> {
    let name = parameters.path_value("task-name");
    let templates = client.operate_document(DocumentOp::ListDocuments, TEMPLATE, name, String::new()).await?;
    template_or_not_found(templates.get(name), name).map(Found)
}

async fn delete_template(client: Client, parameters: Parameters, _: NoBody) -> Result<Removed, ApiError> {
    let name = parameters.path_value("task-name");
    client.operate_document(DocumentOp::RemoveDocument, TEMPLATE, name, String::new()).await?;
    Ok(Removed)
}

/// Creates a template from each task, and reports for which tasks that failed.
async fn import_templates(
    client: Client,
    _: Parameters,
    OptionalBody(body): OptionalBody<TaskTemplateRequest>,
) -> Result<Accepted<TaskTemplateResponse>, ApiError> {
    let mut outcome = TaskTemplateResponse::default();
    for name in client.tasks().await?.into_keys() {
        let request = OperateDocumentRequest {
            op: DocumentOp::CopyTask.into(),
            kind: TEMPLATE.to_owned(),
            name: name.clone(),
            text: String::new(),
            overwrite: body.overwrite,
        };
        let response = client.service.operate_document(client.request(request)).await?.into_inner();
        match check_response(response.result, &response.msg, &[]) {
            Ok(()) => outcome.success_task_list.push(name),
            Err(f) => outcome.failed_task_list.push(FailedTask { task_name: name, error_msg: f.message }),
        }
    }
    Ok(Accepted(outcome))
}
