//! Identifies the tables whose row events need not be buffered.
use std::{collections::HashMap, sync::Arc};

use dm_binlog::TableMap;
use dm_schema::TableName;

use crate::rules::{RowFilter, Rules};

/// The cache is cleared when it reaches this size.
const MAX_CACHED_TABLE_MAPS: usize = 4096;

/// Caches, for each table map, whether the rules exclude its table.
pub struct ExcludedTables {
    rules: Rules,
    cache: HashMap<u64, (Arc<TableMap>, bool)>,
}

impl ExcludedTables {
    pub fn new(rules: Rules) -> Self {
        Self { rules, cache: HashMap::new() }
    }

    /// Returns whether the rules exclude a column of any table.
    pub(super) fn has_excluded_columns(&self) -> bool {
        self.rules.transform.excludes_columns()
    }

    /// Returns whether the table is not migrated. Ambiguous routes return `false`, and are reported when the
    /// rows are written.
    pub fn contains(&mut self, map: &Arc<TableMap>) -> bool {
        if let Some((known, excluded)) = self.cache.get(&map.table_id)
            && known == map
        {
            return *excluded;
        }

        let name = TableName::new(map.schema_lossy(), map.table_lossy());
        // The rows of CREATE TABLE ... SELECT arrive before the table is known to be a lookalike, so the rows of a
        // possible lookalike are buffered.
        let excluded = matches!(self.rules.target_of(&name), Ok(None)) && !self.rules.may_be_lookalike(&name);

        if self.cache.len() >= MAX_CACHED_TABLE_MAPS {
            self.cache.clear();
        }
        self.cache.insert(map.table_id, (Arc::clone(map), excluded));
        excluded
    }

    /// Returns whether `tables` is not empty and each table is either not migrated or has all its row events
    /// filtered.
    pub fn contains_all(&self, tables: &[TableName]) -> bool {
        let is_excluded = |table: &TableName| match self.rules.target_of(table) {
            Ok(None) => true,
            Ok(Some(_)) => RowFilter::new(&self.rules, table).skips_all(),
            Err(_) => false,
        };
        !tables.is_empty() && tables.iter().all(is_excluded)
    }
}
