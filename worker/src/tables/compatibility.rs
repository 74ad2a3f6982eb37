//! Whether rows of a source table can be written to the target's table, and what to do where they can't.
use dm_binlog::TableMap;
use dm_proto::error::{Code, Scope, shell_word};
use dm_schema::{TableModel, TableName, WriteError, is_transactional};

use crate::failure::Failure;

/// Why rows of a table can't be written at the target.
pub fn unwritable(source: &TableName, target: &TableName, error: WriteError) -> Failure {
    let message = format!("{source} can't be written to {target}");
    let failure = match &error {
        WriteError::DoesNotFit(misfit) if misfit.remedy.is_some() => {
            Failure::new(Code::ValueNotRepresentable, message)
                .workaround(misfit.remedy.clone().unwrap_or_default())
        }
        WriteError::DoesNotFit(misfit) => {
            let (column, target_column) = (&misfit.column, &misfit.target_column);
            let remedy = format!(
                "Please give column {target_column} of {target} at the target the type that {column} of {source} has, or a wider one, then resume the task."
            );
            Failure::new(Code::ValueTruncated, message).workaround(remedy)
        }
        WriteError::Extracted { .. } => Failure::new(Code::ExtractColumn, message),
        _ => Failure::new(Code::ColumnCountMismatch, message),
    };
    failure.cause(error).scope(Scope::Downstream)
}

/// Rows of a system-versioned table hold its history too, in columns that its definition does not show.
pub fn without_history(source: &TableModel) -> Result<(), Failure> {
    if !source.system_versioned {
        return Ok(());
    }
    let message = format!("{} is system-versioned, and its history can't be replicated", source.name);
    Err(Failure::new(Code::EventUnsupported, message)
        .workaround("Please exclude the table with block-allow-list."))
}

/// Exactly once needs transactions at the target; history rows of the source have no place there.
pub fn usable(source: &TableModel, target: &TableModel) -> Result<(), Failure> {
    without_history(source)?;
    match &target.engine {
        Some(engine) if !is_transactional(engine) => Err(Failure::new(
            Code::EventUnsupported,
            format!(
                "{} at the target has engine {engine}, without transactions: rows could come twice",
                target.name
            ),
        )
        .scope(Scope::Downstream)
        .workaround(format!(
            "Please run ALTER TABLE {} ENGINE=InnoDB at the target and resume the task.",
            target.name
        ))),
        _ => Ok(()),
    }
}

/// As [`unwritable`]. Where the source does not log character sets, the definition by which rows are read may be wrong about them: a
/// target that is altered to fit it would get other characters.
pub fn unwritable_now(
    task: &str,
    source_id: &str,
    name: &TableName,
    target: &TableName,
    error: WriteError,
    map: &TableMap,
) -> Failure {
    let former = (!logs_charsets(map)).then(|| other_charset(task, source_id, name));
    unwritable_value(name, target, error, former.as_deref())
}

/// Whether events say in which character sets their strings are.
pub fn logs_charsets(map: &TableMap) -> bool {
    map.columns.iter().any(|c| c.charset.is_some())
}

/// What to look for where they don't, and a character set is in the way.
pub fn other_charset(task: &str, source_id: &str, name: &TableName) -> String {
    let [task, source_id, schema, table] = [task, source_id, &name.schema, &name.table].map(shell_word);
    format!(
        "Look first whether the column had this character set when the row was written, which the source does not log. If it was \
         altered later, leave the target as it is, write the CREATE TABLE of then into a file, give it to the task with \
         `dmctl binlog-schema update {task} {schema} {table} FILE -s {source_id}`, and resume the task."
    )
}

/// `former`: see [`other_charset`].
pub fn unwritable_value(
    name: &TableName,
    target: &TableName,
    error: WriteError,
    former: Option<&str>,
) -> Failure {
    let of_charset =
        matches!(&error, WriteError::DoesNotFit(misfit) if misfit.why.starts_with("character set "));
    let failure = unwritable(name, target, error);
    match former.filter(|_| of_charset) {
        None => failure,
        Some(former) => {
            let remedy = format!("{former} Else: {}", failure.error.workaround);
            failure.workaround(remedy)
        }
    }
}
