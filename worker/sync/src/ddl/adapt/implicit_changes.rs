//! Changes that a statement has made to the source's table without naming them, and that the target would not make.
//!
//! Neither the binlog nor `SHOW CREATE TABLE` tells in advance whether they happen. Each rule therefore finds a possible
//! change on the target's table, and applies it only if the source's present table shows it.
use dm_schema::{
    AlterClauses, Column, Key, KeyPart, SqlMode, TableModel, TableName, TypeKind, ddl::defined_columns,
    lex::tokenize_or_empty, quote_identifier,
};
use dm_target::DdlStep;
use dm_worker_core::transaction::Statement;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::step_table,
    tokens::is_any_keyword,
};

/// The target's table before and after a step.
struct Alteration<'a> {
    sql: &'a str,
    /// The source's name for the table after the statement.
    source_name: &'a TableName,
    target_name: TableName,
    before: &'a TableModel,
    after: TableModel,
}

/// Adds clauses to an ALTER TABLE for what the source did implicitly: dropping a foreign key's index, and
/// giving a TIMESTAMP column `ON UPDATE CURRENT_TIMESTAMP`. Does nothing for a table that merges shards.
pub(crate) fn add_implicit_changes(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    statement: &Statement,
) -> Result<(), RuleError> {
    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let [part] = statement.statements.as_slice() else { return Ok(()) };
    let Some(target_name) = step_table(step) else { return Ok(()) };
    let Some(mut clauses) = AlterClauses::parse(&sql) else { return Ok(()) };
    let Some(source_name) = part.new_name.as_ref().map(|new| &new.name).or(part.subject()) else {
        return Ok(());
    };
    if facts.catalog.is_merged(&target_name) {
        return Ok(());
    }

    let Some(before) = facts.target_table(&target_name)? else { return Ok(()) };
    let mut after = before.clone();
    if after.apply_alter(&sql, SqlMode::default()).is_err() {
        // The target either rejects the statement or already has its result, so nothing needs to be added.
        return Ok(());
    }

    let alteration = Alteration { sql: &sql, source_name, target_name, before, after };
    let mut added = drop_implicit_indexes(facts, &alteration)?;
    if let Some(column) = promotable_timestamp(&alteration)
        && let Some(modify) = implicit_timestamp_clause(facts, &alteration, column)?
    {
        clauses.remove_alter_column(&column.name);
        added.push(modify);
    }

    if !added.is_empty() {
        for clause in added {
            clauses.prepend(clause);
        }
        step.sql = clauses.to_string().into_bytes();
    }
    Ok(())
}

/// Returns the source's present table as the task's `transform` would create it on the target.
fn present_table(facts: &Facts<'_>, name: &TableName) -> Result<Option<TableModel>, RuleError> {
    let rule = facts.catalog.rules.transform.rule_for(name);
    Ok(facts.source_table(name)?.map(|table| rule.apply(table)))
}

/// Returns DROP KEY clauses for the implicit foreign key indexes that the source has dropped.
///
/// A server drops such an index as soon as another index starts with the same columns. The load has created
/// the index explicitly, so the target would keep it.
fn drop_implicit_indexes(facts: &Facts<'_>, alteration: &Alteration<'_>) -> Result<Vec<String>, RuleError> {
    let Alteration { sql, source_name, before, after, .. } = alteration;
    let mut drops = Vec::new();
    // TiDB rejects a statement that drops the index of a foreign key and adds its replacement, so the index stays
    // there.
    if facts.target_is_tidb() {
        return Ok(drops);
    }

    for old in before.keys.iter().filter(|key| may_be_implicit(before, key) && after.keys.contains(key)) {
        let replaces = |new: &Key| !before.keys.contains(new) && !new.special && key_starts_with(new, old);
        if !after.keys.iter().any(replaces) {
            continue;
        }

        // The indexes are counted, because the new one can take the name of the old one.
        let count = |table: &TableModel| table.keys.iter().filter(|key| key.parts == old.parts).count();
        let Some(present) =
            present_table(facts, source_name)?.filter(|present| count(present) < count(after))
        else {
            continue;
        };

        // The source may have lost the old index in a later statement instead. Dropping it here could then change the
        // generated name of the new index, so it is dropped only if all indexes keep their right names.
        let mut without = TableModel::clone(before);
        without.keys.retain(|key| key != old);
        let has_right_name =
            |key: &Key| after.keys.contains(key) || present.keys.iter().any(|own| own.name == key.name);
        if without.apply_alter(sql, SqlMode::default()).is_ok() && without.keys.iter().all(has_right_name) {
            drops.push(format!("DROP KEY {}", quote_identifier(&old.name)));
        }
    }
    Ok(drops)
}

/// Returns whether the server may have created an index for a foreign key: it has that key's columns, and the
/// name of the key or of its first column.
fn may_be_implicit(table: &TableModel, key: &Key) -> bool {
    !key.unique
        && table.foreign_keys.iter().any(|foreign| {
            foreign.columns.iter().map(Some).eq(key.parts.iter().map(|part| part.column.as_ref()))
                && [foreign.name.as_ref(), foreign.columns.first()].contains(&Some(&key.name))
        })
}

/// Returns whether the leading columns of `key` are those of `prefix`.
fn key_starts_with(key: &Key, prefix: &Key) -> bool {
    let column = |part: &KeyPart| (part.column.as_deref().map(str::to_lowercase), part.prefix);
    key.parts.iter().take(prefix.parts.len()).map(column).eq(prefix.parts.iter().map(column))
}

/// Returns the column to which the source may have added `ON UPDATE CURRENT_TIMESTAMP`.
///
/// With `explicit_defaults_for_timestamp=OFF`, any ALTER TABLE does so for the first TIMESTAMP column if that
/// is NOT NULL without a default. `normalise::timestamps` handles the columns that the statement defines.
fn promotable_timestamp<'a>(alteration: &'a Alteration<'_>) -> Option<&'a Column> {
    let first = alteration.after.columns.iter().find(|column| column.ty.kind == TypeKind::Timestamp)?;
    let is_bare = !first.nullable && first.default.is_none() && !first.on_update_now && !first.is_generated();
    let existed = alteration.before.column(&first.name).is_some_and(|old| old.ty == first.ty);
    let is_defined =
        defined_columns(alteration.sql).iter().any(|defined| defined.column.is_named(&first.name));
    if is_bare && existed && !is_defined { Some(first) } else { None }
}

/// Returns the MODIFY clause that gives a TIMESTAMP column the attributes that the source added implicitly:
/// NOT NULL, `ON UPDATE CURRENT_TIMESTAMP` and possibly that default. Returns `None` unless the source's
/// current column has that type with ON UPDATE, and the target has the column.
fn implicit_timestamp_clause(
    facts: &Facts<'_>,
    alteration: &Alteration<'_>,
    column: &Column,
) -> Result<Option<String>, RuleError> {
    let table = present_table(facts, alteration.source_name)?;
    let present = table.as_ref().and_then(|table| table.column(&column.name));
    let Some(present) = present.filter(|present| present.on_update_now && present.ty == column.ty) else {
        return Ok(None);
    };

    let Some(create) = facts.target_create_table(&alteration.target_name, None)? else { return Ok(None) };
    let printed = defined_columns(create).into_iter().find(|printed| printed.column.is_named(&column.name));
    let Some(span) = printed.map(|printed| printed.span) else { return Ok(None) };

    let tokens = tokenize_or_empty(create, SqlMode::default());
    let kept = tokens
        .iter()
        .find(|token| span.contains(&token.start) && is_any_keyword(token, &["COMMENT", "CHECK"]));
    let kept = kept.map_or("", |token| &create[token.start..span.end]);

    let digits = column.ty.decimals.or(column.ty.length).unwrap_or(0);
    let now = format!("CURRENT_TIMESTAMP({digits})");
    // MariaDB also adds the default.
    let default = if present.default.is_some() { format!(" DEFAULT {now}") } else { String::new() };
    let invisible = if column.invisible { " INVISIBLE" } else { "" };
    let name = quote_identifier(&column.name);
    Ok(Some(format!("MODIFY {name} TIMESTAMP({digits}) NOT NULL{default} ON UPDATE {now}{invisible} {kept}")))
}
