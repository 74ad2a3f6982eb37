//! DDL of tables to which a route adds columns (`extract-table`, `extract-schema`, `extract-source`).
use dm_proto::error::Code;
use dm_schema::ddl::{DdlKind, DdlStatement};

use crate::{
    failure::Failure,
    tables::catalog::Catalog,
    translation::no_extract_target,
    unit::sync::ddl::{
        facts::{Facts, Stop},
        plan::Note,
    },
};

/// Returns whether a statement creates a table to which a route adds columns. The user must create such a
/// table on the target in advance.
pub fn made_by_hand(part: &DdlStatement, catalog: &Catalog) -> Result<bool, Failure> {
    if !matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike) {
        return Ok(false);
    }
    part.subject().map_or(Ok(false), |name| catalog.rules.extracted(name).map(|e| !e.is_empty()))
}

/// Returns a failure if a rename would change the values that a route extracts from the table's name. The
/// rows on the target hold the values of the old name.
pub fn moves_values(part: &DdlStatement, catalog: &Catalog) -> Result<Option<Failure>, Failure> {
    let (Some(old), Some(new)) = (part.subject(), &part.new_name) else { return Ok(None) };
    let (before, after) = (catalog.rules.extracted(old)?, catalog.rules.extracted(&new.name)?);
    let values = |of: &[dm_schema::Extracted]| {
        of.iter().map(|e| (e.column.to_lowercase(), e.value.clone())).collect::<Vec<_>>()
    };
    if values(&before) == values(&after) {
        return Ok(None);
    }
    let text = |of: &[dm_schema::Extracted]| match of {
        [] => "none".to_owned(),
        all => all.iter().map(|e| format!("{} = '{}'", e.column, e.value)).collect::<Vec<_>>().join(", "),
    };
    Ok(Some(Failure::new(
        Code::ExtractRename,
        format!(
            "cannot rename table {old} to {}: the columns that its route extracts from the name would \
             change from {} to {}",
            new.name,
            text(&before),
            text(&after)
        ),
    )))
}

/// Checks that the target already has a new table to which a route adds columns. The CREATE TABLE itself is
/// not executed.
pub fn check_made(facts: &Facts<'_>, part: &DdlStatement, notes: &mut Vec<Note>) -> Result<(), Stop> {
    let rules = &facts.catalog.rules;
    let Some(source) = part.subject() else { return Ok(()) };
    if !made_by_hand(part, facts.catalog)? {
        return Ok(());
    }
    let Some(target) = rules.target_of(source)? else { return Ok(()) };
    if facts.target_text(&target, None)?.is_none() {
        return Err(no_extract_target(source, &target, &rules.extracted(source)?).into());
    }
    let text = format!(
        "skipping CREATE TABLE: a route adds columns to {target}, which already exists on the target"
    );
    notes.push(Note::info(part.canonical(), text));
    Ok(())
}
