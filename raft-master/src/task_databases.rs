//! The databases that a task's file names.
use std::collections::BTreeSet;

use dm_proto::config::TaskConfig;

/// The databases of a task. They come from its rules, so that no server has to be queried.
#[derive(Debug, Default)]
pub struct TaskDatabases {
    /// The names and patterns that the task selects. Empty if any source has no such selection.
    pub selected: BTreeSet<String>,
    /// The databases on the target to which routes lead.
    pub routed: BTreeSet<String>,
}

impl TaskDatabases {
    /// Collects the databases of all sources of `task`.
    pub fn of(task: &TaskConfig) -> Self {
        let mut databases = Self::default();
        let mut has_unrestricted_source = false;
        for subtask in &task.subtasks {
            let rules = &subtask.block_allow;
            if rules.do_dbs.is_empty() {
                has_unrestricted_source |= rules.do_tables.is_empty();
                databases.selected.extend(rules.do_tables.iter().map(|pattern| pattern.schema.clone()));
            } else {
                databases.selected.extend(rules.do_dbs.iter().cloned());
            }
            databases.routed.extend(subtask.routes.iter().map(|route| route.target_schema.clone()));
        }

        if has_unrestricted_source {
            databases.selected.clear();
        }
        databases
    }
}
