//! Task templates, and tasks as files.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Task;

/// Either one; of both, the file counts.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["task"] }, { "required": ["task_config_file"] }]))]
pub struct ConverterTaskRequest {
    #[serde(default)]
    pub task: Option<Task>,
    /// A task file, as `dmctl start-task` takes it.
    #[serde(default)]
    pub task_config_file: Option<String>,
}

/// Both forms of one task.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConverterTaskResponse {
    pub task: Task,
    pub task_config_file: String,
}

/// Makes templates of all tasks.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct TaskTemplateRequest {
    /// Existing templates are replaced.
    pub overwrite: bool,
}

/// The result.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TaskTemplateResponse {
    pub success_task_list: Vec<String>,
    pub failed_task_list: Vec<FailedTask>,
}

/// A task of which no template was made.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedTask {
    pub task_name: String,
    pub error_msg: String,
}
