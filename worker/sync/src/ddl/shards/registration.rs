//! Reports the shards of a source when an attempt starts.
use dm_proto::worker::ShardDdl;
use dm_target::TxnId;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::Failure;

use crate::apply_state::ApplyState;

/// Reports this source's shards before the first event, so that the DDL of other sources takes them into
/// account. A statement that blocked the previous attempt is reported as waiting unless it has been applied.
pub(crate) async fn register_shards(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
) -> Result<(), Failure> {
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
    // A transaction with another kind of id was applied before the task switched from GTIDs to positions, so it does
    // not wait either.
    let open = previous_ddl.filter(|ddl| {
        TxnId::parse(executed.mode(), &ddl.transaction).is_some() && !executed.contains_text(&ddl.transaction)
    });

    state.follow_removed_staging_columns(open.as_ref()).await?;
    state.stage_changed_definitions().await;
    state.publish_shards(open.map(|ddl| ShardDdl { waits: true, ..ddl }))
}
