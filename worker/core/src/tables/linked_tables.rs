//! The groups of tables that foreign keys connect, in either direction.
use std::collections::{HashMap, HashSet};

use dm_schema::TableName;
use dm_worker_db::catalog::ForeignKeyEdge;

/// The parents and children of each table. All names are in lower case.
pub(super) struct LinkedTables(HashMap<TableName, Vec<TableName>>);

impl LinkedTables {
    pub(super) fn new(keys: &[ForeignKeyEdge]) -> Self {
        let mut neighbours: HashMap<_, Vec<_>> = HashMap::new();
        for key in keys {
            neighbours.entry(key.child.folded()).or_default().push(key.parent.folded());
            neighbours.entry(key.parent.folded()).or_default().push(key.child.folded());
        }
        Self(neighbours)
    }

    /// Returns `targets` and all tables that foreign keys connect to them, directly or transitively, in lower case.
    pub(super) fn connected_to(&self, targets: &[TableName]) -> Vec<TableName> {
        let mut all = Vec::from_iter(targets.iter().map(TableName::folded));
        let mut seen: HashSet<TableName> = all.iter().cloned().collect();

        let mut next = 0;
        while let Some(table) = all.get(next) {
            for other in self.0.get(table).into_iter().flatten() {
                if seen.insert(other.clone()) {
                    all.push(other.clone());
                }
            }
            next += 1;
        }
        all
    }

    /// Assigns one conflict token to each group of connected tables that has one of the `ordering_keys`.
    ///
    /// A cascade must stay in order with the child's own changes, and a parent's change with those of the
    /// children that restrict it.
    pub(super) fn group_tokens<'k>(
        &self,
        ordering_keys: impl Iterator<Item = &'k ForeignKeyEdge>,
    ) -> HashMap<TableName, u64> {
        let mut tokens = HashMap::new();
        for key in ordering_keys {
            let child = key.child.folded();
            if tokens.contains_key(&child) {
                continue;
            }

            // A group is named after its smallest table, whatever the order of the keys: cached tables keep their
            // token when the keys are reloaded.
            let group = self.connected_to(std::slice::from_ref(&child));
            let name = group.iter().min().unwrap_or(&child);
            let token = xxhash_rust::xxh3::xxh3_64(format!("foreign keys\0{name}").as_bytes());
            tokens.extend(group.into_iter().map(|table| (table, token)));
        }
        tokens
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(name: &str) -> TableName {
        TableName::new("d", name)
    }

    fn key(child: &str, parent: &str, cascades: bool) -> ForeignKeyEdge {
        ForeignKeyEdge { child: table(child), parent: table(parent), cascades }
    }

    fn cascade_tokens(keys: &[ForeignKeyEdge]) -> HashMap<TableName, u64> {
        LinkedTables::new(keys).group_tokens(keys.iter().filter(|key| key.cascades))
    }

    #[test]
    fn tables_with_cascading_keys_share_a_group() {
        let keys =
            [key("child", "Parent", true), key("grandchild", "child", false), key("other", "plain", false)];
        let all_groups = LinkedTables::new(&keys).group_tokens(keys.iter());
        assert_eq!(all_groups.len(), 5);
        assert_ne!(all_groups[&table("child")], all_groups[&table("other")]);

        let groups = cascade_tokens(&keys);
        assert_eq!(groups.len(), 3, "{groups:?}");
        assert!(
            groups.contains_key(&table("parent")) && groups[&table("child")] == groups[&table("grandchild")]
        );
    }

    /// A table that was resolved before the keys were reloaded must have the same token as the others.
    #[test]
    fn the_tokens_do_not_depend_on_the_order_of_the_keys() {
        let mut keys =
            [key("zebra", "parent", true), key("child", "parent", true), key("child", "second", true)];
        let before = cascade_tokens(&keys);
        keys.reverse();
        assert_eq!(before, cascade_tokens(&keys));
    }

    #[test]
    fn all_tables_that_foreign_keys_connect_are_found() {
        let links = LinkedTables::new(&[key("C", "p", false), key("g", "c", true), key("x", "y", true)]);
        assert_eq!(links.connected_to(&[table("P")]), ["p", "c", "g"].map(table));
        assert_eq!(links.connected_to(&[table("z")]), [table("z")]);
    }
}
