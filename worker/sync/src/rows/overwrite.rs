//! Decides in which tables `dmctl binlog overwrite` may delete conflicting rows.
use std::collections::HashMap;

use dm_worker_core::tables::{ReplicatedTable, SchemaTracker, table_number};

/// Caches the decision for each target table of one transaction.
#[derive(Default)]
pub(crate) struct OverwritableTables(HashMap<u64, bool>);

impl OverwritableTables {
    /// Returns false if several source tables may merge into the target table. The conflicting row may then be
    /// another shard's, which would be lost.
    pub(crate) fn contains(&mut self, table: &ReplicatedTable, catalog: &SchemaTracker) -> bool {
        *self.0.entry(table.number).or_insert_with(|| {
            let mut others = catalog.known_names().filter(|name| **name != table.source);
            !table.shared
                && !others.any(|name| {
                    matches!(catalog.rules.target_of(name), Ok(Some(target)) if table_number(&target) == table.number)
                })
        })
    }
}
