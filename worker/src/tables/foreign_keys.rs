//! Foreign keys of the target: tables whose changes depend on each other.
use std::collections::{HashMap, HashSet};

use dm_proto::error::Scope;
use dm_schema::{TableModel, TableName};

use super::names::lower;
use crate::{
    context::SubtaskContext,
    failure::Failure,
    guards::{
        cascades::{self, LostCascade, RiskyChanges},
        within,
    },
    rules::Rules,
    source,
    target::TargetDefinitions,
};

/// Every foreign key of the target, as far as the order of changes depends on it.
pub struct ForeignKeys {
    /// `None`: to be read when the next table asks.
    read: Option<Keys>,
    /// Derived from the keys when a transaction first needs it.
    risky: Option<RiskyChanges>,
    /// The source logs what rules of foreign keys change.
    logs_cascades: bool,
    /// The sessions at the target check foreign keys.
    checked: bool,
}

struct Keys {
    /// Table, token of its group.
    groups: HashMap<TableName, u64>,
    /// Child and parent of each key with a rule that changes the child's rows.
    rules: Vec<(TableName, TableName)>,
}

impl Keys {
    /// Of keys as [`TargetDefinitions::foreign_keys`] gives them; `all`: also without rules.
    fn new(keys: Vec<(TableName, TableName, bool)>, all: bool) -> Self {
        let groups = groups(&keys, all);
        let rules = keys.into_iter().filter(|k| k.2).map(|(child, parent, _)| (child, parent)).collect();
        Self { groups, rules }
    }
}

impl ForeignKeys {
    pub fn new(logs_cascades: bool, checked: bool) -> Self {
        Self { read: None, risky: None, logs_cascades, checked }
    }

    /// They may be others now.
    pub fn forget(&mut self) {
        (self.read, self.risky) = (None, None);
    }

    /// Returns the changes that may start a cascade which the filters keep from the target.
    pub async fn risky_changes(
        &mut self,
        context: &SubtaskContext,
        rules: &Rules,
        definitions: &mut TargetDefinitions,
    ) -> Result<&RiskyChanges, Failure> {
        if self.risky.is_none() && !self.logs_cascades {
            let keys = match &mut self.read {
                Some(keys) => keys,
                read => read.insert(Keys::new(definitions.foreign_keys().await?, self.checked)),
            };
            let finding = find_risky_changes(&keys.rules, context, rules);
            self.risky =
                Some(within(Scope::Upstream, "fail to read the foreign keys of the source", finding).await?);
        }
        Ok(self.risky.get_or_insert_default())
    }

    /// The token of all tables whose changes have to keep their order, because foreign keys connect them; `None` where nothing depends
    /// on another table.
    pub async fn group(
        &mut self,
        target: &TableName,
        definitions: &mut TargetDefinitions,
    ) -> Result<Option<u64>, Failure> {
        // Checked keys keep their order even where nothing cascades: a child must not come before its parent.
        if self.logs_cascades && !self.checked {
            return Ok(None);
        }
        let keys = match &mut self.read {
            Some(keys) => keys,
            read => read.insert(Keys::new(definitions.foreign_keys().await?, self.checked)),
        };
        Ok(keys.groups.get(&lower(target)).copied())
    }

    /// Columns of a source's table to which keys with rules refer at the target, where the source does not log what the rules do;
    /// `None`: there is no such key. To be asked for after [`Self::group`].
    pub async fn referenced(
        &self,
        source: &TableModel,
        target: &TableName,
        definitions: &TargetDefinitions,
    ) -> Result<Option<Vec<usize>>, Failure> {
        let rules = self.read.iter().filter(|_| !self.logs_cascades).flat_map(|keys| &keys.rules);
        let keys: Vec<_> = rules.filter(|(_, parent)| lower(parent) == lower(target)).cloned().collect();
        if keys.is_empty() {
            return Ok(None);
        }
        let columns = definitions.referenced_columns(&keys).await?;
        Ok(Some(columns.iter().filter_map(|name| source.column_index(name)).collect()))
    }

    /// The source does not log what rules of foreign keys change.
    pub fn cascade_unlogged(&self) -> bool {
        !self.logs_cascades
    }

    /// The sessions at the target check foreign keys.
    pub fn checked(&self) -> bool {
        self.checked
    }
}

/// The source's catalog may be ahead of the stream, whereas the target's keys are those of the stream's position. The
/// target therefore decides which tables have a cascading key, and the source supplies the actions.
async fn find_risky_changes(
    target_keys: &[(TableName, TableName)],
    context: &SubtaskContext,
    rules: &Rules,
) -> Result<RiskyChanges, Failure> {
    let subtask = &context.subtask;
    let only_selects_tables = subtask.routes.is_empty()
        && subtask.filters.is_empty()
        && subtask.expressions.is_empty()
        && rules.condition().is_none();
    let suspects: Vec<_> = target_keys
        .iter()
        .filter(|(child, parent)| rules.may_feed(child) && !(only_selects_tables && rules.migrates(parent)))
        .collect();
    if suspects.is_empty() {
        return Ok(RiskyChanges::default());
    }
    let source_keys = cascades::source_keys(&mut source::connect(&context.source).await?).await?;
    let children: HashSet<TableName> = suspects.iter().map(|(child, _)| lower(child)).collect();
    let mut lost = cascades::lost_to_filters(&source_keys, subtask, rules);
    lost.retain(
        |one| matches!(rules.target_of(&one.child), Ok(Some(child)) if children.contains(&lower(&child))),
    );
    let parents: HashSet<TableName> = source_keys.iter().map(|key| lower(&key.parent)).collect();
    for (child, parent) in suspects {
        if !rules.migrates(parent) && !rules.may_feed(parent) && !parents.contains(&lower(parent)) {
            lost.extend(LostCascade::of_excluded_parent(child, parent));
        }
    }
    Ok(RiskyChanges::new(&lost, &source_keys, rules))
}

/// The tables given, and all that foreign keys connect to them in one step or several; in lower case.
pub fn connected(targets: &[TableName], keys: &[(TableName, TableName, bool)]) -> Vec<TableName> {
    let mut all: Vec<TableName> = targets.iter().map(lower).collect();
    let mut next = 0;
    while let Some(table) = all.get(next).cloned() {
        for (child, parent, _) in keys {
            let (child, parent) = (lower(child), lower(parent));
            let other = if child == table {
                parent
            } else if parent == table {
                child
            } else {
                continue;
            };
            if !all.contains(&other) {
                all.push(other);
            }
        }
        next += 1;
    }
    all
}

/// Tables by group, of the groups in which a foreign key cascades: what it changes in a child has to keep its place among
/// the child's own changes, and a parent's among those of children that hold it back.
fn groups(keys: &[(TableName, TableName, bool)], all: bool) -> HashMap<TableName, u64> {
    let mut group: HashMap<TableName, TableName> = HashMap::new();
    for (child, parent, _) in keys {
        let name = |of: &TableName, group: &HashMap<TableName, TableName>| {
            group.get(&lower(of)).cloned().unwrap_or_else(|| lower(of))
        };
        let (from, into) = (name(child, &group), name(parent, &group));
        group.entry(lower(child)).or_insert_with(|| from.clone());
        group.entry(lower(parent)).or_insert_with(|| into.clone());
        for member in group.values_mut().filter(|g| **g == from) {
            member.clone_from(&into);
        }
    }
    // One name, in whatever order the keys come: tables keep the token that they were given when others are looked at anew.
    let mut least: HashMap<TableName, TableName> = HashMap::new();
    for (table, name) in &group {
        let least = least.entry(name.clone()).or_insert_with(|| table.clone());
        if table < least {
            least.clone_from(table);
        }
    }
    for name in group.values_mut() {
        if let Some(least) = least.get(name) {
            name.clone_from(least);
        }
    }
    let cascading: Vec<TableName> =
        keys.iter().filter(|k| all || k.2).filter_map(|k| group.get(&lower(&k.0)).cloned()).collect();
    group
        .into_iter()
        .filter(|(_, name)| cascading.contains(name))
        .map(|(table, name)| (table, xxhash_rust::xxh3::xxh3_64(format!("foreign keys\0{name}").as_bytes())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_with_cascading_keys_share_a_group() {
        let t = |n: &str| TableName::new("d", n);
        let keys = [
            (t("child"), t("Parent"), true),
            (t("grandchild"), t("child"), false),
            (t("other"), t("plain"), false),
        ];
        assert_eq!(groups(&keys, true).len(), 5);
        let groups = super::groups(&keys, false);
        assert_eq!(groups.len(), 3, "{groups:?}");
        assert!(groups.contains_key(&t("parent")) && groups[&t("child")] == groups[&t("grandchild")]);
        // A table that was looked at before the keys were read again has the token of the others.
        let mut keys = [(t("child"), t("parent"), true), (t("child"), t("second"), true)];
        let before = super::groups(&keys, false);
        keys.reverse();
        assert_eq!(before, super::groups(&keys, false), "whatever the order");
    }

    #[test]
    fn all_tables_that_foreign_keys_connect_are_found() {
        let t = |n: &str| TableName::new("d", n);
        let keys = [(t("C"), t("p"), false), (t("g"), t("c"), true), (t("x"), t("y"), true)];
        assert_eq!(connected(&[t("P")], &keys), [t("p"), t("c"), t("g")]);
        assert_eq!(connected(&[t("z")], &keys), [t("z")]);
    }
}
