//! `CREATE .. IF NOT EXISTS`: whether it has made anything at the source.
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, DdlStatement},
};

use crate::{
    transaction::assembler::Statement,
    unit::sync::{
        ddl::facts::{Facts, Stop},
        tables::comparison::same_columns,
    },
};

/// Marks the statements that have made something. Newer servers say it; else the target has what the source had at this position: what it
/// lacks is made now, and what is made twice, since the worker died in between, is the same.
pub fn settle(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), Stop> {
    let effective = statement.effective;
    for part in statement.statements.iter_mut().filter(|part| part.if_not_exists) {
        let Some(subject) = part.subject().filter(|subject| facts.catalog.get(subject).is_none()) else {
            continue;
        };
        let Some(target) = facts.catalog.rules.target_of(subject)? else { continue };
        part.makes |= match part.kind {
            DdlKind::CreateDatabase | DdlKind::CreateTable | DdlKind::CreateTableLike if effective => true,
            DdlKind::CreateDatabase => facts.target_database(&target.schema)?.is_none(),
            DdlKind::CreateTable | DdlKind::CreateTableLike => match facts.target_table(&target)? {
                None => true,
                Some(there) => made(part, &target).is_some_and(|made| same_columns(&made, there)),
            },
            _ => false,
        };
    }
    Ok(())
}

/// The table of a statement that says all of it.
fn made(part: &DdlStatement, target: &TableName) -> Option<TableModel> {
    let defaults = TableDefaults::default();
    TableModel::parse_create(part.canonical(), SqlMode::default(), &target.schema, &defaults).ok()
}
