//! `stop-task`, `pause-task` and `resume-task` for all tasks of one source.

use super::status;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::pb::{CommonWorkerResponse, TaskOp};
use serde::Serialize;

/// The JSON output of the command.
#[derive(Debug, Default, Serialize)]
struct Outcome {
    result: bool,
    msg: String,
    tasks: Vec<Task>,
}

#[derive(Debug, Serialize)]
struct Task {
    task: String,
    op: String,
    result: bool,
    msg: String,
    sources: Vec<Row>,
}

/// The result for one source. Empty fields are omitted, as in DM's output.
#[derive(Debug, Serialize)]
struct Row {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    result: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    msg: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    source: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    worker: String,
}

impl From<CommonWorkerResponse> for Row {
    fn from(row: CommonWorkerResponse) -> Self {
        Self { result: row.result, msg: row.msg, source: row.source, worker: row.worker }
    }
}

/// Stops, pauses or resumes every task of `source`, and returns the result for each task as JSON.
pub(super) async fn operate(
    context: &mut Context,
    op: TaskOp,
    source: String,
    batch_size: usize,
) -> Result<String, Failure> {
    if batch_size == 0 {
        return Err(Failure::message("--batch-size must be greater than 0"));
    }
    let mut response = status::ask(context, String::new(), vec![source.clone()]).await?;
    let mut outcome = Outcome { result: response.result, msg: response.msg, tasks: Vec::new() };
    if !response.result || response.sources.is_empty() {
        outcome.result = false;
        return jsonpb::plain(&outcome);
    }
    // The tasks are handled one at a time, which satisfies any --batch-size.
    let subtasks = response.sources.swap_remove(0).sub_task_status;
    let steps = subtasks.len();
    for (done, subtask) in subtasks.into_iter().enumerate() {
        let name = subtask.name;
        context.progress.step(done, steps, &format!("task {name}"));
        let (result, msg, sources) = match context.operate_task(op, name.clone(), vec![source.clone()]).await
        {
            Ok(response) => (response.result, response.msg, response.sources),
            Err(Failure::Message(text)) => (false, text, Vec::new()),
            Err(other) => return Err(other),
        };
        let sources = sources.into_iter().map(Row::from).collect();
        outcome.tasks.push(Task { task: name, op: op.as_str_name().to_owned(), result, msg, sources });
    }
    outcome.tasks.sort_by(|a, b| a.task.cmp(&b.task));
    jsonpb::plain(&outcome)
}
