//! Foreign keys of tables that have a row condition.
//!
//! The target repeats a cascade on the rows that it has. That is not enough if it lacks the parent row, or if the
//! cascade changes whether a child row matches its condition.
use std::collections::BTreeSet;

use dm_proto::error::Scope;
use dm_schema::{Column, ForeignKey, TableModel, TableName};
use dm_worker_db::{
    catalog::{
        self, ForeignKeyEdge,
        foreign_keys::{ForeignKeyRules, ReferentialAction},
    },
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use super::cascades::{LostCascade, ParentChange, cascading_actions};
use crate::rules::Rules;

/// Returns whether the condition of the parent table may omit a row that a copied row of `child` references.
///
/// It cannot if both tables have the same condition on integer columns of the key, as with a tenant's number.
pub fn may_lack_parents(rules: &Rules, child: &TableModel, key: &ForeignKey) -> bool {
    let transform = &rules.transform;
    let parent = ForeignKeyRules::of_key(&child.name, key).parent;
    let Some(condition) = transform.parsed_condition_for(&parent) else { return false };
    if transform.condition_for(&parent) != transform.condition_for(&child.name) {
        return true;
    }

    let referenced = key.referenced_columns().unwrap_or_default();
    let is_shared = |column: &Column| {
        let mut pairs = key.columns.iter().zip(&referenced);
        column.ty.kind.is_integer()
            && pairs.any(|(own, other)| column.is_named(own) && column.is_named(other))
    };
    !condition.columns().into_iter().all(|name| child.column(name).is_some_and(is_shared))
}

/// Returns the cascades into the migrated table `child` whose result the target would miss because of a condition.
pub fn lost_to_conditions(rules: &Rules, child: &TableModel) -> Vec<LostCascade> {
    let condition = rules.transform.parsed_condition_for(&child.name);
    let columns = condition.map(|condition| condition.columns()).unwrap_or_default();

    let mut lost = Vec::new();
    for key in &child.foreign_keys {
        let actions = ForeignKeyRules::of_key(&child.name, key);
        // A generated column may be computed from a column of the key.
        let is_changed =
            |column: &Column| column.is_generated() || key.columns.iter().any(|own| column.is_named(own));
        let changes_condition = columns.iter().filter_map(|name| child.column(name)).any(is_changed);

        for (change, action) in cascading_actions(&actions) {
            let only_deletes = change == ParentChange::Delete && action == ReferentialAction::Cascade;
            if may_lack_parents(rules, child, key) {
                lost.push(LostCascade::new(
                    &actions,
                    change,
                    "a row condition omits rows of the parent table",
                ));
            } else if changes_condition && !only_deletes {
                lost.push(LostCascade::new(
                    &actions,
                    change,
                    "the action changes a column of the row condition",
                ));
            }
        }
    }
    lost
}

/// Works like [`lost_to_conditions`] for the source's current definitions of the child tables of `keys`.
pub(crate) async fn read_lost_to_conditions(
    source: &mut Conn,
    keys: &[ForeignKeyRules],
    rules: &Rules,
) -> Result<Vec<LostCascade>, Failure> {
    let has_condition = |table| rules.transform.condition_for(table).is_some();
    let affected = keys.iter().filter(|key| has_condition(&key.child) || has_condition(&key.parent));
    let children = BTreeSet::from_iter(affected.map(|key| &key.child).filter(|child| rules.migrates(child)));
    let children = Vec::from_iter(children);

    let models = catalog::foreign_keys::read_definitions(source, &children).await;
    let models =
        models.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the foreign keys of the source"))?;

    let mut lost = Vec::new();
    for (child, model) in children.into_iter().zip(models) {
        if let Some(model) = model {
            lost.extend(lost_to_conditions(rules, &model.renamed(child.clone())));
            continue;
        }
        for key in keys.iter().filter(|key| key.child == *child) {
            let reason = "a table has a row condition, and the definition of the key cannot be read";
            lost.extend(cascading_actions(key).map(|(change, _)| LostCascade::new(key, change, reason)));
        }
    }
    Ok(lost.into_iter().map(LostCascade::due_to_condition).collect())
}

/// Returns the cascades of the target's keys that reference a table with a condition, and that the source has dropped
/// in the part of the binlog that is still to be applied. Their actions and columns are unknown.
pub(crate) fn lost_through_dropped_keys(
    target_keys: &[&ForeignKeyEdge],
    source_keys: &[ForeignKeyRules],
    rules: &Rules,
) -> Vec<LostCascade> {
    let is_copied_to = |source: &TableName, target: &TableName| matches!(rules.target_of(source), Ok(Some(routed)) if routed.folded() == target.folded());
    let reason = "a row condition omits rows of the parent table, and the source no longer has the key";

    let mut lost = Vec::new();
    for entry in rules.transform.config().tables.iter().filter(|entry| entry.condition.is_some()) {
        let parent = TableName::new(&entry.schema, &entry.table);
        for key in target_keys.iter().filter(|key| is_copied_to(&parent, &key.parent)) {
            let is_original = |original: &ForeignKeyRules| {
                is_copied_to(&original.child, &key.child) && is_copied_to(&original.parent, &key.parent)
            };
            if source_keys.iter().any(is_original) {
                continue;
            }
            for change in [ParentChange::Update, ParentChange::Delete] {
                lost.push(LostCascade::between(&key.child, &parent, change, reason).due_to_condition());
            }
        }
    }
    lost
}
