//! Runs a diff and interprets its result, for every command that needs one.

mod client;
mod json;
mod meter;
mod report;
mod script;

pub(crate) use client::{DiffClient, DiffDetail};
pub(crate) use json::format_report;
pub(crate) use meter::DiffRate;
pub(crate) use report::{DiffReport, object_state_name, percent_read, state_name, waiting_reason};
pub(crate) use script::ScriptFile;

use dm_proto::error::shell_word;

/// The part of a task that a diff compares. An empty list selects all.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiffScope {
    pub task: String,
    pub sources: Vec<String>,
    pub tables: Vec<String>,
}

impl DiffScope {
    /// Returns the command line for these sources and tables, followed by `flags`.
    pub(crate) fn command(&self, flags: &str) -> String {
        let mut command = self.task_command("");
        for (flag, names) in [("-s", &self.sources), ("--tables", &self.tables)] {
            if !names.is_empty() {
                command.push_str(&format!(" {flag} {}", shell_word(&names.join(","))));
            }
        }
        format!("{command} {flags}").trim_end().to_owned()
    }

    /// Returns the command line for the entire task, followed by `flags`.
    pub(crate) fn task_command(&self, flags: &str) -> String {
        format!("dmctl diff {} {flags}", shell_word(&self.task)).trim_end().to_owned()
    }

    #[must_use]
    pub(crate) fn with_tables(&self, tables: Vec<String>) -> Self {
        Self { task: self.task.clone(), sources: self.sources.clone(), tables }
    }
}
