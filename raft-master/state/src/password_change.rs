//! Replaces the password or the TLS files of a database account in all stored files at once.
//!
//! The state machine cannot read the files, which may be encrypted. So the leader edits them, and its command takes
//! effect only if the files are still those that the leader has read.
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use dm_proto::raft::{ChangePassword, Hold, Outcome};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    documents::TASK_TEMPLATE,
    outcome::{code, done, refused},
    reencryption::{config_hash, replace_configs},
    state::{State, Subtask},
};

/// The first cluster version that can change a password.
pub const PASSWORD_CHANGES_SINCE: u64 = 14;

/// An object that stores a source or task file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileOwner {
    /// A source, by its ID.
    Source(String),
    /// At least one subtask of this task.
    Task(String),
    /// The record of this task's cutover.
    Cutover(String),
    /// A task template, by its name.
    Template(String),
}

impl fmt::Display for FileOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Source(id) => write!(f, "source {id}"),
            Self::Task(task) => write!(f, "task {task}"),
            Self::Cutover(task) => write!(f, "the cutover of task {task}"),
            Self::Template(name) => write!(f, "{TASK_TEMPLATE} {name}"),
        }
    }
}

/// The stored files that name a database account, each with the objects that have this text.
#[derive(Clone, Debug, Default)]
pub struct LoginFiles(pub BTreeMap<Arc<str>, BTreeSet<FileOwner>>);

impl LoginFiles {
    /// Identifies the texts. Files are replaced by their contents, so it does not matter who owns them.
    pub fn digest(&self) -> Vec<u8> {
        let hashes: Vec<u8> = self.0.keys().flat_map(|file| config_hash(file)).collect();
        xxh3_128(&hashes).to_be_bytes().to_vec()
    }

    fn add(&mut self, file: &Arc<str>, owner: FileOwner) {
        self.0.entry(Arc::clone(file)).or_default().insert(owner);
    }
}

impl State {
    /// Returns the files of all sources, subtasks, cutovers and task templates.
    pub fn login_files(&self) -> LoginFiles {
        let mut files = LoginFiles::default();
        for (id, source) in &self.sources {
            files.add(&source.config, FileOwner::Source(id.clone()));
        }
        for (task, _, subtask) in self.subtasks() {
            files.add(&subtask.config, FileOwner::Task(task.clone()));
        }
        for (task, cutover) in &self.cutovers {
            for file in cutover.task_configs.values() {
                files.add(file, FileOwner::Cutover(task.clone()));
            }
        }
        for (name, text) in self.documents.by_kind(TASK_TEMPLATE) {
            files.add(&text.as_str().into(), FileOwner::Template(name.clone()));
        }
        files
    }

    /// Returns why the file of `owner` cannot change yet. Both reasons end without the operator.
    pub fn password_change_obstacle(&self, owner: &FileOwner) -> Option<String> {
        let is_held = |subtask: &Subtask| subtask.hold == Hold::Waiting;
        let (cutover, has_held_subtask) = match owner {
            FileOwner::Source(id) => {
                (self.unsettled_cutover_on(id), self.tasks_of(id).any(|(_, subtask)| is_held(subtask)))
            }
            FileOwner::Task(name) => {
                let task = self.tasks.get(name);
                (self.cutover_of(name), task.is_some_and(|task| task.subtasks.values().any(is_held)))
            }
            FileOwner::Cutover(task) => (self.cutovers.get(task), false),
            FileOwner::Template(_) => (None, false),
        };

        // The workers' last assignments would not match the new file, and the subtask would be paused as changed.
        if has_held_subtask {
            return Some(format!(
                "the masters were restored, and the workers have not confirmed {owner} yet"
            ));
        }

        // The subtasks would reconnect while the application waits for them. A restored cutover that the servers have
        // not confirmed does not advance, and its confirmation may need the new password.
        let task = &cutover.filter(|cutover| cutover.stage().can_undo())?.status.task;
        if self.has_held_cutover(task) {
            return None;
        }
        Some(format!("a switch of task {task} is running, and can still be undone"))
    }
}

/// Replaces every copy of the files that the command names. Stages, revisions, diffs and relay logs stay as they are.
pub(crate) fn change_password(state: &mut State, command: &ChangePassword) -> Outcome {
    let files = state.login_files();
    let previous_hashes: BTreeSet<_> = command.configs.iter().map(|file| &file.previous_hash).collect();
    let replaced: Vec<_> =
        files.0.iter().filter(|(file, _)| previous_hashes.contains(&config_hash(file))).collect();

    if replaced.is_empty() && command.configs.iter().all(|file| files.0.contains_key(file.config.as_str())) {
        return done(false, 0);
    }
    if files.digest() != command.files_digest {
        return refused(code::INVALID_TRANSITION, "another command has changed a source or a task meanwhile");
    }
    let mut owners = replaced.into_iter().flat_map(|(_, owners)| owners);
    if let Some(obstacle) = owners.find_map(|owner| state.password_change_obstacle(owner)) {
        return refused(code::PASSWORD_CHANGE_TOO_EARLY, obstacle);
    }

    replace_configs(state, &command.configs)
}
