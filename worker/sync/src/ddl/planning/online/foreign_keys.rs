//! Gives the target table the foreign keys with which the shadow table was created. CREATE TABLE ... LIKE copies
//! none, and pt-online-schema-change renames them.
use dm_schema::{Difference, ForeignKey, TableModel, TableName, format_foreign_key, quote_identifier};
use dm_worker_db::failure::Failure;

use super::swap::{Swap, base_name};
use crate::ddl::{facts::Facts, plan::PlanNote};

/// Returns the ALTER TABLE that replaces the original table's foreign keys by those of the shadow table. A foreign key
/// that was added or dropped only on the target stays so.
pub(super) fn replace_foreign_keys(
    facts: &Facts<'_>,
    swap: &Swap,
    table: &TableModel,
    notes: &mut Vec<PlanNote>,
) -> Result<Option<String>, Failure> {
    let wanted = match swap.initial_model()? {
        _ if swap.shadow.is_created_like => Vec::new(),
        Some(initial) => initial.foreign_keys,
        None => return Ok(None),
    };

    // Without the original's definition, assume that the shadow table is a copy of it.
    let original = swap.original_model()?.map_or_else(|| wanted.clone(), |model| model.foreign_keys);

    let mut added: Vec<&ForeignKey> = wanted.iter().collect();
    let mut only_on_target: Vec<&ForeignKey> = table.foreign_keys.iter().collect();
    let mut clauses = Vec::new();
    for key in &original {
        let parent = parent_table(key, &swap.real);
        let target_parent = facts.catalog.rules.target_of(&parent)?.unwrap_or_else(|| parent.clone());
        let successor = take_counterpart(&mut added, &swap.real, key, &parent);
        let Some(existing) = take_counterpart(&mut only_on_target, &swap.target, key, &target_parent) else {
            continue;
        };
        if successor.is_some_and(|new| new.name == existing.name && new.cascades == existing.cascades) {
            continue;
        }
        clauses.push(drop_clause(existing));
        clauses.extend(successor.map(add_clause));
    }

    let is_missing = |new: &&ForeignKey| only_on_target.iter().all(|existing| existing.name != new.name);
    clauses.extend(added.into_iter().filter(is_missing).map(add_clause));

    if swap.original.is_none() {
        for key in only_on_target {
            // A shadow table that was created with LIKE has no foreign keys. A cascade that only the target keeps would
            // delete rows that the source has, so the key is dropped in that case.
            let verb = if swap.shadow.is_created_like {
                clauses.push(drop_clause(key));
                "dropping"
            } else {
                "keeping"
            };
            let text = format!(
                "{verb} a foreign key of {} that the shadow table lacks; whether the source had it is unknown",
                swap.target
            );
            notes.push(PlanNote::warning(&format_foreign_key(key), text));
        }
    }
    swap.translated_alter_table(facts, &clauses)
}

/// Returns the ALTER TABLE that gives the indexes of foreign keys their names in the shadow table. The target renames
/// an implicit index together with its foreign key, whereas pt-online-schema-change keeps the index's name.
pub(super) fn restore_index_names(swap: &Swap, table: &TableModel) -> Result<Option<String>, Failure> {
    let Some(initial) = swap.initial_model()? else { return Ok(None) };
    let mut clauses = Vec::new();
    for difference in table.diff(&initial) {
        if let Difference::KeyRenamed { old, new } = difference
            && initial.foreign_keys.iter().any(|key| key.name.as_ref() == Some(&old.name))
            && !table.keys.iter().any(|key| key.name.eq_ignore_ascii_case(&new.name))
        {
            clauses.push(format!(
                "RENAME INDEX {} TO {}",
                quote_identifier(&old.name),
                quote_identifier(&new.name)
            ));
        }
    }
    Ok(swap.alter_table(&clauses))
}

/// Removes the foreign key that has the columns of `key` and refers to `parent` from the `keys` of table `child`, and
/// returns it. If several keys match, the one with the same name is preferred.
fn take_counterpart<'k>(
    keys: &mut Vec<&'k ForeignKey>,
    child: &TableName,
    key: &ForeignKey,
    parent: &TableName,
) -> Option<&'k ForeignKey> {
    let columns = |key: &ForeignKey| Vec::from_iter(key.columns.iter().map(|name| name.to_lowercase()));

    let mut candidates = Vec::new();
    for (index, other) in keys.iter().enumerate().filter(|(_, other)| columns(other) == columns(key)) {
        let has_name = other.name.as_deref().map(base_name) == key.name.as_deref().map(base_name);
        let has_parent = parent_table(other, child).quoted().eq_ignore_ascii_case(&parent.quoted());
        // A tracked definition does not follow the renames of its parent tables, so either match suffices.
        if has_name || has_parent {
            candidates.push((has_name, has_parent, index));
        }
    }

    let (_, _, index) = candidates.into_iter().max()?;
    Some(keys.remove(index))
}

fn parent_table(key: &ForeignKey, child: &TableName) -> TableName {
    TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), &key.parent_table)
}

fn drop_clause(key: &ForeignKey) -> String {
    format!("DROP FOREIGN KEY {}", quote_identifier(key.name.as_deref().unwrap_or_default()))
}

fn add_clause(key: &ForeignKey) -> String {
    format!("ADD {}", format_foreign_key(key))
}
