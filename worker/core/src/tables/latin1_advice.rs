//! The advice for latin1 columns whose text may be UTF-8. The pre-check, the load, the stream and the diff share it.
use dm_proto::config::{Latin1Choice, TableTransform, TransformConfig};
use dm_schema::{MisfitKind, TableName};

use crate::checkpoint::reload_table_steps;

/// Returns the steps that choose how a latin1 column is read.
pub fn latin1_choice_advice(table: &TableName, column: &str) -> String {
    format!(
        "If the application has stored UTF-8 in the column, run dmctl migrate with {}. If the text is latin1, run it with \
         {}. Without the column's name, the choice applies to all other latin1 columns. In a task file, set the column \
         to utf8 or convert under the table's `latin1` key in `transform`, and start the task again.",
        choice_flag(table, column, Latin1Choice::Utf8),
        choice_flag(table, column, Latin1Choice::Convert)
    )
}

/// Returns the advice for members or a default that the column's reading rules out.
pub fn latin1_definition_advice(table: &TableName, column: &str) -> String {
    format!(
        "Members and defaults are always converted. Make them ASCII on the source before the copy, or convert the \
         column: run dmctl migrate with {}, or set it to convert under the table's `latin1` key in a task file.",
        choice_flag(table, column, Latin1Choice::Convert)
    )
}

/// Returns the advice for invalid UTF-8 in a latin1 column that is taken as UTF-8.
pub fn not_utf8_advice(table: &TableName, column: &str) -> String {
    format!(
        "Store valid UTF-8 in this value on the source. If the column's text is latin1 after all, copy the table with {}, \
         or with convert under the table's `latin1` key in a task file.",
        choice_flag(table, column, Latin1Choice::Convert)
    )
}

/// Returns the sentences to add to the advice above if the rejected value is in the binlog, where a correction on the
/// source does not change it. Returns `None` for other kinds of mismatches.
pub(super) fn replicated_value_advice(table: &TableName, kind: MisfitKind) -> Option<String> {
    let steps = reload_table_steps(table);
    match kind {
        MisfitKind::SuspectLatin1 => Some(format!(
            "The choice utf8 is refused if the target's column already has text outside ASCII. If only single values \
             are UTF-8, store them as latin1 on the source, {steps}."
        )),
        MisfitKind::NotUtf8 => Some(format!(
            "The binlog keeps the invalid value, so after you correct it on the source, {steps}."
        )),
        _ => None,
    }
}

fn choice_flag(table: &TableName, column: &str, choice: Latin1Choice) -> String {
    let entry = TableTransform {
        schema: table.schema.clone(),
        table: table.table.clone(),
        latin1: [(column.to_owned(), choice)].into(),
        ..TableTransform::default()
    };
    TransformConfig { tables: vec![entry], ..TransformConfig::default() }.to_flags()
}
