//! Finds the stored file whose account a request names.
use std::{collections::BTreeMap, fmt, sync::Arc};

use dm_proto::{
    config::Endpoint,
    error::{Code, Error, shell_word},
};
use dm_state::State;

use crate::context::LeaderContext;

/// A source, or the target of a task.
pub(super) struct Subject {
    /// The source, or the one of the task's sources that selects a target.
    pub source: Option<String>,
    pub task: Option<String>,
}

/// The file of a [`Subject`].
pub(super) struct SubjectFile {
    /// The source whose worker logs in with this file.
    pub source_id: String,
    /// The decrypted text.
    pub text: String,
    pub endpoint: Endpoint,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.task {
            Some(task) => write!(f, "the target of task {task}"),
            None => write!(f, "source {}", self.source.as_deref().unwrap_or_default()),
        }
    }
}

impl Subject {
    /// Returns the command that changes the subject's password, in backticks.
    pub(super) fn command(&self) -> String {
        let flag = |name: &str, value: &Option<String>| {
            value.as_ref().map(|value| format!(" --{name} {}", shell_word(value))).unwrap_or_default()
        };
        let flags = flag("task", &self.task) + &flag("source", &self.source);
        format!("`dmctl change-password{flags} --password-file FILE`")
    }

    /// Reads the subject's file. Fails if the subject does not exist, or does not name exactly one account.
    pub(super) fn read(&self, ctx: &LeaderContext) -> Result<SubjectFile, Error> {
        match (&self.task, &self.source) {
            (Some(task), _) => self.read_target(ctx, task),
            (None, Some(id)) => {
                let stored = ctx.state(|state| state.sources.get(id).map(|source| source.config.clone()));
                let missing = || Code::SourceNotFound.error(format!("source config with ID {id} not exists"));
                open(ctx, id, &stored.ok_or_else(missing)?)
            }
            (None, None) => Err(Code::PasswordChangeInvalid
                .error("the request names neither a source nor a task")
                .with_workaround(
                    "Add --source for a source's account, or --task for that of a task's target.",
                )),
        }
    }

    fn read_target(&self, ctx: &LeaderContext, task: &str) -> Result<SubjectFile, Error> {
        let stored = ctx.state(|state| task_files(state, task));
        // The subtasks of one start share their file, which is opened only once.
        let distinct: BTreeMap<_, _> = stored.iter().rev().map(|(id, file)| (file, id)).collect();
        let files = distinct.into_iter().map(|(file, id)| open(ctx, id, file));
        let mut files = files.collect::<Result<Vec<_>, _>>()?;

        let missing = || Code::TaskNotFound.error(format!("task {task} has no source or not exist"));
        let file = files.pop().ok_or_else(missing)?;
        let has_one_account = files.iter().all(|other| other.endpoint.is_same_account(&file.endpoint));

        match &self.source {
            None if has_one_account => Ok(file),
            None => {
                let one = Self { source: Some(file.source_id), task: self.task.clone() };
                Err(Code::PasswordChangeInvalid
                    .error(format!("the sources of task {task} write to different accounts or servers"))
                    .with_workaround(format!("Select one of them by its source, as in {}.", one.command())))
            }
            // The operator may mean the source's account, or both.
            Some(_) if has_one_account => Err(Code::PasswordChangeInvalid
                .error(format!("the request names both a source and the target of task {task}"))
                .with_workaround("Run the command once with --source, and once with --task.")),
            Some(id) => {
                let missing =
                    || Code::TaskNotFound.error(format!("task {task} has no subtask on source {id}"));
                open(ctx, id, stored.get(id).ok_or_else(missing)?)
            }
        }
    }
}

/// Returns a task's file for each source. The record of a cutover has them after the task was stopped.
fn task_files(state: &State, task: &str) -> BTreeMap<String, Arc<str>> {
    let recorded = state.cutovers.get(task).map(|cutover| cutover.task_configs.clone());
    let mut files = recorded.unwrap_or_default();
    let subtasks = state.tasks.get(task).into_iter().flat_map(|task| &task.subtasks);
    files.extend(subtasks.map(|(id, subtask)| (id.clone(), subtask.config.clone())));
    files
}

fn open(ctx: &LeaderContext, source_id: &str, stored: &str) -> Result<SubjectFile, Error> {
    let text = ctx.open_config(stored)?;
    let endpoint = Endpoint::from_file(&text)?;
    Ok(SubjectFile { source_id: source_id.to_owned(), text, endpoint })
}
