//! The tasks and sources that a `validation` command is about.
use dm_proto::{
    config::{TaskConfig, ValidationMode},
    error::{Code, Error},
    worker::{Stage, Validation},
};
use dm_state::Task;

use crate::{context::LeaderContext, problem::Problem};

/// One task and the sources of it that the command names.
pub struct Chosen {
    pub name: String,
    /// It follows the binlog.
    pub syncs: bool,
    pub sources: Vec<ChosenSource>,
}

/// One source of the task.
pub struct ChosenSource {
    pub id: String,
    /// The mode in which its validation has to run; `None`: it does not run.
    pub mode: Option<String>,
    /// The task's file or a command has started it once.
    pub was_started: bool,
}

/// The tasks with this name, and their sources among these. An empty name means all tasks; no sources mean all of a task.
pub fn chosen_tasks(ctx: &LeaderContext, name: &str, sources: &[String]) -> Result<Vec<Chosen>, Problem> {
    let mut known: Vec<(String, Task)> = ctx.state(|state| {
        let tasks = state.tasks.iter().filter(|(task, _)| name.is_empty() || *task == name);
        tasks.map(|(task, stored)| (task.clone(), stored.clone())).collect()
    });
    for (_, task) in &mut known {
        task.subtasks.retain(|id, _| sources.is_empty() || sources.contains(id));
    }
    known.retain(|(_, task)| !task.subtasks.is_empty());
    let there = |id: &String| known.iter().any(|(_, task)| task.subtasks.contains_key(id));
    if known.is_empty() || !sources.iter().all(there) {
        let of_task = if name.is_empty() { String::new() } else { format!("task name `{name}` and ") };
        let message = format!("cannot get subtask by {of_task}sources `[{}]`", sources.join(" "));
        return Err(Code::TaskNotFound.error(message).into());
    }
    let mut chosen = Vec::new();
    for (name, stored) in known {
        let mut task = Chosen { name, syncs: true, sources: Vec::new() };
        for (id, subtask) in stored.subtasks {
            let (syncs, mode) = by_file(ctx, &id, &subtask.config)?;
            task.syncs &= syncs;
            let was_started = mode.is_some() || subtask.validation.is_some();
            let mode = wanted_mode(subtask.validation.as_ref(), mode);
            task.sources.push(ChosenSource { id, mode, was_started });
        }
        chosen.push(task);
    }
    Ok(chosen)
}

/// Whether the task's file has it follow the binlog, and the mode of its validator.
fn by_file(ctx: &LeaderContext, source: &str, config: &str) -> Result<(bool, Option<ValidationMode>), Error> {
    let task = TaskConfig::parse(&ctx.open_config(config)?)?;
    Ok(task.subtask(source).map_or((false, None), |s| (s.task_mode.syncs(), s.validator.mode)))
}

/// What `validation start` and `stop` have set, else what the task's file says.
fn wanted_mode(wanted: Option<&Validation>, file: Option<ValidationMode>) -> Option<String> {
    let file = file.map(|mode| mode.as_str().to_owned());
    match wanted.map(Validation::stage) {
        Some(Stage::Stopped) => None,
        Some(Stage::Running) => {
            let asked = wanted.map(|w| w.mode.clone()).filter(|mode| !mode.is_empty());
            Some(asked.or(file).unwrap_or_else(|| ValidationMode::Full.as_str().to_owned()))
        }
        _ => file,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_count_more_than_the_file() {
        let desired = |stage: Stage, mode: &str| Validation {
            stage: stage.into(),
            mode: mode.into(),
            ..Validation::default()
        };
        let file = Some(ValidationMode::Fast);
        assert_eq!(wanted_mode(None, file).as_deref(), Some("fast"));
        assert_eq!(wanted_mode(None, None), None);
        assert_eq!(wanted_mode(Some(&desired(Stage::Invalid, "")), file).as_deref(), Some("fast"));
        assert_eq!(wanted_mode(Some(&desired(Stage::Stopped, "full")), file), None);
        assert_eq!(wanted_mode(Some(&desired(Stage::Running, "")), None).as_deref(), Some("full"));
        assert_eq!(wanted_mode(Some(&desired(Stage::Running, "full")), file).as_deref(), Some("full"));
    }
}
