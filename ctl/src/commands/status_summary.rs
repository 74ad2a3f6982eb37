//! The short form of `query-status`, with one entry per task.

use dm_proto::error::shell_word;
use dm_proto::pb::{QueryStatusListResponse, Stage, SubTaskStatus, UnitType};
use serde::Serialize;

/// The JSON output of `query-status` without arguments.
#[derive(Debug, Serialize)]
pub(super) struct StatusSummary {
    result: bool,
    msg: String,
    tasks: Vec<TaskSummary>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct TaskSummary {
    #[serde(skip_serializing_if = "String::is_empty")]
    task_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    task_status: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sources: Vec<String>,
}

/// The combined status of the subtasks of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TaskStatus {
    /// No subtask has an error.
    InStage(Stage),
    SubtaskFailed,
    RelayFailed,
    /// The relay log of a running subtask is paused or stopped.
    RelayIdle(Stage),
}

impl TaskStatus {
    /// Returns DM's text for the status.
    fn label(self) -> String {
        match self {
            Self::InStage(stage) => stage.as_str_name().to_owned(),
            Self::SubtaskFailed => "Error - Some error occurred in subtask".to_owned(),
            Self::RelayFailed => "Error - Relay status is Error".to_owned(),
            Self::RelayIdle(stage) => format!("Error - Relay status is {}", stage.as_str_name()),
        }
    }
}

/// The subtasks of one task that have been seen so far.
struct CombinedTask<'a> {
    name: &'a str,
    status: TaskStatus,
    sources: Vec<String>,
}

/// The state of a source's relay log.
#[derive(Clone, Copy)]
struct RelayState {
    stage: Stage,
    has_failed: bool,
}

/// Combines the subtasks of each task into one entry, in the order of the response.
pub(super) fn summarise_tasks(response: &QueryStatusListResponse) -> StatusSummary {
    let mut tasks: Vec<CombinedTask<'_>> = Vec::new();
    for source in &response.sources {
        let status = source.source_status.as_ref();
        let relay = status.and_then(|s| s.relay_status.as_ref()).map(|relay| RelayState {
            stage: relay.stage(),
            has_failed: relay.result.as_ref().is_some_and(|r| !r.errors.is_empty()),
        });
        for subtask in &source.sub_task_status {
            let source_id = status.map(|s| s.source.clone()).unwrap_or_default();
            match tasks.iter_mut().find(|task| task.name == subtask.name) {
                Some(task) => {
                    task.status = merge_subtask_status(Some(task.status), subtask, relay);
                    task.sources.push(source_id);
                }
                None => {
                    let status = merge_subtask_status(None, subtask, relay);
                    tasks.push(CombinedTask { name: &subtask.name, status, sources: vec![source_id] });
                }
            }
        }
    }

    let tasks = tasks.into_iter().map(|CombinedTask { name, status, sources }| {
        let hint = match status {
            TaskStatus::InStage(_) => String::new(),
            _ => format!(". Please run `query-status {}` to get more details.", shell_word(name)),
        };
        TaskSummary { task_name: name.to_owned(), task_status: status.label() + &hint, sources }
    });
    StatusSummary { result: response.result, msg: response.msg.clone(), tasks: tasks.collect() }
}

/// Merges one more subtask into the status of its task. As in DM, the first error wins, then `Paused`, and
/// mixed stages count as `Running`.
fn merge_subtask_status(
    so_far: Option<TaskStatus>,
    subtask: &SubTaskStatus,
    relay: Option<RelayState>,
) -> TaskStatus {
    let stage = subtask.stage();
    let previous = match so_far {
        None => stage,
        Some(TaskStatus::InStage(previous)) => previous,
        Some(error) => return error,
    };

    if stage == Stage::Paused && subtask.result.as_ref().is_some_and(|r| !r.errors.is_empty()) {
        return TaskStatus::SubtaskFailed;
    }
    if let Some(relay) = relay
        && matches!(relay.stage, Stage::Paused | Stage::Stopped)
        && subtask.unit() == UnitType::Sync
        && stage == Stage::Running
    {
        return if relay.has_failed { TaskStatus::RelayFailed } else { TaskStatus::RelayIdle(relay.stage) };
    }

    TaskStatus::InStage(match (previous, stage) {
        (Stage::Paused, _) | (_, Stage::Paused) => Stage::Paused,
        _ if previous == stage => stage,
        _ => Stage::Running,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jsonpb::format_struct;
    use dm_proto::pb::{ProcessError, ProcessResult, QueryStatusResponse, RelayStatus, SourceStatus};

    fn subtask(name: &str, stage: Stage, failed: bool) -> SubTaskStatus {
        let errors = vec![ProcessError::default(); usize::from(failed)];
        let result = Some(ProcessResult { errors, ..Default::default() });
        let unit = UnitType::Sync.into();
        SubTaskStatus { name: name.into(), stage: stage.into(), unit, result, ..Default::default() }
    }

    fn source(id: &str, relay: Option<Stage>, sub_task_status: Vec<SubTaskStatus>) -> QueryStatusResponse {
        let relay_status = relay.map(|s| RelayStatus { stage: s.into(), ..Default::default() });
        let source_status = Some(SourceStatus { source: id.into(), relay_status, ..Default::default() });
        QueryStatusResponse { result: true, source_status, sub_task_status, ..Default::default() }
    }

    #[test]
    fn summary_matches_dms_output() {
        let response = QueryStatusListResponse {
            result: true,
            msg: String::new(),
            sources: vec![
                source(
                    "mysql-replica-01",
                    None,
                    vec![subtask("task1", Stage::Running, false), subtask("task2", Stage::Paused, true)],
                ),
                source("mysql-replica-02", None, vec![subtask("task1", Stage::Running, false)]),
            ],
        };
        assert_eq!(
            format_struct(&summarise_tasks(&response)).unwrap(),
            r#"{
    "result": true,
    "msg": "",
    "tasks": [
        {
            "taskName": "task1",
            "taskStatus": "Running",
            "sources": [
                "mysql-replica-01",
                "mysql-replica-02"
            ]
        },
        {
            "taskName": "task2",
            "taskStatus": "Error - Some error occurred in subtask. Please run `query-status task2` to get more details.",
            "sources": [
                "mysql-replica-01"
            ]
        }
    ]
}"#
        );
        let none = QueryStatusListResponse { result: true, ..Default::default() };
        assert_eq!(
            format_struct(&summarise_tasks(&none)).unwrap(),
            "{\n    \"result\": true,\n    \"msg\": \"\",\n    \"tasks\": []\n}"
        );
    }

    #[test]
    fn stages_merge_with_dms_precedence() {
        use Stage::{Finished, New, Paused, Running, Stopped};
        type Case = (&'static [(Stage, bool)], Option<Stage>, &'static str);
        let cases: [Case; 8] = [
            (&[(Running, false), (Finished, false)], None, "Running"),
            (&[(Finished, false), (Finished, false)], None, "Finished"),
            (&[(New, false), (Paused, false), (Running, false)], None, "Paused"),
            (&[(Paused, true), (Running, false)], None, "Error - Some error occurred in subtask"),
            (&[(Running, true)], None, "Running"),
            (&[(Running, false)], Some(Paused), "Error - Relay status is Paused"),
            (&[(Running, false)], Some(Stopped), "Error - Relay status is Stopped"),
            (&[(Paused, false)], Some(Paused), "Paused"),
        ];
        for (stages, relay, want) in cases {
            let relay = relay.map(|stage| RelayState { stage, has_failed: false });
            let merge = |so_far, (stage, failed): &(Stage, bool)| {
                Some(merge_subtask_status(so_far, &subtask("t", *stage, *failed), relay))
            };
            assert_eq!(stages.iter().fold(None, merge).unwrap().label(), want);
        }
    }
}
