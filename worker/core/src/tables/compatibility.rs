//! Checks that the rows of a source table can be written to its target table, and builds the errors if they
//! cannot.
use dm_binlog::TableMap;
use dm_proto::{
    advice::Advice,
    error::{Code, Scope, shell_word},
};
use dm_schema::{ALLOW_ZERO_DATES_SQL, MisfitKind, TableModel, TableName, WriteError, is_transactional};
use dm_worker_db::failure::{Failure, TableDefect};

use super::latin1_advice::{
    latin1_choice_advice, latin1_definition_advice, not_utf8_advice, replicated_value_advice,
};

/// Converts a row writer's error into a failure with a matching code and workaround.
pub fn unwritable_table_error(source: &TableName, target: &TableName, error: WriteError) -> Failure {
    let message = format!("cannot write rows of {source} to {target} on the target");
    let failure = match &error {
        // A skip would lose the row, and the next value of the column would stop the task again.
        WriteError::DoesNotFit(misfit) if misfit.kind == MisfitKind::SuspectLatin1 => {
            Failure::new(Code::SuspectLatin1, message)
                .workaround(latin1_choice_advice(source, &misfit.column))
                .without_skip()
        }
        WriteError::DoesNotFit(misfit) if misfit.kind == MisfitKind::Latin1Definition => {
            Failure::new(Code::SuspectLatin1, message)
                .workaround(latin1_definition_advice(source, &misfit.column))
                .without_skip()
        }
        WriteError::DoesNotFit(misfit) if misfit.kind == MisfitKind::NotUtf8 => {
            Failure::new(Code::ValueNotRepresentable, message)
                .workaround(not_utf8_advice(source, &misfit.column))
        }
        WriteError::DoesNotFit(misfit) if misfit.remedy.is_some() => {
            Failure::new(Code::ValueNotRepresentable, message)
                .workaround(misfit.remedy.clone().unwrap_or_default())
        }
        WriteError::DoesNotFit(misfit) => {
            let column = &misfit.column;
            let target_column = &misfit.target_column;
            let remedy = format!(
                "Change column {target_column} of {target} on the target to the type of column {column} \
                 of {source}, or to a wider type, then run `resume-task`."
            );
            Failure::new(Code::ValueTruncated, message)
                .workaround(remedy)
                .table_defect(target.quoted(), TableDefect::Narrow(Some(column.clone())))
        }
        WriteError::Extracted { .. } => Failure::new(Code::ExtractColumn, message),
        WriteError::NoTargetColumn { column, .. } => Failure::new(Code::ColumnCountMismatch, message)
            .workaround(format!("Add column {column} to {target} on the target, then run `resume-task`."))
            .table_defect(target.quoted(), TableDefect::Missing),
        _ => Failure::new(Code::ColumnCountMismatch, message).workaround(tracked_definition_advice(source)),
    };
    let scope = if failure.error.is(Code::SuspectLatin1) { Scope::Upstream } else { Scope::Downstream };
    failure.cause(error.text_with_values()).scope(scope)
}

/// Returns the advice for a source table whose tracked definition may be wrong.
pub fn tracked_definition_advice(source: &TableName) -> String {
    let [schema, table] = [source.schema.as_str(), &source.table].map(shell_word);
    format!(
        "If the tracked definition is wrong, save the CREATE TABLE statement that applied before this position in a \
         file, run `binlog-schema update TASK {schema} {table} FILE`, then run `resume-task`."
    )
}

/// Fails for a system-versioned table. Its row events include the history, in columns that its definition
/// hides.
pub(super) fn reject_system_versioned(source: &TableModel) -> Result<(), Failure> {
    if !source.system_versioned {
        return Ok(());
    }
    let message = format!("table {} is system-versioned, and its history cannot be replicated", source.name);
    Err(Failure::new(Code::EventUnsupported, message)
        .workaround("Exclude the table with `block-allow-list`.")
        .without_skip())
}

/// Fails if the source table is system-versioned, or if the target table is non-transactional, which rules
/// out applying rows exactly once.
pub fn check_replicable(source: &TableModel, target: &TableModel) -> Result<(), Failure> {
    reject_system_versioned(source)?;
    match &target.engine {
        Some(engine) if !is_transactional(engine) => Err(Failure::new(
            Code::EventUnsupported,
            format!(
                "table {} on the target has the non-transactional engine {engine}, so rows could be \
                 applied twice",
                target.name
            ),
        )
        .scope(Scope::Downstream)
        .workaround(format!(
            "Run \"{ALLOW_ZERO_DATES_SQL}; ALTER TABLE {} ENGINE=InnoDB;\" on the target, then run `resume-task`.",
            target.name
        ))
        .without_skip()),
        _ => Ok(()),
    }
}

/// Returns [`unwritable_table_error`], with extra advice for a character set mismatch if `map` has no
/// character sets. The tracked definition may then be wrong, and altering the target to match it would
/// corrupt the text.
pub(super) fn unwritable_event_error(
    task: &str,
    source_id: &str,
    name: &TableName,
    target: &TableName,
    error: WriteError,
    map: &TableMap,
) -> Failure {
    let advice = if logs_charsets(map) { None } else { Some(unlogged_charset_advice(task, source_id, name)) };
    unwritable_value_error(name, target, error, advice.as_deref())
}

/// Returns whether the table map includes the character sets of its columns.
pub(super) fn logs_charsets(map: &TableMap) -> bool {
    map.columns.iter().any(|c| c.charset.is_some())
}

/// Returns the advice for a character set mismatch on a source that does not log character sets.
pub(super) fn unlogged_charset_advice(task: &str, source_id: &str, name: &TableName) -> String {
    let [task, source_id, schema, table] = [task, source_id, &name.schema, &name.table].map(shell_word);
    format!(
        "First check whether the column had this character set when the row was written, because the \
         source does not log it. If the column was altered later, leave the target unchanged: save the \
         earlier CREATE TABLE statement in a file, run `dmctl binlog-schema update {task} {schema} \
         {table} FILE -s {source_id}`, and run `resume-task`."
    )
}

/// Returns [`unwritable_table_error`]. For a character set mismatch, `advice` is put before the usual
/// workaround.
pub fn unwritable_value_error(
    name: &TableName,
    target: &TableName,
    error: WriteError,
    advice: Option<&str>,
) -> Failure {
    let is_charset_mismatch =
        matches!(&error, WriteError::DoesNotFit(misfit) if misfit.kind == MisfitKind::Charset);
    let latin1_advice = match &error {
        WriteError::DoesNotFit(misfit) => replicated_value_advice(name, misfit.kind),
        _ => None,
    };

    let failure = unwritable_table_error(name, target, error);
    if let Some(steps) = latin1_advice {
        return failure.edit_workaround(|usual| usual + " " + steps.as_str());
    }
    match advice {
        Some(advice) if is_charset_mismatch => {
            failure.edit_workaround(|usual| Advice::from(advice) + " Otherwise: " + usual)
        }
        _ => failure,
    }
}
