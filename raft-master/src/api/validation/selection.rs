//! Selects the tasks and sources that a `validation` command applies to.
use dm_proto::{
    config::{TaskConfig, ValidationMode},
    error::{Code, Error},
    worker::{Stage, Validation},
};
use dm_state::Task;

use crate::{context::LeaderContext, handler_error::HandlerError};

/// A task and those of its sources that the command selects.
pub(super) struct SelectedTask {
    pub name: String,
    /// Whether the task replicates the binlog.
    pub syncs: bool,
    pub sources: Vec<SelectedSource>,
}

/// One source of the task.
pub(super) struct SelectedSource {
    pub id: String,
    /// The desired validation mode, or `None` if validation is off.
    pub mode: Option<String>,
    /// Whether the task file or a command has ever enabled validation.
    pub was_started: bool,
}

/// Returns task `name` restricted to `sources`. An empty name selects all tasks, and an empty list all
/// sources. Fails if nothing matches or a source is unknown.
pub(super) fn select_tasks(
    ctx: &LeaderContext,
    name: &str,
    sources: &[String],
) -> Result<Vec<SelectedTask>, HandlerError> {
    let mut known: Vec<(String, Task)> = ctx.state(|state| {
        let tasks = state.tasks.iter().filter(|(task, _)| name.is_empty() || *task == name);
        tasks.map(|(task, stored)| (task.clone(), stored.clone())).collect()
    });
    for (_, task) in &mut known {
        task.subtasks.retain(|id, _| sources.is_empty() || sources.contains(id));
    }
    known.retain(|(_, task)| !task.subtasks.is_empty());

    let exists = |id: &String| known.iter().any(|(_, task)| task.subtasks.contains_key(id));
    if known.is_empty() || !sources.iter().all(exists) {
        let of_task = if name.is_empty() { String::new() } else { format!("task name `{name}` and ") };
        let message = format!("cannot get subtask by {of_task}sources `[{}]`", sources.join(" "));
        return Err(Code::TaskNotFound
            .error(message)
            .with_workaround("Check the task and source names with `dmctl query-status`.")
            .into());
    }

    let mut chosen = Vec::new();
    for (name, stored) in known {
        let mut task = SelectedTask { name, syncs: true, sources: Vec::new() };
        for (id, subtask) in stored.subtasks {
            let (syncs, mode) = configured_validation(ctx, &id, &subtask.config)?;
            task.syncs &= syncs;
            let was_started = mode.is_some() || subtask.validation.is_some();
            let mode = effective_mode(subtask.validation.as_ref(), mode);
            task.sources.push(SelectedSource { id, mode, was_started });
        }
        chosen.push(task);
    }
    Ok(chosen)
}

/// Returns whether the task file replicates the binlog of `source`, and the validation mode that it
/// configures.
fn configured_validation(
    ctx: &LeaderContext,
    source: &str,
    config: &str,
) -> Result<(bool, Option<ValidationMode>), Error> {
    let task = TaskConfig::parse(&ctx.open_config(config)?)?;
    Ok(task.subtask(source).map_or((false, None), |s| (s.task_mode.syncs(), s.validator.mode)))
}

/// Returns the validation mode in effect, or `None` if validation is off. `validation start` and `validation
/// stop` override the task file.
fn effective_mode(commanded: Option<&Validation>, file: Option<ValidationMode>) -> Option<String> {
    let file = file.map(|mode| mode.as_str().to_owned());
    match commanded.map(Validation::stage) {
        Some(Stage::Stopped) => None,
        Some(Stage::Running) => {
            let requested = commanded.map(|w| w.mode.clone()).filter(|mode| !mode.is_empty());
            Some(requested.or(file).unwrap_or_else(|| ValidationMode::Full.as_str().to_owned()))
        }
        _ => file,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_override_the_task_file() {
        let desired = |stage: Stage, mode: &str| Validation {
            stage: stage.into(),
            mode: mode.into(),
            ..Validation::default()
        };
        let file = Some(ValidationMode::Fast);
        assert_eq!(effective_mode(None, file).as_deref(), Some("fast"));
        assert_eq!(effective_mode(None, None), None);
        assert_eq!(effective_mode(Some(&desired(Stage::Invalid, "")), file).as_deref(), Some("fast"));
        assert_eq!(effective_mode(Some(&desired(Stage::Stopped, "full")), file), None);
        assert_eq!(effective_mode(Some(&desired(Stage::Running, "")), None).as_deref(), Some("full"));
        assert_eq!(effective_mode(Some(&desired(Stage::Running, "full")), file).as_deref(), Some("full"));
    }
}
