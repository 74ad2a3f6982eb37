//! DDL of tables to which a route adds columns (`extract-table`, `extract-schema`, `extract-source`).
use dm_proto::error::Code;
use dm_schema::{
    ExtractedColumn,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::{tables::SchemaTracker, translation::missing_extract_table_error};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::PlanNote,
};

/// Returns whether a statement creates a table to which a route adds columns. The user must create such a
/// table on the target in advance.
pub(crate) fn creates_table_with_extracted_columns(
    part: &DdlStatement,
    catalog: &SchemaTracker,
) -> Result<bool, Failure> {
    if !matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike) {
        return Ok(false);
    }
    let Some(name) = part.subject() else { return Ok(false) };
    Ok(!catalog.rules.extracted_columns(name)?.is_empty())
}

/// Returns a failure if a rename would change the values that a route extracts from the table's name. The
/// rows on the target hold the values of the old name.
pub(crate) fn extracted_values_conflict(
    part: &DdlStatement,
    catalog: &SchemaTracker,
) -> Result<Option<Failure>, Failure> {
    let (Some(old), Some(new)) = (part.subject(), &part.new_name) else { return Ok(None) };
    let before = catalog.rules.extracted_columns(old)?;
    let after = catalog.rules.extracted_columns(&new.name)?;
    let values = |of: &[ExtractedColumn]| {
        of.iter().map(|e| (e.column.to_lowercase(), e.value.clone())).collect::<Vec<_>>()
    };
    if values(&before) == values(&after) {
        return Ok(None);
    }

    let text = |of: &[ExtractedColumn]| match of {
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

/// For the CREATE TABLE of a table to which a route adds columns, fails unless the target table already
/// exists, and notes that the statement is skipped. Ignores other statements.
pub(crate) fn check_extract_target_exists(
    facts: &Facts<'_>,
    part: &DdlStatement,
    notes: &mut Vec<PlanNote>,
) -> Result<(), RuleError> {
    let rules = &facts.catalog.rules;
    let Some(source) = part.subject() else { return Ok(()) };
    if !creates_table_with_extracted_columns(part, facts.catalog)? {
        return Ok(());
    }

    let Some(target) = rules.target_of(source)? else { return Ok(()) };
    if facts.target_create_table(&target, None)?.is_none() {
        return Err(missing_extract_table_error(source, &target, &rules.extracted_columns(source)?).into());
    }

    let text = format!(
        "skipping CREATE TABLE: a route adds columns to {target}, which already exists on the target"
    );
    notes.push(PlanNote::info(part.canonical(), text));
    Ok(())
}
