//! Decides whether a new table with a name such as `_cache_new` belongs to an online schema change, or is a lookalike.
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

use super::online::{cutover_table, two_step_action};
use crate::ddl::facts::{Facts, RuleError};

/// Returns the table that a statement creates, or the new name of the table that it renames.
pub(crate) fn introduced_name(part: &DdlStatement) -> Option<&TableName> {
    match part.kind {
        DdlKind::CreateTable | DdlKind::CreateTableLike | DdlKind::CreateTableSelect => part.subject(),
        _ => part.new_name.as_ref().map(|new| &new.name),
    }
}

/// Returns the lookalikes that the parts of a DDL event introduce.
pub(crate) fn new_lookalikes(facts: &Facts<'_>, parts: &[DdlStatement]) -> Result<Vec<TableName>, RuleError> {
    let rules = &facts.catalog.rules;
    if cutover_table(parts, rules)?.is_some()
        || two_step_action(parts, rules, facts.catalog.online_ddls()).is_some()
    {
        return Ok(Vec::new());
    }

    // A swap with a lookalike runs on the target as it is written, so the target needs all of its tables. The names
    // that such an event introduces are therefore lookalikes even if their original table exists.
    let moves_lookalike =
        parts.iter().filter_map(DdlStatement::subject).any(|name| rules.lookalikes.contains(name));

    let mut found = Vec::new();
    for part in parts {
        let Some(name) = introduced_name(part).filter(|name| rules.may_be_lookalike(name)) else { continue };
        let is_complete = part.new_name.is_none()
            || part.subject().is_some_and(|old| rules.migrates(old) || found.contains(old));
        if is_complete && (moves_lookalike || !has_original(facts, name)?) {
            found.push(name.clone());
        }
    }
    Ok(found)
}

/// Returns whether the table that a tool would be changing exists at this position. In doubt the result is false,
/// because replicating a tool's table loses no rows.
fn has_original(facts: &Facts<'_>, name: &TableName) -> Result<bool, RuleError> {
    for real in facts.catalog.rules.possible_originals(name) {
        let Some(target) = facts.catalog.rules.target_of(&real)? else { continue };
        if facts.catalog.get(&real).is_some()
            || (facts.target_create_table(&target, None)?.is_some()
                && facts.source_create_table(&real)?.is_some())
        {
            return Ok(true);
        }
    }
    Ok(false)
}
