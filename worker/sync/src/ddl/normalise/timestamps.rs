//! The implicit attributes of TIMESTAMP columns. They depend on the session's
//! `explicit_defaults_for_timestamp`, which only a privileged user can set on the target, so they are written
//! into the statement instead.
use dm_schema::{TableName, ddl::DdlKind, implicit_timestamp_attributes};
use dm_worker_core::{checkpoint::StoredTable, transaction::Statement};

use crate::ddl::facts::{Facts, RuleError};

/// Adds the NULL, DEFAULT and ON UPDATE attributes that the source has implied for TIMESTAMP columns.
pub(crate) fn add_timestamp_defaults(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
    let explicit = facts.source.explicit_timestamps(statement.explicit_timestamps);
    if statement.garbled {
        return Ok(());
    }

    for part in &mut statement.statements {
        let text = part.canonical();
        let defines = matches!(part.kind, DdlKind::CreateTable | DdlKind::AlterTable);
        if !defines || !text.to_ascii_uppercase().contains("TIMESTAMP") {
            continue;
        }

        let insertions = match part.subject() {
            Some(table) if part.kind == DdlKind::AlterTable => {
                attributes_for_alter(facts, table, text, explicit)?
            }
            _ => implicit_timestamp_attributes(text, None, explicit),
        };
        if let Some(insertions) = insertions.filter(|insertions| !insertions.is_empty()) {
            part.insert_text(&insertions);
        }
    }
    Ok(())
}

/// Returns the texts to insert into an ALTER TABLE, with their offsets. They depend on the table's other columns.
fn attributes_for_alter(
    facts: &Facts<'_>,
    table: &TableName,
    text: &str,
    explicit: bool,
) -> Result<Option<Vec<(usize, String)>>, RuleError> {
    if let Some(known) = facts.catalog.get(table).map(StoredTable::model).transpose()?
        && let Some(insertions) = implicit_timestamp_attributes(text, Some(&known), explicit)
    {
        return Ok(Some(insertions));
    }

    // The stored definition is missing or newer than the statement, so the target's definition is used instead.
    // That definition may lack the first TIMESTAMP column if a rule excludes columns.
    if !facts.catalog.rules.transform.rule_for(table).excluded_columns().is_empty() {
        return Ok(None);
    }
    let Some(target) = facts.catalog.rules.target_of(table)? else { return Ok(None) };
    let Some(on_target) = facts.target_table(&target)? else { return Ok(None) };
    Ok(implicit_timestamp_attributes(text, Some(on_target), explicit))
}
