//! Reproduces what the tools' INSERT IGNORE does to the rows that do not fit the shadow table.
use dm_proto::error::{Code, Scope};
use dm_schema::{
    AlterClauses, Column, ColumnAttribute, Key, SqlMode, TableModel, TableName, TypeKind,
    ddl::defined_columns, quote_identifier,
};
use dm_target::DdlStep;
use dm_worker_db::failure::Failure;

use super::swap::{DISABLE_FOREIGN_KEY_CHECKS, Swap};
use crate::ddl::{
    checks::partitions::sorts_alike,
    facts::{Facts, RuleError},
};

const DISABLE_STRICT_MODE: &str =
    "SET sql_mode = REPLACE(REPLACE(@@SESSION.sql_mode, 'STRICT_TRANS_TABLES', ''), 'STRICT_ALL_TABLES', '')";

/// Lets a step replace NULL with the implicit default of its type, if a column with NULL values becomes NOT NULL. Other
/// steps keep the strict mode, in which the target reports a value that it would truncate.
pub(super) fn allow_null_replacement(
    facts: &Facts<'_>,
    target: &TableName,
    step: &mut DdlStep,
) -> Result<(), RuleError> {
    let Some(table) = facts.target_table(target)? else { return Ok(()) };
    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let conditions: Vec<String> = defined_columns(&sql)
        .into_iter()
        .filter(|defined| !defined.column.nullable && !defined.column.auto_increment)
        .filter_map(|defined| table.column(&defined.previous?).filter(|old| old.nullable))
        .map(|old| format!("{} IS NULL", quote_identifier(&old.name)))
        .collect();

    if conditions.is_empty() || !has_rows(facts, target, &format!("WHERE {}", conditions.join(" OR ")))? {
        return Ok(());
    }

    // With foreign key checks, a server refuses to change the values of a foreign key's column.
    step.session.extend([DISABLE_STRICT_MODE, DISABLE_FOREIGN_KEY_CHECKS].map(str::to_owned));
    // In place, MariaDB would replace NULL with the column's previous default, so the step must copy the table.
    if let Some(mut clauses) = AlterClauses::parse(&sql) {
        clauses.set_algorithm("COPY");
        step.sql = clauses.to_string().into_bytes();
    }
    Ok(())
}

/// Returns the DELETE of the rows that violate a new unique key, except the first of each value in primary key order.
/// Rejects the swap if the target has such rows, and the source may have kept other rows or has never had them.
pub(super) fn delete_duplicates(
    facts: &Facts<'_>,
    swap: &Swap,
    table: &TableModel,
) -> Result<Option<String>, RuleError> {
    let mut after = table.clone();
    let mut unchanged: Vec<&Column> = table.columns.iter().filter(|column| !column.is_generated()).collect();
    for step in &swap.replay {
        let sql = String::from_utf8_lossy(&step.sql);
        if after.apply_alter(&sql, SqlMode::default()).is_err() {
            // The target already has a part of the result, or will reject the statement, so no row is deleted.
            return Ok(None);
        }
        if let Some(clauses) = AlterClauses::parse(&sql) {
            unchanged.retain(|column| clauses.new_name_of(&column.name) == Some(column.name.as_str()));
        }
    }
    unchanged.retain(|old| after.column(&old.name).is_some_and(|new| keeps_duplicates(old, new)));

    let mut violated = Vec::new();
    let mut unchecked_keys = 0;
    for key in after.unique_keys().filter(|key| !table.unique_keys().any(|old| old.parts == key.parts)) {
        match key_values(key, &unchanged) {
            Some(values) if has_rows(facts, &swap.target, &duplicate_groups(&values))? => {
                violated.push((key, values))
            }
            Some(_) => {}
            None => unchecked_keys += 1,
        }
    }

    let Some((key, values)) = violated.first() else { return Ok(None) };
    let permit = swap
        .deletion
        .as_ref()
        .map_err(|obstacle| duplicates_failure(&swap.target, key, values, &obstacle.to_string()))?;

    let obstacle = if violated.len() + unchecked_keys > 1 {
        Some("several new unique keys decide which rows the source has kept")
    } else {
        deletion_obstacle(facts, swap, table, key)?
    };
    if let Some(obstacle) = obstacle {
        return Err(duplicates_failure(&swap.target, key, values, obstacle).into());
    }

    let order = table.primary_key().into_iter().flat_map(|key| key_columns(table, key));
    let order: Vec<String> = order.map(|column| quote_identifier(&column.name)).collect();
    Ok(Some(delete_statement(permit.table(), values, &order)))
}

/// Returns whether values that are equal in the column `old` are equal in the column `new`.
fn keeps_duplicates(old: &Column, new: &Column) -> bool {
    old.diff(new).into_iter().all(|attribute| {
        matches!(attribute, ColumnAttribute::Default | ColumnAttribute::Nullable | ColumnAttribute::Length)
    })
}

fn key_columns<'t>(table: &'t TableModel, key: &'t Key) -> impl Iterator<Item = &'t Column> {
    key.parts.iter().filter_map(|part| table.column(part.column.as_ref()?))
}

/// Returns the SQL of a key's parts in the table `t`, or `None` if a part is not one of the `columns`.
fn key_values(key: &Key, columns: &[&Column]) -> Option<Vec<String>> {
    let mut values = Vec::new();
    for part in &key.parts {
        let name = part.column.as_ref().filter(|name| columns.iter().any(|column| column.is_named(name)))?;
        values.push(match part.prefix {
            Some(length) => format!("LEFT(t.{}, {length})", quote_identifier(name)),
            None => format!("t.{}", quote_identifier(name)),
        });
    }
    Some(values)
}

/// Returns why the task cannot delete the duplicates of `key` itself, or `None` if it can.
fn deletion_obstacle(
    facts: &Facts<'_>,
    swap: &Swap,
    table: &TableModel,
    key: &Key,
) -> Result<Option<&'static str>, RuleError> {
    const UNKNOWN_ORDER: &str = "the table has no primary key that sorts alike on both servers";
    if swap.is_shared(facts)? {
        return Ok(Some("the table also holds the rows of other source tables"));
    }

    if facts.target_is_tidb() {
        return Ok(Some("TiDB's DDL jobs cannot track a DELETE"));
    }

    let on_source = match swap.original_model()? {
        None => facts.source_table(&swap.real)?.cloned(),
        tracked => tracked,
    };
    let source_key = on_source.as_ref().and_then(TableModel::primary_key);
    let Some((primary, source_key)) = table.primary_key().zip(source_key) else {
        return Ok(Some(UNKNOWN_ORDER));
    };

    // MIN() does not follow the index order of these types.
    let is_unordered =
        |column: &Column| matches!(column.ty.kind, TypeKind::Enum | TypeKind::Set | TypeKind::Bit);
    if primary.parts != source_key.parts
        || primary.parts.iter().any(|part| part.descending || part.prefix.is_some())
        || key_columns(table, primary).any(is_unordered)
    {
        return Ok(Some(UNKNOWN_ORDER));
    }

    for column in key_columns(table, primary).chain(key_columns(table, key)) {
        if column.ty.kind.is_text() && !sorts_alike(facts, &swap.real, &swap.target, column)? {
            return Ok(Some("the servers compare the key's values with different collations"));
        }
    }
    Ok(None)
}

fn has_rows(facts: &Facts<'_>, table: &TableName, clauses: &str) -> Result<bool, RuleError> {
    facts.target_finds_row(table, &format!("AS t {clauses}"))
}

/// Returns the clauses of a SELECT that has one row for each duplicate combination of `values`.
fn duplicate_groups(values: &[String]) -> String {
    format!(
        "WHERE {} IS NOT NULL GROUP BY {} HAVING COUNT(*) > 1",
        values.join(" IS NOT NULL AND "),
        values.join(", ")
    )
}

/// Builds the DELETE that keeps, of the rows with equal `values`, the first by the `order` columns.
///
/// MySQL 5.7 has no window functions, and a self-join without an index takes quadratic time. So each nested query adds
/// the minimum of one more column to the groups.
fn delete_statement(table: &TableName, values: &[String], order: &[String]) -> String {
    let table = table.quoted();
    let aliased = |values: &[String]| {
        Vec::from_iter(values.iter().enumerate().map(|(n, value)| format!("{value} AS v{n}"))).join(", ")
    };
    let matches = |values: &[String]| {
        Vec::from_iter(values.iter().enumerate().map(|(n, value)| format!("{value} = kept.v{n}")))
            .join(" AND ")
    };

    let mut known = values.to_vec();
    let mut kept = format!("SELECT {} FROM {table} AS t {}", aliased(values), duplicate_groups(values));
    for column in order {
        kept = format!(
            "SELECT {}, MIN(t.{column}) AS v{} FROM {table} AS t JOIN ({kept}) AS kept ON {} GROUP BY {}",
            aliased(&known),
            known.len(),
            matches(&known),
            known.join(", ")
        );
        known.push(format!("t.{column}"));
    }
    format!(
        "DELETE t FROM {table} AS t JOIN ({kept}) AS kept ON {} WHERE NOT ({})",
        matches(values),
        matches(&known)
    )
}

fn duplicates_failure(table: &TableName, key: &Key, values: &[String], obstacle: &str) -> Failure {
    let message = format!(
        "cannot complete the online schema change: {table} on the target has duplicates of the new unique key {}, \
         and the task does not delete them because {obstacle}",
        quote_identifier(&key.name)
    );
    Failure::new(Code::DatabaseExecute, message).scope(Scope::Downstream).workaround(format!(
        "List the duplicates on the target with \"SELECT {} FROM {} AS t {};\". In a session with \
         foreign_key_checks = 0, delete or change the rows that the source no longer has, then run `resume-task`.",
        values.join(", "),
        table.quoted(),
        duplicate_groups(values)
    ))
}
