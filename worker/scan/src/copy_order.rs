//! Decides which tables a load must copy from a single snapshot, and provides the graph of foreign keys by which the
//! load orders its tables.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{TableModel, TableName};
use dm_worker_core::rules::Rules;

use super::key_range::SplitKey;

/// The largest estimated size of a single-snapshot table that is copied in an ordinary round.
pub const MAX_SHORT_SNAPSHOT_BYTES: u64 = 64 << 20;

/// Returns why a table cannot be copied in key ranges from several snapshots, apart from its foreign keys.
pub fn single_snapshot_reason(name: &TableName, model: &TableModel, rules: &Rules) -> Option<&'static str> {
    if !rules.keeps_all_rows(name) || !rules.migrates(name) {
        Some("the task filters its rows")
    } else if model.identity_key().is_none() {
        Some("it has no primary key")
    } else if !SplitKey::choose(model).is_some_and(|key| key.is_ordered) {
        Some("its key cannot be read in ranges")
    } else {
        None
    }
}

/// Foreign keys as a directed graph. The caller chooses whether the edges lead from child to parent or the reverse.
/// Names are compared, and returned, in lower case.
#[derive(Debug, Default)]
pub struct TableGraph(BTreeMap<TableName, Vec<TableName>>);

impl TableGraph {
    pub fn new<'t>(edges: impl Iterator<Item = (&'t TableName, &'t TableName)>) -> Self {
        let mut graph = Self::default();
        for (from, to) in edges {
            graph.0.entry(from.folded()).or_default().push(to.folded());
        }
        graph
    }

    /// Returns the tables at which an edge starts.
    pub fn origins(&self) -> impl Iterator<Item = &TableName> {
        self.0.keys()
    }

    pub fn neighbours(&self, table: &TableName) -> &[TableName] {
        self.0.get(&table.folded()).map_or(&[], Vec::as_slice)
    }

    /// Returns the tables to which a path leads from `table`. They include `table` only if it is in a cycle.
    pub fn reachable(&self, table: &TableName) -> BTreeSet<&TableName> {
        let mut found = BTreeSet::new();
        let mut pending = Vec::from_iter(self.neighbours(table));
        while let Some(next) = pending.pop() {
            if found.insert(next) {
                pending.extend(self.neighbours(next));
            }
        }
        found
    }

    pub fn leads_to(&self, from: &TableName, to: &TableName) -> bool {
        self.reachable(from).contains(&to.folded())
    }
}
