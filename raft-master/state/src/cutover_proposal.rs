//! Builds the record of a new switch, and chooses the names of its reverse tasks and their source.
use dm_proto::{
    pb::{self, CutoverOptions, CutoverStage},
    worker::CutoverRecord,
};

use crate::{cutover::Cutover, state::State};

const MAX_TASK_NAME_CHARS: usize = 53;
const MAX_SOURCE_ID_CHARS: usize = 32;

impl Cutover {
    /// Returns the record that a new switch of `task` would start with, but without an ID.
    pub fn proposed(state: &State, task: &str, options: &CutoverOptions) -> Self {
        let previous = state.cutovers.get(task).filter(|previous| previous.has_idle_side());
        let Self { status, record, mut task_configs } = previous.cloned().unwrap_or_default();
        if let Some(task) = state.tasks.get(task) {
            task_configs
                .extend(task.subtasks.iter().map(|(id, subtask)| (id.clone(), subtask.config.clone())));
        }

        let mut options = CutoverOptions {
            reverse: (options.reverse || options.back) && !options.force,
            ..options.clone()
        };
        options.admins.extend(status.options.into_iter().flat_map(|previous| previous.admins));
        options.admins.sort();
        options.admins.dedup();

        // A later switch keeps the names that an earlier switch has chosen.
        let mut reverse_source = status.reverse_source;
        if options.reverse && reverse_source.is_empty() {
            let reserved = |id: &str| state.cutovers.values().any(|other| other.uses_source(id));
            let is_taken = |id: &String| state.sources.contains_key(id) || reserved(id);
            reverse_source = unused_name(task, "_target", MAX_SOURCE_ID_CHARS, is_taken);
        }
        let mut reverse_tasks = status.reverse_tasks;
        while options.reverse && reverse_tasks.len() < task_configs.len() {
            let is_taken = |name: &String| {
                name == task
                    || state.tasks.contains_key(name)
                    || state.cutover_of(name).is_some()
                    || reverse_tasks.contains(name)
            };
            reverse_tasks.push(unused_name(task, "_reverse", MAX_TASK_NAME_CHARS, is_taken));
        }

        Self {
            status: pb::Cutover {
                task: task.to_owned(),
                options: Some(options),
                reverse_tasks,
                reverse_source,
                foreign_writes: status.foreign_writes,
                ..pb::Cutover::default()
            },
            record: CutoverRecord {
                sources: task_configs.keys().cloned().collect(),
                plan: record.plan,
                ever_switched: record.ever_switched,
                ..CutoverRecord::default()
            },
            task_configs,
        }
    }
}

impl State {
    /// Returns whether a switch of `task` with these options is running and is not being undone.
    pub fn is_switching_with(&self, task: &str, options: &CutoverOptions) -> bool {
        let Some(running) = self.cutovers.get(task) else { return false };
        let stage = running.stage();
        let is_advancing = stage.can_undo()
            || matches!(stage, CutoverStage::CutoverOpening | CutoverStage::CutoverReversing);
        is_advancing && running.status.options == Cutover::proposed(self, task, options).status.options
    }
}

/// Appends `suffix` to `stem`, and a number if that name is taken. Truncates the stem to fit `max_chars`.
fn unused_name(stem: &str, suffix: &str, max_chars: usize, is_taken: impl Fn(&String) -> bool) -> String {
    let candidate = |number: u64| {
        let suffix = if number == 1 { suffix.to_owned() } else { format!("{suffix}_{number}") };
        stem.chars().take(max_chars - suffix.len()).chain(suffix.chars()).collect()
    };
    (1..=u64::MAX).map(candidate).find(|name| !is_taken(name)).unwrap_or_default()
}
