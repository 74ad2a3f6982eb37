//! Compares the keys of many upcoming row events in one search, if only the source knows their order.
//!
//! A search for each event would limit the stream to a few events per round trip. The combined search only fills the
//! comparer's cache, so it cannot change a result.
use std::sync::Arc;

use dm_binlog::RowsEvent;
use dm_schema::TableName;
use dm_worker_db::failure::Failure;

use super::{row_filter::changed_keys, state::Rounds};

/// The results of all steps of a search must fit into the comparer's cache.
const MAX_ANNOUNCED_KEYS: usize = 8192;

impl Rounds<'_> {
    /// Collects the keys of an event. Returns false if there are enough keys.
    pub(super) fn collect_keys(&self, rows: &RowsEvent<'_>) -> bool {
        let name = TableName::new(rows.table.schema_lossy(), rows.table.table_lossy());
        let Some(shape) = self.load.ledger.lock().tables.get(&name).map(|table| Arc::clone(&table.shape))
        else {
            return true;
        };

        let mut announced = self.announced.lock();
        // Ignore a corrupt event here. It is reported when the stream reaches it.
        if let Some(upcoming) = announced.get_mut(&name)
            && let Some(key) = &shape.key
            && let Ok(Some(changes)) = changed_keys(rows, &upcoming.table, &key.key, &shape.key_columns)
        {
            for key in changes.into_iter().flat_map(|change| [change.before, change.after]).flatten() {
                if upcoming.keys.last() != Some(&key) {
                    upcoming.keys.push(key);
                }
            }
        }

        announced.values().map(|upcoming| upcoming.keys.len()).sum::<usize>() < MAX_ANNOUNCED_KEYS
    }

    /// Places the collected keys among the copied ranges. Returns whether that has needed the source.
    pub(super) async fn compare_collected_keys(&self) -> Result<bool, Failure> {
        let comparer = &self.load.comparer;
        let requests = comparer.requests();

        let mut searches = Vec::new();
        self.announced.lock().retain(|name, upcoming| {
            let state = self.load.ledger.lock();
            let Some(table) = state.tables.get(name).filter(|table| !table.ranges.is_complete()) else {
                return false;
            };
            if let Some(key) = &table.shape.key
                && !upcoming.keys.is_empty()
            {
                searches.push((Arc::clone(key), std::mem::take(&mut upcoming.keys), table.ranges.coverage()));
            }
            true
        });

        for (key, keys, coverage) in searches {
            comparer.ranks(&key.key, &Vec::from_iter(&keys), &coverage.edges).await?;
        }
        Ok(comparer.requests() > requests)
    }
}
