//! The failures of DDL under the task's `transform`.
use dm_proto::error::Code;
use dm_schema::{TableName, quote_identifier};
use dm_worker_core::{
    checkpoint::reload_command,
    rules::{DROP_PARENT_ADVICE, Rules},
    tables::latin1_definition_advice,
};
use dm_worker_db::failure::Failure;

use super::selects_values;

/// Builds the failure for a statement after which the rules no longer fit `table`. `new_name` is the table's name after
/// the statement.
pub(crate) fn rule_conflict(rules: &Rules, table: &TableName, new_name: &TableName, reason: &str) -> Failure {
    let message = format!("the task's rules do not allow this statement on {table}: {reason}");
    let failure = Failure::new(Code::TransformDdl, message);

    let steps = format!(
        "To copy the table again, {}. If the task does not heal its tables, it stops here again: run {}, \
         then `binlog skip`. {DROP_PARENT_ADVICE}",
        restart_steps(rules, table, "adapt the rules to the statement"),
        reload_command(new_name)
    );

    if [table, new_name].into_iter().filter_map(|name| rules.transform.entry_for(name)).any(selects_values) {
        let warning = "Until then the statement cannot be skipped or replaced, because the target could receive \
                       values that the rules exclude or read differently.";
        return failure.workaround(format!("{steps} {warning}")).without_skip();
    }
    failure.workaround(format!(
        "{steps} To continue without the rule instead, use binlog replace to replace the statement with one that is \
         written for the target's table."
    ))
}

/// Builds the failure for a rename after which the task would copy the values that the rules of `base` select. `copy` is
/// a table of an online schema change of `base`.
pub(super) fn renamed_copy(copy: &TableName, base: &TableName, new_name: &TableName) -> Failure {
    let message = format!(
        "the task's rules do not allow this statement on {copy}: it renames a copy of {base} to {new_name}, which has \
         other rules"
    );
    let advice = format!(
        "Run `dmctl stop-task`, give {new_name} the same rules as {base} or exclude it, and start the task again. If \
         the task then stops here again, run {}, then `binlog skip`.",
        reload_command(new_name)
    );
    Failure::new(Code::TransformDdl, message).workaround(advice).without_skip()
}

/// Builds the failure for a statement that gives a latin1 column a default which its reading rules out. Healing cannot
/// resolve it, because a new copy would have the same default.
pub(super) fn garbled_default(rules: &Rules, table: &TableName, column: &str) -> Failure {
    let message = format!(
        "cannot apply the task's rules for {table} to the statement: the default of column {} is not ASCII, and a \
         default cannot be taken as UTF-8",
        quote_identifier(column)
    );
    let target = rules.target_of(table).ok().flatten().unwrap_or_else(|| table.clone());
    Failure::new(Code::SuspectLatin1, message).workaround(format!(
        "{} After a change on the source, drop {target} on the target if it exists, run {}, then `binlog skip`. \
         {DROP_PARENT_ADVICE}",
        latin1_definition_advice(table, column),
        reload_command(table)
    ))
}

/// Returns the steps that give `table` other rules. `change` says what the user must change in them.
pub(super) fn restart_steps(rules: &Rules, table: &TableName, change: &str) -> String {
    // The rules for a table may change only while the target lacks it, and a running task could create it again.
    let target = rules.target_of(table).ok().flatten().unwrap_or_else(|| table.clone());
    format!(
        "run `dmctl stop-task`, drop {target} on the target if it exists, {change}, and start the task again"
    )
}

/// Builds the failure for a statement that would not leave the target table as the rules require. A task that heals
/// creates and copies the table again.
pub(crate) fn unproven_result(rules: &Rules, table: &TableName, reason: &str) -> Result<Failure, Failure> {
    let message = format!("cannot apply the task's rules for {table} to the statement: {reason}");
    let failure = Failure::new(Code::DdlContext, message);

    let target = rules.target_of(table)?;
    let Some(target) = target.filter(|target| !target.is_schema()) else {
        return Ok(failure.workaround(
            "Use binlog replace to replace the statement with one that is written for the target's database.",
        ));
    };
    Ok(failure.workaround(format!(
        "To copy the table again, drop {target} on the target if it exists, run {}, then `binlog skip`. \
         {DROP_PARENT_ADVICE} Alternatively, use binlog replace to replace the statement with one that is written for \
         the target's table, then run `dmctl diff --repair`.",
        reload_command(table)
    )))
}
