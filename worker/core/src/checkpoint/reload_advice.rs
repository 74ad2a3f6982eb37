//! Workarounds for a task that cannot resume from its checkpoint, so that its tables have to be reloaded.
use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use dm_proto::{
    advice::{Advice, Mark, REPAIR_ALTERNATIVE},
    config::TaskMode,
    error::{Code, shell_word},
};
use dm_schema::TableName;
use dm_worker_db::{
    failure::Failure,
    source::{SourceCatalog, format_start_time},
};
use tracing::warn;

use crate::{context::SubtaskContext, rules::Rules};

/// A longer list would bury the rest of the workaround.
const MAX_LISTED_TABLES: usize = 20;
/// Limits how long the failure is delayed, because the source itself may be what has failed.
const LIST_TABLES_TIMEOUT: Duration = Duration::from_secs(5);

/// The failures after which the target is intact, but the task cannot read the changes since its checkpoint.
const LOST_BINLOG_CODES: [Code; 4] =
    [Code::SourceLacksTransactions, Code::SourceIdentityChanged, Code::BinlogCorrupt, Code::EventUnsupported];

/// Returns the instructions for starting at the present and repairing the rows. `dmctl migrate` omits this sentence.
fn repair_instructions() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!(
        "{REPAIR_ALTERNATIVE}, unless table definitions have changed since the checkpoint: run \
         `dmctl stop-task`, set `task-mode: incremental` in the task file, run \
         `dmctl start-task --remove-meta --start-time={}`, then run `dmctl diff --repair`.",
        format_start_time(now.as_secs())
    )
}

/// Returns the instructions for reloading a task's tables.
pub fn reload_instructions() -> &'static str {
    Code::LoadNotRestartable.entry().workaround
}

/// Returns the instructions for a source whose binlog history differs from the history that was replicated.
pub(crate) fn diverged_source_instructions() -> &'static str {
    Code::SourceLacksTransactions.entry().workaround
}

/// Completes a workaround that advises a reload: offers a repair where that can replace it, and names the task's target
/// tables if they can be listed. `is_loaded` is whether the subtask has finished its load.
pub async fn complete_reload_advice(failure: Failure, context: &SubtaskContext, is_loaded: bool) -> Failure {
    if !failure.advises_reload {
        return failure;
    }
    if context.switch_position().is_some() {
        // The subtask cannot load, and its target may be the only intact copy, so the advice to reload is replaced.
        return failure.workaround("The application is not affected, but the target no longer follows it. Do not empty any table. If the source \
             has failed over, make its address lead to the previous server and run `resume-task`. Otherwise finish the cutover.");
    }

    let lacks_binlog = LOST_BINLOG_CODES.iter().any(|code| failure.error.is(*code));
    // The repair begins with an incremental task, which cannot have a `transform`.
    let can_repair = context.subtask.transform.is_empty() && copies_rows_unchanged(context);
    let failure = if lacks_binlog && is_loaded && context.subtask.task_mode.syncs() && can_repair {
        failure.edit_workaround(|advice| advice + " " + repair_instructions())
    } else {
        failure
    };

    let names = match tokio::time::timeout(LIST_TABLES_TIMEOUT, list_target_tables(context)).await {
        Ok(Ok(names)) if !names.is_empty() => names,
        Ok(Ok(_)) => return failure,
        Ok(Err(error)) => {
            warn!(%error, "cannot list the tables to reload");
            return failure;
        }
        Err(_) => {
            warn!("timed out listing the tables to reload");
            return failure;
        }
    };
    failure.edit_workaround(|advice| {
        let advice = if reload_restores_all_rows(context) && names.len() <= MAX_LISTED_TABLES {
            with_truncate_statements(&advice, &names)
        } else {
            advice
        };
        advice + format!(" The copied tables on the target are {}.", format_table_list(&names))
    })
}

/// Returns whether a new load would copy every row again. Otherwise the user has to decide which rows to delete.
fn reload_restores_all_rows(context: &SubtaskContext) -> bool {
    matches!(context.subtask.task_mode, TaskMode::All | TaskMode::Full) && copies_rows_unchanged(context)
}

/// Returns whether each target table should have exactly the rows of one source table.
fn copies_rows_unchanged(context: &SubtaskContext) -> bool {
    let subtask = &context.subtask;
    context.other_subtasks.is_empty()
        && subtask.routes.is_empty()
        && subtask.filters.is_empty()
        && subtask.expressions.is_empty()
        && subtask.mydumper.condition.is_none()
        && subtask.mydumper.tables == Default::default()
}

/// Inserts the statements that empty `tables` into the instructions for a reload.
fn with_truncate_statements(advice: &Advice, tables: &[String]) -> Advice {
    let sql = tables.iter().map(|table| format!("TRUNCATE TABLE {table};")).collect::<Vec<_>>().join(" ");
    let statements = format!(" with \"SET foreign_key_checks = 0; {sql} SET foreign_key_checks = 1;\"");
    advice.replace_marked(Mark::TruncateStatements, |_| Advice::from(&statements))
}

/// Returns the sorted, distinct target names of the source's migrated tables.
async fn list_target_tables(context: &SubtaskContext) -> Result<Vec<String>, Failure> {
    let rules = Rules::for_attempt(context)?;
    let tables = SourceCatalog::new(Arc::clone(&context.source)).list_tables().await?;
    let mut names = Vec::new();
    for table in tables {
        names.extend(rules.target_of(&table)?.map(|target| target.to_string()));
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

fn format_table_list(names: &[String]) -> String {
    let first = names[..names.len().min(MAX_LISTED_TABLES)].join(", ");
    match names.len().saturating_sub(MAX_LISTED_TABLES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Returns the steps that copy one table again, as the end of a sentence. `table` is its source or target name.
pub fn reload_table_steps(table: &TableName) -> String {
    format!("run {}, then `resume-task`", reload_command(table))
}

/// Returns the command that reloads a table, in backticks.
pub fn reload_command(table: &TableName) -> String {
    format!("`dmctl reload --tables {} --yes`", shell_word(&format!("{}.{}", table.schema, table.table)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reload_errors_are_marked_and_long_table_lists_are_truncated() {
        for code in [Code::LoadNotRestartable, Code::SourceLacksTransactions, Code::MetaMissingAtTarget] {
            assert!(Failure::new(code, "").advises_reload, "{code:?}");
            assert!(code.error("").workaround.has_mark(Mark::TruncateStatements), "{code:?}");
        }
        let name = |i| format!("`a`.`t{i}`");
        assert_eq!(format_table_list(&[name(1), name(2)]), "`a`.`t1`, `a`.`t2`");
        let many: Vec<String> = (0..MAX_LISTED_TABLES + 3).map(name).collect();
        assert!(format_table_list(&many).ends_with("`a`.`t19` and 3 more"));
    }
}
