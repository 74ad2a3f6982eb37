//! `stop-task`, `pause-task` and `resume-task` for all tasks of one source.

use super::status;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::pb::{CommonWorkerResponse, TaskOp};
use serde::Serialize;

/// The JSON output of the command.
#[derive(Debug, Default, Serialize)]
struct SourceTasksOutput {
    result: bool,
    msg: String,
    tasks: Vec<TaskResult>,
}

#[derive(Debug, Serialize)]
struct TaskResult {
    task: String,
    op: String,
    result: bool,
    msg: String,
    sources: Vec<SourceResult>,
}

/// The result for one source. Empty fields are omitted, as in DM's output.
#[derive(Debug, Serialize)]
struct SourceResult {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    result: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    msg: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    source: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    worker: String,
}

impl From<CommonWorkerResponse> for SourceResult {
    fn from(row: CommonWorkerResponse) -> Self {
        Self { result: row.result, msg: row.msg, source: row.source, worker: row.worker }
    }
}

/// Stops, pauses or resumes every task of `source`, and returns the result for each task as JSON.
pub(super) async fn operate_source_tasks(
    context: &mut Context,
    op: TaskOp,
    source: String,
    batch_size: usize,
) -> Result<String, Failure> {
    if batch_size == 0 {
        return Err(Failure::message("--batch-size must be greater than 0"));
    }

    let mut response = status::fetch_status(context, String::new(), vec![source.clone()]).await?;
    let mut outcome = SourceTasksOutput { result: response.result, msg: response.msg, tasks: Vec::new() };
    if !response.result || response.sources.is_empty() {
        outcome.result = false;
        return jsonpb::format_struct(&outcome);
    }

    // The tasks are handled one at a time, which satisfies any --batch-size.
    let subtasks = response.sources.swap_remove(0).sub_task_status;
    let steps = subtasks.len();
    for (done, subtask) in subtasks.into_iter().enumerate() {
        let name = subtask.name;
        context.progress.set_step(done, steps, &format!("task {name}"));
        let (result, msg, sources) = match context.operate_task(op, name.clone(), vec![source.clone()]).await
        {
            Ok(response) => (response.result, response.msg, response.sources),
            Err(Failure::Message(text)) => (false, text, Vec::new()),
            Err(other) => return Err(other),
        };
        context.has_failed |= sources.iter().any(|source| !source.result);
        let sources = sources.into_iter().map(SourceResult::from).collect();
        outcome.tasks.push(TaskResult { task: name, op: op.as_str_name().to_owned(), result, msg, sources });
    }

    outcome.tasks.sort_by(|a, b| a.task.cmp(&b.task));
    jsonpb::format_struct(&outcome)
}
