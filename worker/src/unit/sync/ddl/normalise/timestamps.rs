//! TIMESTAMP columns whose definition leaves something open. What the source made of them depends on its session's
//! `explicit_defaults_for_timestamp`, which only a privileged user may set at the target: it stands in the text instead.
use dm_schema::{ddl::DdlKind, open_timestamps};

use crate::{
    transaction::assembler::Statement,
    unit::sync::{
        ddl::facts::{Facts, Stop},
        tables::stored::StoredTable,
    },
};

/// Writes out what the columns have by default.
pub fn write_out(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), Stop> {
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
        let open = match part.subject().filter(|_| part.kind == DdlKind::AlterTable) {
            None => open_timestamps(text, None, explicit),
            Some(table) => {
                let known = facts.catalog.get(table).map(StoredTable::model).transpose()?;
                match known.and_then(|known| open_timestamps(text, Some(&known), explicit)) {
                    Some(open) => Some(open),
                    // It is not known, or newer than the statement.
                    None => match facts.catalog.rules.target_of(table)? {
                        Some(target) => facts
                            .target_table(&target)?
                            .and_then(|there| open_timestamps(text, Some(there), explicit)),
                        None => None,
                    },
                }
            }
        };
        if let Some(open) = open.filter(|open| !open.is_empty()) {
            part.insert(&open);
        }
    }
    Ok(())
}
