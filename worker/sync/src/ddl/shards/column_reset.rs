//! Runs a [`ColumnReset`], which removes a shard's old values from a column that it adds again.
use std::time::Duration;

use dm_dial::Query as _;
use dm_schema::ColumnReset;
use dm_target::{DdlClass, DdlStep};
use dm_worker_core::{context::SubtaskContext, target_server, transaction::assembler::Transaction};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::{Failure, RetryPolicy},
    source,
};
use tracing::{info, warn};

use super::decision::ShardDdlRequest;
use crate::{
    apply_state::ApplyState,
    ddl::{
        plan::{Plan, set_event_position},
        rule_runner::SCAN_TIMEOUT,
    },
};

/// The most rows that a reset examines, because their keys must fit into one statement. Above that, the task stops.
const MAX_ROWS: usize = 10_000;
const MAX_KEY_BYTES: usize = 512 << 10;
/// A longer list of keys could make the source scan the table.
const KEYS_PER_QUERY: usize = 200;
const LOOKUP_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60));
/// Keeps the ordinals of the resets apart from those of the statement's own steps.
const RESET_ORDINAL: u32 = 1 << 25;

/// Gives `columns` their defaults in the shard's rows on the target. Returns false if those rows cannot be determined.
pub async fn reset_columns(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
    request: &ShardDdlRequest,
    columns: &[String],
    (plan, transaction): (&Plan, &Transaction),
) -> Result<bool, Failure> {
    for (column, ordinal) in columns.iter().zip(RESET_ORDINAL..) {
        let target = state.tables_mut().servers.target.read_existing_model(&request.target).await?;
        let Some((reset, first)) = ColumnReset::new(&target, column).zip(plan.steps.first()) else {
            return Ok(false);
        };
        let Some(keys) = find_own_keys(context, request, &reset).await? else { return Ok(false) };
        if keys.is_empty() {
            continue;
        }
        info!(shard = %request.shard, %column, rows = keys.len(), "removing the old values of a column that is added again");
        let mut pending = plan.pending.clone();
        set_event_position(&mut pending, transaction);
        state.drain().await?;
        state.record_ddl_intent(&pending).await?;
        let sql = reset.update_sql(&keys).into_bytes();
        let step = DdlStep { ordinal, sql, class: DdlClass::Repeatable, last: false, ..first.clone() };
        state.target().execute_ddl(step).await?;
    }
    Ok(true)
}

/// Returns the keys of the shard's rows that have a value in the column, or `None` if they cannot be determined.
async fn find_own_keys(
    context: &SubtaskContext,
    request: &ShardDdlRequest,
    reset: &ColumnReset,
) -> Result<Option<Vec<String>>, Failure> {
    let message = format!("cannot find the rows of shard {} in {}", request.shard, request.target);
    let mut target = target_server::connect(&context.subtask).await?;
    let candidates: Vec<String> =
        SCAN_TIMEOUT.query(&message, target.query(reset.candidates_sql(MAX_ROWS + 1))).await?;
    if candidates.len() > MAX_ROWS || candidates.iter().map(String::len).sum::<usize>() > MAX_KEY_BYTES {
        warn!("{message}: too many rows have a value in the column that it adds again");
        return Ok(None);
    }
    let mut source = source::connect(&context.source).await?;
    let mut keys = Vec::new();
    for batch in candidates.chunks(KEYS_PER_QUERY) {
        match LOOKUP_TIMEOUT.query(&message, source.query(reset.own_keys_sql(&request.shard, batch))).await {
            Ok(mut found) => keys.append(&mut found),
            Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => return Err(failure),
            // The source may have renamed the table or its key since, or the key may have an extracted column.
            Err(failure) => {
                warn!(%failure, "the old values of a column that is added again cannot be removed");
                return Ok(None);
            }
        }
    }
    Ok(Some(keys))
}
