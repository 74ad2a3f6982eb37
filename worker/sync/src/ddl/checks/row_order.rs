//! Statements whose result depends on the physical order of existing rows. Only InnoDB tables with a key that sorts
//! alike have the same order on the source and the target.
use dm_proto::error::Code;
use dm_schema::{
    Key, KeyPart, SqlMode, TableModel, TableName,
    alter_table::AlterTable,
    ddl::{DefinedColumn, defined_columns},
    quote_identifier,
};
use dm_target::DdlStep;
use dm_worker_core::{checkpoint::reload_table_steps, transaction::Statement};
use dm_worker_db::failure::Failure;

use super::partitions::sorts_alike;
use crate::ddl::{
    facts::{Facts, RuleError},
    normalise::source_engine::is_non_transactional,
    plan::step_table,
};

/// Rejects an ALTER TABLE that numbers existing rows or deletes duplicates, if the row order matters and may
/// differ between the servers.
pub(crate) fn check_row_order(
    facts: &Facts<'_>,
    steps: &[DdlStep],
    statement: &Statement,
) -> Result<(), RuleError> {
    for step in steps {
        let Some(table) = step_table(step) else { continue };
        let sql = String::from_utf8_lossy(&step.sql);
        let reason = if let Some(effect) = order_dependent_effect(facts, &table, &sql, statement)? {
            format!(
                "{table} has no key that sorts alike on both servers or is not InnoDB on the source, so the order of its \
                 rows on each server decides {effect}"
            )
        } else if inherits_auto_increment_counter(facts, &table, &sql)? {
            format!(
                "each server numbers the rows of {table} from the AUTO_INCREMENT counter of its own table"
            )
        } else {
            continue;
        };

        let advice = format!(
            "To copy the table again with the source's values, {}. If the rows may differ, use binlog \
             replace to replace the statement with itself.",
            reload_table_steps(&table)
        );
        return Err(Failure::new(Code::DdlContext, reason).workaround(advice).into());
    }
    Ok(())
}

/// Describes what a different row order on the target would change in a statement's result. Returns `None` if
/// the order is the same or does not matter.
fn order_dependent_effect(
    facts: &Facts<'_>,
    table: &TableName,
    sql: &str,
    statement: &Statement,
) -> Result<Option<&'static str>, RuleError> {
    const NO_AUTO_VALUE_ON_ZERO: u64 = 1 << 19;
    let Some(alter) = AlterTable::recognise(sql) else { return Ok(None) };
    let ignores = alter.ignores_duplicates();
    let numbered = defined_columns(sql).into_iter().find(|d| d.column.auto_increment);
    if !ignores && numbered.is_none() {
        return Ok(None);
    }

    let Some(before) = facts.target_table(table)? else { return Ok(None) };
    if has_same_row_order(facts, statement, table, before)? {
        return Ok(None);
    }

    let has_rows = |clauses: String| facts.target_finds_row(table, &clauses);
    const NUMBERING_EFFECT: &str = "which row gets which AUTO_INCREMENT value";
    let is_new = |d: &DefinedColumn| d.previous.is_none() && before.column(&d.column.name).is_none();
    if numbered.as_ref().is_some_and(is_new) && facts.target_has_rows(table)? {
        return Ok(Some(NUMBERING_EFFECT));
    }

    let converted = numbered.and_then(|d| before.column(&d.previous?));
    if let Some(column) = converted.filter(|column| !column.auto_increment) {
        let name = quote_identifier(&column.name);
        let or_zero = if statement.sql_mode.bits() & NO_AUTO_VALUE_ON_ZERO == 0 {
            format!(" OR {name} = 0")
        } else {
            String::new()
        };
        if has_rows(format!("WHERE {name} IS NULL{or_zero}"))? {
            return Ok(Some(NUMBERING_EFFECT));
        }
    }

    let mut after = before.clone();
    if ignores && after.apply_alter(sql, SqlMode::default()).is_ok() {
        for key in after.unique_keys().filter(|key| !before.keys.contains(key)) {
            if has_rows(duplicate_search_clauses(key, before))? {
                return Ok(Some("which of the duplicates ALTER IGNORE keeps"));
            }
        }
    }
    Ok(None)
}

/// Returns whether the source and the target are certain to store a table's rows in the same order.
fn has_same_row_order(
    facts: &Facts<'_>,
    statement: &Statement,
    name: &TableName,
    target: &TableModel,
) -> Result<bool, RuleError> {
    let (Some((key, columns)), Some(part)) = (target.identity_key(), statement.statements.last()) else {
        return Ok(false);
    };
    if is_non_transactional(facts, part, None)? {
        return Ok(false);
    }

    let Some(source) = part.subject() else { return Ok(true) };

    // A key that descends only on the source reverses the order of the rows. MySQL 5.7 ignores DESC, so a key of such a
    // source never descends.
    let descends = |key: &Key| key.parts.iter().any(|part| part.descending);
    let on_source = facts.table_before(source)?;
    let source_descends =
        on_source.as_ref().and_then(TableModel::identity_key).is_some_and(|(key, _)| descends(key));
    if source_descends && !descends(key) && !facts.source_is_mysql_57() {
        return Ok(false);
    }

    for column in columns.iter().filter_map(|index| target.columns.get(*index)) {
        if column.ty.kind.is_text() && !sorts_alike(facts, source, name, column)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a new column takes over the AUTO_INCREMENT counter of an existing column in a table with
/// rows. The counters can differ, because rolled back and ignored rows advance only the source's.
fn inherits_auto_increment_counter(
    facts: &Facts<'_>,
    table: &TableName,
    sql: &str,
) -> Result<bool, RuleError> {
    let defined = defined_columns(sql);
    let Some(new) = defined.iter().find(|d| d.column.auto_increment && d.previous.is_none()) else {
        return Ok(false);
    };
    let mut modified = defined.iter().filter_map(|d| d.previous.as_deref()).peekable();
    if modified.peek().is_none() {
        return Ok(false);
    }

    let before = facts.target_table(table)?.filter(|before| before.column(&new.column.name).is_none());
    let had_counter =
        |name| before.and_then(|before| before.column(name)).is_some_and(|old| old.auto_increment);
    Ok(modified.any(had_counter) && facts.target_has_rows(table)?)
}

/// Returns the clauses that find duplicates of a new key. Any row counts if the key has a column that is not there yet.
fn duplicate_search_clauses(key: &Key, before: &TableModel) -> String {
    let value = |part: &KeyPart| {
        let name = quote_identifier(&before.column(part.column.as_ref()?)?.name);
        Some(part.prefix.map_or_else(|| name.clone(), |length| format!("LEFT({name}, {length})")))
    };
    let Some(values) = key.parts.iter().map(value).collect::<Option<Vec<_>>>() else { return String::new() };

    let not_null = if key.primary {
        String::new()
    } else {
        format!("WHERE {} IS NOT NULL ", values.join(" IS NOT NULL AND "))
    };
    format!("{not_null}GROUP BY {} HAVING COUNT(*) > 1", values.join(", "))
}
