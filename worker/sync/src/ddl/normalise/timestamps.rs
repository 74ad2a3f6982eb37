//! The implicit attributes of TIMESTAMP columns. They depend on the session's
//! `explicit_defaults_for_timestamp`, which only a privileged user can set on the target, so they are written
//! into the statement instead.
use dm_schema::{ddl::DdlKind, implicit_timestamp_attributes};
use dm_worker_core::{checkpoint::stored::StoredTable, transaction::assembler::Statement};

use crate::ddl::facts::{Facts, RuleError};

/// Adds the NULL, DEFAULT and ON UPDATE attributes that the source has implied for TIMESTAMP columns.
pub fn add_timestamp_defaults(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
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
        let insertions = match part.subject().filter(|_| part.kind == DdlKind::AlterTable) {
            None => implicit_timestamp_attributes(text, None, explicit),
            Some(table) => {
                let known = facts.catalog.get(table).map(StoredTable::model).transpose()?;
                match known.and_then(|known| implicit_timestamp_attributes(text, Some(&known), explicit)) {
                    Some(insertions) => Some(insertions),
                    // The stored definition is missing or newer than the statement.
                    None => match facts.catalog.rules.target_of(table)? {
                        Some(target) => facts.target_table(&target)?.and_then(|on_target| {
                            implicit_timestamp_attributes(text, Some(on_target), explicit)
                        }),
                        None => None,
                    },
                }
            }
        };
        if let Some(insertions) = insertions.filter(|insertions| !insertions.is_empty()) {
            part.insert_text(&insertions);
        }
    }
    Ok(())
}
