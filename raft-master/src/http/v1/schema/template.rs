//! Task templates, and tasks as files.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Task;

/// A task as JSON or as a file. If both are present, the file is used.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["task"] }, { "required": ["task_config_file"] }]))]
pub(crate) struct ConverterTaskRequest {
    #[serde(default)]
    pub task: Option<Task>,
    /// A task file in the format of `dmctl start-task`.
    #[serde(default)]
    pub task_config_file: Option<String>,
}

/// Both forms of one task.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ConverterTaskResponse {
    pub task: Task,
    pub task_config_file: String,
}

/// A request to create a template from each task.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TaskTemplateRequest {
    /// Whether existing templates are replaced.
    pub overwrite: bool,
}

/// The result of creating templates from tasks.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskTemplateResponse {
    pub success_task_list: Vec<String>,
    pub failed_task_list: Vec<FailedTask>,
}

/// A task for which no template could be created.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct FailedTask {
    pub task_name: String,
    pub error_msg: String,
}
