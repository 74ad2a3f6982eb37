//! The reasons for which a task cannot resume with other rules, and their advice.
use dm_proto::{advice::Advice, config::SubtaskConfig, error::Code};
use dm_schema::{TableName, quote_identifier};
use dm_worker_db::failure::Failure;

use super::record::StoredTransform;
use crate::{checkpoint::reload_command, rules::DROP_PARENT_ADVICE};

/// Why the stored rules must stay.
pub(super) enum Refusal {
    /// A rule for all tables has changed in the described way.
    CommonRule(&'static str),
    /// A new or changed entry names a table that the task does not migrate.
    UnknownTable(TableName),
    /// The entry of a source table has lost its condition or an excluded column.
    LiftedRestriction(TableName),
    /// The entry of a table has changed, and the target has that table.
    CopiedTable { source: TableName, target: TableName },
    /// The latin1 choice for a column has changed, and the target has values that depend on it.
    CopiedValues { source: TableName, target: TableName, column: String },
}

impl Refusal {
    pub(super) fn into_failure(self, subtask: &SubtaskConfig, stored: &StoredTransform) -> Failure {
        let restore = if subtask.is_from_migrate {
            "Run the command again with the stored rules."
        } else {
            "Restore the stored rules in the task file."
        };

        let (reason, remedy, alternative) = match self {
            Self::UnknownTable(table) => return unknown_table(subtask, &table),
            Self::CommonRule(reason) => (reason.to_owned(), restore, start_over_advice(subtask)),
            Self::LiftedRestriction(table) => (
                format!("table {table} would get rows or columns that were left behind"),
                restore,
                start_over_advice(subtask),
            ),
            Self::CopiedTable { source, target } => (
                format!("the rule for table {source} has changed, and the target has that table"),
                restore,
                copy_again_advice(subtask, &source, &target),
            ),
            Self::CopiedValues { source, target, column } => (
                format!(
                    "the latin1 choice for column {} has changed, and the target's table {target} has values outside \
                     ASCII that were copied in the other way",
                    quote_identifier(&column)
                ),
                "Keep the column's stored choice, or choose convert if it has none.",
                copy_again_advice(subtask, &source, &target),
            ),
        };

        let stated = if stored.rules.is_empty() {
            "It was started without rules".to_owned()
        } else {
            // The rules have a line of their own, so that dmctl can print them without wrapping.
            format!("Its stored rules are:\n{}", stored.rules.spelled_for(subtask))
        };
        let message = format!("task {} cannot resume with other rules: {reason}. {stated}", subtask.task);
        let advice = format!("{remedy} {}", alternative.unwrap_or_default());
        Failure::new(Code::TransformChanged, message)
            .workaround(Advice::from(advice.trim_end()).for_task(&subtask.task))
    }
}

/// Returns `None` for `dmctl migrate`, which adds its own steps, because they depend on where its cluster runs.
fn start_over_advice(subtask: &SubtaskConfig) -> Option<String> {
    if subtask.is_from_migrate {
        return None;
    }
    let steps = "To start over with the new rules, run `stop-task`, drop the copied tables on the target, then run \
                 `start-task --remove-meta`.";
    Some(format!("{steps} {DROP_PARENT_ADVICE}"))
}

fn copy_again_advice(subtask: &SubtaskConfig, source: &TableName, target: &TableName) -> Option<String> {
    // A reload needs the binlog stream.
    if !subtask.task_mode.syncs() {
        return start_over_advice(subtask);
    }
    // The task is stopped first, because it would otherwise create the dropped table again by its stored rule.
    Some(format!(
        "To copy the table by its new rule instead, run `stop-task`, drop {target} on the target, start the task with \
         that rule, then run {}. {DROP_PARENT_ADVICE}",
        reload_command(source)
    ))
}

/// With a misspelt name, the task would copy what the rule was to exclude.
fn unknown_table(subtask: &SubtaskConfig, table: &TableName) -> Failure {
    let message = format!(
        "a rule names the table {table}, which the task does not migrate from source {}",
        subtask.source_id
    );
    Failure::new(Code::TransformRefused, message)
        .workaround("Correct the name, which is that on the source, or remove the rule.")
}
