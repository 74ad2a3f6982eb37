//! Converts between a shard's merge state and the form in which the checkpoint stores it.
use dm_schema::ShardMergeState;
use dm_worker_core::checkpoint::StoredTable;
use dm_worker_db::failure::Failure;

/// Returns the merge state that is stored with a shard's definition, or an empty state.
pub(crate) fn stored_merge_state(stored: Option<&StoredTable>) -> ShardMergeState {
    let merge = stored.map(|stored| stored.merge.clone()).unwrap_or_default();
    // A column whose time of removal is unknown counts as the most recently dropped.
    let when = |column: &String| merge.left_when.get(column).copied().unwrap_or(u64::MAX);
    let dropped_columns = merge.left.iter().map(|column| (column.clone(), when(column))).collect();
    ShardMergeState {
        unreliable_columns: merge.loose,
        dropped_columns,
        drop_counts: merge.drops,
        created_columns: merge.made,
        renamed: merge.renamed,
    }
}

/// Replaces the merge state that is stored with a shard's definition.
pub(crate) fn store_merge_state(table: &mut StoredTable, state: ShardMergeState) {
    let merge = &mut table.merge;
    merge.left = state.dropped_columns.keys().cloned().collect();
    merge.loose = state.unreliable_columns;
    merge.left_when = state.dropped_columns;
    merge.drops = state.drop_counts;
    merge.made = state.created_columns;
    merge.renamed = state.renamed;
}

/// Makes a shard that writes to the staging column `staging` write to `column`.
pub(crate) fn end_staging(shard: &mut StoredTable, staging: &str, column: &str) -> Result<(), Failure> {
    let mut state = stored_merge_state(Some(shard));
    state.end_staging(staging, column, &shard.model()?);
    store_merge_state(shard, state);
    Ok(())
}
