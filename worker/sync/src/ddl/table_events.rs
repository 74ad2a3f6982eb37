//! Finds what the steps of a plan do to the rows of target tables, for the record of verified tables.
use std::collections::HashMap;

use dm_schema::{
    Column, Generated, SqlMode, TableDefaults, TableModel, TableName, TypeKind,
    alter_table::{AlterTable, Operation, PartitionOperation},
    charset::is_wide_charset,
    ddl::{DdlKind, DdlStatement, DefinedColumn, defined_columns, parse},
    keeps_values,
    lex::tokenize_or_empty,
    quote_identifier,
};
use dm_worker_core::verification::TableEvent;

use super::{
    facts::{Facts, RuleError},
    plan::{Plan, step_table},
};

/// Returns the events of a plan's steps. There are none for statements that leave all stored values as they are.
pub(super) fn table_events(facts: &Facts<'_>, plan: &Plan) -> Result<Vec<TableEvent>, RuleError> {
    let steps = &plan.steps;
    let may_convert = steps.iter().any(|step| redefines_columns(&String::from_utf8_lossy(&step.sql)));

    let mut models: HashMap<TableName, Option<TableModel>> = HashMap::new();
    let mut events = Vec::new();
    for step in steps {
        let Ok(parts) = parse(&String::from_utf8_lossy(&step.sql), SqlMode::default(), "") else {
            let reason = "the effect of a DDL statement on its rows is unknown";
            events.extend(step_table(step).map(|table| TableEvent::Risk(table, reason.to_owned())));
            continue;
        };

        for part in &parts {
            events.extend(row_movements(part));
            if part.kind != DdlKind::AlterTable {
                continue;
            }

            let Some(table) = part.subject() else { continue };
            if may_convert && !models.contains_key(table) {
                let create = facts.target_create_table(table, None)?;
                models.insert(table.clone(), create.and_then(parse_definition));
            }

            let reason = value_change(part.canonical(), models.entry(table.clone()).or_default());
            let name = part.new_name.as_ref().map_or(table, |new| &new.name);
            events.extend(reason.map(|reason| TableEvent::Risk(name.clone(), reason)));
        }
    }

    // The tool has copied the rows at another time and in another session, and may have omitted some. So every swapped
    // table is at risk, whatever its statements do.
    if let Some(table) = plan.swapped.clone() {
        events.push(TableEvent::Risk(
            table,
            "an online schema change has copied its rows on the source".to_owned(),
        ));
    }
    Ok(events)
}

/// Parses a target table's definition. Returns `None` if it is unsupported; every redefined column then counts as
/// converted.
pub(super) fn parse_definition(create: &str) -> Option<TableModel> {
    TableModel::parse_create(create, SqlMode::default(), "", &TableDefaults::default()).ok()
}

/// Returns whether `sql` has these keywords in a row, outside quotes. [`AlterTable`] has the clauses of an ALTER TABLE.
pub(super) fn has_words(sql: &str, words: &[&str]) -> bool {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    tokens.windows(words.len()).any(|run| run.iter().zip(words).all(|(token, word)| token.is_word(word)))
}

/// Returns whether `sql` is an ALTER TABLE that can give existing columns another type or character set.
pub(super) fn redefines_columns(sql: &str) -> bool {
    AlterTable::recognise(sql).is_some_and(|alter| alter.redefines_columns())
}

/// Returns whether a statement may remove the rows of a partition, or move them to or from another table.
fn may_move_partition_rows(part: &DdlStatement) -> bool {
    let Some(alter) = part.alter_table() else { return false };
    alter.clauses.iter().any(|clause| match clause.operation {
        Operation::Partition(operation) => operation != PartitionOperation::Remove,
        Operation::Unknown | Operation::TableOptions => clause.mentions_any(&["PARTITION"]),
        _ => false,
    })
}

/// Returns the events of a statement that removes rows or moves them to another name.
fn row_movements(part: &DdlStatement) -> Vec<TableEvent> {
    let Some(table) = part.subject() else { return Vec::new() };
    if let Some(new) = &part.new_name {
        return vec![TableEvent::Renamed { from: table.clone(), to: new.name.clone() }];
    }

    let received = |from: &TableName, to: &TableName| TableEvent::RowsReceived {
        from: Some(from.clone()),
        to: to.clone(),
    };
    match part.kind {
        DdlKind::DropTable | DdlKind::DropDatabase => vec![TableEvent::Dropped(table.clone())],
        DdlKind::TruncateTable => vec![TableEvent::Truncated(table.clone())],
        DdlKind::AlterTable if may_move_partition_rows(part) => match part.tables.as_slice() {
            [_, other] => vec![received(table, other), received(other, table)],
            _ => vec![TableEvent::RowsRemoved],
        },
        DdlKind::CreateIndex => Vec::new(),
        _ if part.is_create_or_replace() => vec![TableEvent::Dropped(table.clone())],
        _ => Vec::new(),
    }
}

/// Applies an ALTER TABLE to `model`, and describes the stored values that each server derives on its own, if any.
fn value_change(sql: &str, model: &mut Option<TableModel>) -> Option<String> {
    let before = model.clone();
    if let Some(table) = model
        && table.apply_alter(sql, SqlMode::default()).is_err()
    {
        *model = None;
    }
    let is_kept = |old: &str, new: &str| {
        let columns =
            before.as_ref().and_then(|m| m.column(old)).zip(model.as_ref().and_then(|m| m.column(new)));
        columns.is_some_and(|(old, new)| keeps_values(old, new))
    };

    let alter = AlterTable::recognise(sql)?;
    if alter.ignores_duplicates() {
        return Some("ALTER IGNORE TABLE may have removed rows".to_owned());
    }

    let keeps_all =
        |table: &TableModel| table.columns.iter().all(|column| is_kept(&column.name, &column.name));
    if alter.has(Operation::ConvertCharset) && !before.as_ref().is_some_and(keeps_all) {
        return Some("ALTER TABLE converted its character set".to_owned());
    }

    for DefinedColumn { column, previous, .. } in defined_columns(sql) {
        let verb = match previous {
            Some(previous) if !is_kept(&previous, &column.name) => "converted",
            None if is_computed(&column) => "computed",
            _ => continue,
        };
        return Some(format!("ALTER TABLE {verb} the values of column {}", quote_identifier(&column.name)));
    }
    None
}

/// Returns whether the existing rows get computed values in a new column.
fn is_computed(column: &Column) -> bool {
    // MySQL requires parentheses around the constant default of a TEXT column, so a string in parentheses is no
    // expression.
    let is_expression =
        |default: &str| default.contains('(') && !default.trim_start_matches('(').starts_with(['\'', '_']);
    let kind = column.ty.kind;

    // Servers can convert a literal with escapes or non-ASCII characters differently, and their definitions do not show
    // the result exactly. Such a default therefore counts as computed.
    let is_converted = |default: &str| {
        let is_plain =
            default.is_ascii() && !default.contains('\\') && !default.to_lowercase().contains("x'");
        let is_unprintable = kind.is_text_or_blob()
            || kind.is_binary()
            || column.charset.as_deref().is_some_and(is_wide_charset);
        (is_unprintable && !is_plain) || default.chars().any(|c| c.len_utf16() > 1)
    };

    let is_clock = matches!(column.ty.kind, TypeKind::Timestamp | TypeKind::DateTime)
        && column.default.as_deref().is_some_and(|default| !default.starts_with('('));
    column.generated == Generated::Stored
        || column.auto_increment
        || column.default.as_deref().is_some_and(is_converted)
        || (column.default.as_deref().is_some_and(is_expression) && !is_clock)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes_values(clause: &str) -> bool {
        let mut model = parse_definition(
            "CREATE TABLE t (i int(11), u int unsigned NOT NULL, s varchar(9), d decimal(6,2), e enum('a','b'), \
             b binary(2), at datetime(3), g int AS (i + 1) STORED) CHARSET=latin1",
        );
        value_change(&format!("ALTER TABLE `d`.`t` {clause}"), &mut model).is_some()
    }

    #[test]
    fn conversions_and_computed_columns_are_risks() {
        for clause in [
            "MODIFY i smallint",
            "MODIFY i bigint unsigned",
            "MODIFY i int NOT NULL",
            "MODIFY u int",
            "CHANGE s z varchar(8)",
            "MODIFY s char(9)",
            "MODIFY s varchar(9) CHARSET utf8mb4",
            "CONVERT TO CHARACTER SET utf8mb4",
            "MODIFY d decimal(6,3)",
            "MODIFY e enum('b','a')",
            "MODIFY b binary(3)",
            "MODIFY at datetime",
            "MODIFY g int AS (i + 2) STORED",
            "ADD n int AS (i * 2) STORED",
            "ADD n int DEFAULT (i * 2)",
            "ADD n int AUTO_INCREMENT PRIMARY KEY",
            "MODIFY unknown int",
        ] {
            assert!(changes_values(clause), "{clause}");
        }
    }

    #[test]
    fn widening_and_plain_changes_are_not_risks() {
        for clause in [
            "MODIFY i int COMMENT 'CONVERT TO'",
            "MODIFY u bigint",
            "CHANGE s z varchar(90)",
            "MODIFY s text",
            "MODIFY d decimal(8,3)",
            "MODIFY e enum('a','b','c')",
            "MODIFY at datetime(6)",
            "CONVERT TO CHARACTER SET latin1",
            "DEFAULT CHARSET utf8mb4",
            "ADD n varchar(3) NOT NULL DEFAULT '(a)'",
            "ADD n datetime(3) DEFAULT NOW(3)",
            "ADD n int AS (i * 2) VIRTUAL",
            "DROP s, ADD UNIQUE KEY (i)",
        ] {
            assert!(!changes_values(clause), "{clause}");
        }
    }
}
