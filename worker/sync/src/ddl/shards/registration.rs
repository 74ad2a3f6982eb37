//! Reports the shards of a source when an attempt starts.
use std::collections::BTreeMap;

use dm_proto::worker::ShardDdl;
use dm_schema::{TableName, is_staging_column};
use dm_target::TxnId;
use dm_worker_core::{
    checkpoint::stored::StoredTable,
    context::SubtaskContext,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;

use super::decision::end_staging;
use crate::apply_state::ApplyState;

/// Reports this source's shards before the first event, so that the DDL of other sources takes them into
/// account. A statement that blocked the previous attempt is reported as waiting unless it has been applied.
pub async fn register_shards(context: &SubtaskContext, state: &mut ApplyState<'_>) -> Result<(), Failure> {
    if !state.catalog().merges_shards {
        return Ok(());
    }
    for name in state.tables_mut().source_catalog().list_tables().await? {
        if context.drain.is_cancelled() {
            return Ok(());
        }
        let target = state.catalog().rules.target_of(&name)?;
        if target.is_some_and(|t| state.catalog().is_merged(&t))
            && state.catalog().get(&name).is_none()
            && let Some(mut stored) = state.tables_mut().servers.source_definition(&name).await?
        {
            stored.merge.unchecked = true;
            state.tables_mut().tracker.insert(stored);
        }
    }
    let executed = state.target().executed();
    let previous_ddl =
        context.desired.borrow().as_ref().and_then(|d| d.shards.as_ref()?.turn.as_ref()?.ddl.clone());
    // A transaction with another kind of id was applied before the task switched from GTIDs to positions.
    let open = previous_ddl.filter(|ddl| {
        TxnId::parse(executed.mode(), &ddl.transaction).is_some() && !executed.contains_text(&ddl.transaction)
    });
    follow_removed_staging_columns(context, state, open.as_ref()).await?;
    state.stage_changed_definitions().await;
    state.publish_shards(open.map(|ddl| ShardDdl { waits: true, ..ddl }))
}

/// Stops writing to the staging columns that the operator has dropped or renamed, and marks their tables as outdated.
/// The table of the `open` statement is left to that statement's turn, because it may have promoted the column.
async fn follow_removed_staging_columns(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
    open: Option<&ShardDdl>,
) -> Result<(), Failure> {
    let open = open.map(|ddl| TableName::new(&ddl.target_schema, &ddl.target_table));
    let catalog = state.catalog();
    let mut staged: BTreeMap<TableName, Vec<StoredTable>> = BTreeMap::new();
    for shard in catalog.names().filter_map(|name| catalog.get(name)) {
        if shard.merge.renamed.values().any(|name| is_staging_column(name))
            && let Some(target) = catalog.rules.target_of(&shard.name())?
            && open.as_ref() != Some(&target)
        {
            staged.entry(target).or_default().push(shard.clone());
        }
    }
    for (target, shards) in staged {
        let Some(model) = state.tables_mut().servers.target.read_model(&target).await? else { continue };
        let mut risk = None;
        for mut shard in shards {
            for staging in shard.merge.renamed.clone().values() {
                if let Some(column) = model.successor_of_staging_column(staging) {
                    end_staging(&mut shard, staging, column)?;
                    risk = Some(TableEvent::Risk(
                        target.clone(),
                        format!("column {staging} was removed manually"),
                    ));
                }
            }
            state.tables_mut().tracker.insert(shard);
        }
        if let Some(risk) = risk {
            verification::finish_events(&context.status, verification::begin_events(context, &[risk]).await?);
        }
    }
    Ok(())
}
