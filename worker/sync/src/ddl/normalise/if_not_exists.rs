//! Determines whether `CREATE ... IF NOT EXISTS` has created an object on the source.
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::transaction::Statement;

use crate::ddl::facts::{Facts, RuleError};

/// Marks each `CREATE ... IF NOT EXISTS` that has created its object on the source.
///
/// Newer servers record this in the event. Otherwise the target shows what the source had at this position:
/// the object is new if the target lacks it. A target table with the same columns counts as new too, because
/// the worker may have created it just before a crash.
pub(crate) fn mark_effective_creates(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
    let effective = statement.effective;
    for part in statement.statements.iter_mut().filter(|part| part.if_not_exists) {
        let Some(subject) = part.subject().filter(|subject| facts.catalog.get(subject).is_none()) else {
            continue;
        };
        let Some(target) = facts.catalog.rules.target_of(subject)? else { continue };

        part.known_to_create |= match part.kind {
            DdlKind::CreateDatabase | DdlKind::CreateTable | DdlKind::CreateTableLike if effective => true,
            DdlKind::CreateDatabase => facts.target_database(&target.schema)?.is_none(),
            DdlKind::CreateTable | DdlKind::CreateTableLike => match facts.target_table(&target)? {
                None => true,
                Some(existing) => creates_same_columns(facts, part, subject, existing)?,
            },
            _ => false,
        };
    }
    Ok(())
}

/// Returns whether a CREATE TABLE of the source's `table` would give the target the columns of `existing`. Returns
/// `false` if the statement has no complete definition.
fn creates_same_columns(
    facts: &Facts<'_>,
    part: &DdlStatement,
    table: &TableName,
    existing: &TableModel,
) -> Result<bool, RuleError> {
    let rules = &facts.catalog.rules;
    let mut defaults = TableDefaults::default();
    if rules.reshapes(table)? {
        // The type of a converted TEXT column depends on the character set that it inherits.
        defaults.charset = facts.catalog.charset(&table.schema).map(str::to_owned);
    }

    let Ok(created) =
        TableModel::parse_create(part.canonical(), SqlMode::default(), &table.schema, &defaults)
    else {
        return Ok(false);
    };
    let created = rules.comparable_source(table, &created)?;
    Ok(created.has_same_column_layout(&rules.comparable_target(table, existing)?))
}
