//! Renaming a column of a foreign key in a MariaDB table that has CHECK constraints, such as those of its JSON columns.
//!
//! MySQL renames such a column only in place, but copies the table to evaluate its constraints again.
use dm_schema::{AlterClauses, Dialect, TableModel, quote_identifier};
use dm_target::{DdlClass, DdlStep};

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{second_step, step_table},
};

/// Makes a step that renames an indexed column disable the table's CHECK constraints, and returns the step that
/// enables them again. Any index counts, because a definition does not show the foreign keys that refer to it.
/// Returns `None`, and leaves the step unchanged, if no constraint needs to be disabled.
pub(crate) fn suspend_checks_for_rename(
    facts: &Facts<'_>,
    step: &mut DdlStep,
) -> Result<Option<DdlStep>, RuleError> {
    if facts.dialect.is_same_family() || !facts.target_is_mysql_8() {
        return Ok(None);
    }
    // A step with two objects also renames the table. That would rename its constraints too, so the step is left alone.
    if step.objects.len() != 1 {
        return Ok(None);
    }

    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let Some(name) = step_table(step) else { return Ok(None) };
    let Some(clauses) = AlterClauses::parse(&sql) else { return Ok(None) };
    let Some(table) = facts.target_table(&name)? else { return Ok(None) };

    if !renames_indexed_column(&clauses, table) {
        return Ok(None);
    }

    let may_have_run = clauses.renamed_columns().all(|(_, new)| table.column(new).is_some());
    let Some(create) = facts.target_create_table(&name, None)? else { return Ok(None) };
    let Some((suspending, checks)) = Dialect::suspend_checks(&sql, create, may_have_run) else {
        return Ok(None);
    };

    step.sql = suspending.into_bytes();
    let enforce: Vec<String> =
        checks.iter().map(|check| format!("ALTER CHECK {} ENFORCED", quote_identifier(check))).collect();
    let enforce = format!("ALTER TABLE {} {}", name.quoted(), enforce.join(", "));
    Ok(Some(second_step(step, enforce, DdlClass::Repeatable)))
}

fn renames_indexed_column(clauses: &AlterClauses, table: &TableModel) -> bool {
    let is_indexed = |name: &str| {
        let mut parts =
            table.keys.iter().flat_map(|key| &key.parts).filter_map(|part| part.column.as_deref());
        table.column(name).is_some_and(|column| parts.any(|part| column.is_named(part)))
    };
    // After a restart, the table may already have the new column names, so both names are checked.
    clauses.renamed_columns().any(|(old, new)| is_indexed(old) || is_indexed(new))
}
