//! Recognises views in RENAME TABLE. Statements on views are never replayed.
use dm_schema::{
    TableName,
    ddl::{DdlKind, SkipReason, StoredObject},
};
use dm_worker_core::{rules::OnlineDdlRole, transaction::Statement};

use crate::ddl::facts::{Facts, RuleError};

/// Returns the statement with those pairs of a RENAME TABLE skipped that rename a view. The event does not tell views
/// from tables.
pub(crate) fn skip_view_renames(facts: &Facts<'_>, statement: &Statement) -> Result<Statement, RuleError> {
    let mut statement = statement.clone();
    // The names that earlier pairs have given to tables.
    let mut tables: Vec<TableName> = Vec::new();
    for part in statement.statements.iter_mut().filter(|part| part.kind == DdlKind::RenameTable) {
        let [old, new] = part.tables.as_slice() else { continue };
        if !tables.contains(old) && is_view(facts, old, new)? {
            part.skip(SkipReason::StoredObject(StoredObject::View));
        } else {
            tables.push(new.clone());
        }
    }
    Ok(statement)
}

/// Returns whether a renamed object is a view: the task knows no such table, the target has none to rename,
/// and the source has no table of the new name. The view itself may have been dropped since.
fn is_view(facts: &Facts<'_>, old: &TableName, new: &TableName) -> Result<bool, RuleError> {
    let rules = &facts.catalog.rules;
    if facts.catalog.get(old).is_some()
        || facts.source.grants.lacks_select()
        || [old, new].iter().any(|name| rules.online_ddl_role(name) != OnlineDdlRole::Ordinary)
    {
        return Ok(false);
    }

    let has_table = |name: &TableName| -> Result<bool, RuleError> {
        let database = facts.target_database(&name.schema)?;
        Ok(database.is_some_and(|db| {
            db.tables.iter().any(|table| db.comparable_name(table) == db.comparable_name(&name.table))
        }))
    };
    let is_table = match rules.target_of(old)? {
        Some(target) => has_table(&target)?,
        // The task ignores a rename between two excluded names, whatever the object is, so it counts as a table.
        None => rules.target_of(new)?.is_none(),
    };
    Ok(!is_table && !facts.source_table_names()?.contains(new))
}
