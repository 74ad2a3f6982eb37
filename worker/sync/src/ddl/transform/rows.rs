//! Statements that would give the target the right definition, but other rows than the rules derive from the source's.
use dm_schema::{
    AlterClauses, Column, TableModel, TableName, TextReading, TypeKind, ValueRules,
    ddl::{DdlKind, DefinedColumn, defined_columns},
    keeps_values, quote_identifier,
    reshape::{Strictness, keeps_representation},
};
use dm_worker_core::{added::moves_partition, rules::Rules};
use dm_worker_db::failure::Failure;

use super::{condition_columns, failures::garbled_default, have_same_rules};
use crate::ddl::planning::table_change::TableChange;

/// Returns why the target's rows would not follow the rules after a statement, or `None` if they would. Fails
/// if not even a new copy of the table would follow them.
pub(crate) fn find_row_difference(
    rules: &Rules,
    change: &TableChange<'_>,
) -> Result<Option<String>, Failure> {
    let part = change.part;
    let transform = &rules.transform;
    let Some(table) = part.subject() else { return Ok(None) };
    let converts = transform.rule_for(table).charset().is_some();
    if converts {
        check_defaults(rules, table, change)?;
    }

    let alters = matches!(part.kind, DdlKind::AlterTable | DdlKind::CreateIndex);
    if !alters || transform.config().is_empty() {
        return Ok(None);
    }

    if let [_, other] = part.tables.as_slice()
        && moves_partition(part)
        && !have_same_rules(rules, table, other)
    {
        return Ok(Some(format!("it moves rows between the table and {other}, which has other rules")));
    }

    let has_condition = transform.condition_for(table).is_some();
    if part.ignores_duplicates() && (converts || has_condition) {
        return Ok(Some("ALTER IGNORE TABLE would find other duplicates on the target".to_owned()));
    }

    if has_condition && let Some(reason) = find_selection_change(&condition_columns(rules, table), change) {
        return Ok(Some(reason));
    }
    if converts {
        return find_reading_change(rules, table, change);
    }
    Ok(None)
}

/// Describes how a statement may change which rows match a condition on `columns`, or may depend on the rows that do not
/// match.
fn find_selection_change(columns: &[String], change: &TableChange<'_>) -> Option<String> {
    let (Some(before), Some(after)) = (&change.before, &change.after) else {
        return Some(
            "its effect on the row condition is unknown without the table's previous definition".to_owned(),
        );
    };

    let clauses = AlterClauses::parse(change.part.canonical());
    let defined = defined_columns(change.part.canonical());
    let is_unchanged = |old: &Column| {
        // An unknown collation may be inherited from the database, and a character set resets it to the default.
        let resets_collation = |new: &DefinedColumn| {
            new.column.charset.is_some() && new.previous.as_ref().is_some_and(|name| old.is_named(name))
        };
        if old.collation.is_none() && defined.iter().any(resets_collation) {
            return false;
        }

        let new_name = clauses.as_ref().map_or(Some(old.name.as_str()), |all| all.new_name_of(&old.name));
        new_name
            .and_then(|name| after.column(name))
            .is_some_and(|new| compares_alike(old, new, change.strictness))
    };
    for old in columns.iter().filter_map(|name| before.column(name)) {
        // The value of a generated column also changes with the columns that its expression uses.
        let is_affected = |other: &Column| {
            let is_operand = old.expression.0.to_lowercase().contains(&other.name.to_lowercase());
            (other.is_named(&old.name) || is_operand) && !is_unchanged(other)
        };
        if before.columns.iter().any(is_affected) {
            let name = quote_identifier(&old.name);
            return Some(format!("it redefines column {name}, so other rows may match the row condition"));
        }
    }

    if numbers_rows(before, change) {
        return Some("the source has numbered rows that the target lacks".to_owned());
    }

    let adds_unique_key =
        after.unique_keys().any(|key| !before.unique_keys().any(|old| old.parts == key.parts));
    if change.is_online && adds_unique_key {
        return Some(
            "the online schema change may have removed duplicates of rows that the target lacks".to_owned(),
        );
    }
    None
}

/// Returns whether every condition has the same result for a row before and after a column is redefined.
fn compares_alike(old: &Column, new: &Column, strictness: Strictness) -> bool {
    // Strict mode rejects NOT NULL for a column with NULL values, except that a TIMESTAMP gets the current time.
    let has_no_null = strictness == Strictness::Strict && new.ty.kind != TypeKind::Timestamp;
    let previous = Column { nullable: old.nullable && !has_no_null, ..old.clone() };

    // A longer fraction changes how a value is printed, which a string function in the condition would notice.
    keeps_values(&previous, new)
        && keeps_representation(old, new)
        && (old.ty == new.ty || !new.is_generated())
        && old.charset == new.charset
        && old.collation == new.collation
        && old.expression.0 == new.expression.0
}

/// Returns whether a statement gives a column AUTO_INCREMENT, which assigns values to the existing rows.
fn numbers_rows(before: &TableModel, change: &TableChange<'_>) -> bool {
    let had_counter = |name: &String| before.column(name).is_some_and(|old| old.auto_increment);
    let defined = defined_columns(change.part.canonical());
    defined.iter().any(|new| new.column.auto_increment && !new.previous.as_ref().is_some_and(had_counter))
}

/// Describes how a statement converts or shortens a latin1 column whose bytes are taken as UTF-8. The source treats these
/// bytes as latin1, so the same statement has another result on the target.
fn find_reading_change(
    rules: &Rules,
    table: &TableName,
    change: &TableChange<'_>,
) -> Result<Option<String>, Failure> {
    let (Some(before), Some(after)) = (&change.before, &change.after) else { return Ok(None) };
    let values = rules.value_rules(table)?;
    let clauses = AlterClauses::parse(change.part.canonical());

    for old in &before.columns {
        let new_name = clauses.as_ref().map_or(Some(old.name.as_str()), |all| all.new_name_of(&old.name));
        let Some(new) = new_name.and_then(|name| after.column(name)) else { continue };
        if !old.ty.kind.has_charset() || !new.ty.kind.has_charset() {
            continue;
        }

        let name = quote_identifier(&old.name);
        if keeps_bytes(&values, old) != keeps_bytes(&values, new) {
            return Ok(Some(format!("it converts column {name}, whose latin1 bytes are taken as UTF-8")));
        }
        // The source truncates a value to a number of bytes, and the target to a number of characters.
        if keeps_bytes(&values, old) && change.strictness != Strictness::Strict && may_truncate(old, new) {
            return Ok(Some(format!("it may truncate column {name}, whose latin1 bytes are taken as UTF-8")));
        }
    }
    Ok(None)
}

/// Returns whether the new type of a text column may be too short for its values.
fn may_truncate(old: &Column, new: &Column) -> bool {
    let has_length = |column: &Column| matches!(column.ty.kind, TypeKind::Char | TypeKind::VarChar);
    if has_length(old) && has_length(new) {
        return new.ty.length.unwrap_or(1) < old.ty.length.unwrap_or(1);
    }

    // The members of ENUM and SET are ASCII, so both servers truncate them alike.
    old.ty.labels.is_empty() && !keeps_values(old, &Column { ty: new.ty.clone(), ..old.clone() })
}

/// Rejects a statement after which a latin1 column whose bytes are taken as UTF-8 has a default that is not ASCII.
fn check_defaults(rules: &Rules, table: &TableName, change: &TableChange<'_>) -> Result<(), Failure> {
    let Some(after) = &change.after else { return Ok(()) };
    let values = rules.value_rules(table)?;
    for column in &after.columns {
        if !values.is_excluded(&column.name) && values.reading_of(column).garbles_default(column) {
            return Err(garbled_default(rules, table, &column.name));
        }
    }
    Ok(())
}

fn keeps_bytes(values: &ValueRules, column: &Column) -> bool {
    values.reading_of(column) == TextReading::KeepBytes && !values.is_excluded(&column.name)
}
