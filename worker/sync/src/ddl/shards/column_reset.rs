//! Runs a [`ColumnReset`], which removes a shard's old values from a column that it adds again.
use std::{ops::Range, time::Duration};

use dm_dial::Query as _;
use dm_schema::{ColumnReset, PlannedReset, TableName, quote_string};
use dm_target::{DdlClass, DdlStep, MetaTable};
use dm_worker_core::{context::SubtaskContext, target_server, transaction::Transaction};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::{Failure, RetryPolicy},
    source,
};
use mysql_async::Conn;
use tracing::{info, warn};

use super::request::ShardDdlRequest;
use crate::{
    apply_state::ApplyState,
    ddl::{
        plan::{Plan, set_event_position},
        rule_runner::SCAN_TIMEOUT,
    },
};

/// The most rows that a reset examines if a staging column can take its place.
const MAX_ROWS_OF_FIRST_SHARD: usize = 10_000;
/// The most rows that any other reset examines, because the meta schema stores each statement with its keys.
const MAX_ROWS: usize = 1_000_000;
const ROWS_PER_PAGE: usize = 2_000;
/// An UPDATE is sent once its keys reach one of these limits.
const KEYS_PER_UPDATE: usize = 5_000;
const KEY_BYTES_PER_UPDATE: usize = 256 << 10;
/// A longer list of keys could make the source scan the table.
const KEYS_PER_QUERY: usize = 200;
const LOOKUP_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60));
/// Keeps the ordinals of the resets apart from those of the statement's own steps.
const RESET_ORDINALS: Range<u32> = 1 << 25..1 << 26;

/// Gives the columns of `resets` their defaults in the shard's rows on the target. Returns false if those rows cannot be
/// determined. Some of them may have been reset by then, which has only removed values that the shard has dropped.
pub(super) async fn reset_columns(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
    request: &ShardDdlRequest,
    resets: &[PlannedReset],
    plan: &Plan,
    transaction: &Transaction,
) -> Result<bool, Failure> {
    for PlannedReset { column, may_be_first_shard } in resets {
        let target = state.tables_mut().servers.target.read_existing_model(&request.target).await?;
        let Some(reset) = ColumnReset::new(&target, column) else { return Ok(false) };
        let Some(first) = plan.steps.first() else { return Ok(false) };

        let mut keys = OwnKeys::open(context, request, &reset).await?;
        let max_rows = if *may_be_first_shard { MAX_ROWS_OF_FIRST_SHARD } else { MAX_ROWS };
        if keys.has_more_candidates_than(max_rows).await? {
            info!(shard = %request.shard, %column, max_rows, "too many rows have a value in a column that is added again");
            return Ok(false);
        }

        let mut pending = plan.pending.clone();
        set_event_position(&mut pending, transaction);
        let first_ordinal = next_ordinal(context, &mut keys.target, &pending.transaction).await?;
        for ordinal in first_ordinal..RESET_ORDINALS.end {
            let Some(batch) = keys.next_batch().await? else { return Ok(false) };
            if batch.is_empty() {
                break;
            }
            if ordinal == first_ordinal {
                info!(shard = %request.shard, %column, "removing the old values of a column that is added again");
                state.drain().await?;
                state.record_ddl_intent(&pending).await?;
            }

            let sql = reset.update_sql(&batch).into_bytes();
            let step = DdlStep { ordinal, sql, class: DdlClass::Repeatable, last: false, ..first.clone() };
            state.target().execute_ddl(step).await?;
        }
    }
    Ok(true)
}

/// Returns the first ordinal that no reset of `transaction` has used. An interrupted attempt leaves its records behind.
async fn next_ordinal(
    context: &SubtaskContext,
    target: &mut Conn,
    transaction: &str,
) -> Result<u32, Failure> {
    let sql = format!(
        "SELECT ordinal FROM {} WHERE source_id = {} AND txn = {} AND ordinal >= {} AND ordinal < {} \
         ORDER BY ordinal DESC LIMIT 1",
        MetaTable::Ddl.quoted(&context.subtask.meta_schema, &context.task),
        quote_string(&context.source_id),
        quote_string(transaction),
        RESET_ORDINALS.start,
        RESET_ORDINALS.end
    );
    let last: Option<u32> =
        SCAN_TIMEOUT.query("cannot read the task's DDL records", target.query_first(sql)).await?;
    Ok(last.map_or(RESET_ORDINALS.start, |last| last + 1))
}

/// Reads the keys of the shard's rows that have a value in the column on the target.
struct OwnKeys<'a> {
    reset: &'a ColumnReset,
    shard: &'a TableName,
    target: Conn,
    source: Conn,
    /// The message of a failed query.
    message: String,
    /// The keys of the current page that have not been looked up on the source.
    candidates: Vec<String>,
    last_candidate: Option<String>,
}

impl<'a> OwnKeys<'a> {
    async fn open(
        context: &SubtaskContext,
        request: &'a ShardDdlRequest,
        reset: &'a ColumnReset,
    ) -> Result<Self, Failure> {
        Ok(Self {
            reset,
            shard: &request.shard,
            target: target_server::connect(&context.subtask).await?,
            source: source::connect(&context.source).await?,
            message: format!("cannot find the rows of shard {} in {}", request.shard, request.target),
            candidates: Vec::new(),
            last_candidate: None,
        })
    }

    async fn has_more_candidates_than(&mut self, rows: usize) -> Result<bool, Failure> {
        let query = self.target.query_first(self.reset.exceeds_sql(rows));
        let found: Option<u8> = SCAN_TIMEOUT.query(&self.message, query).await?;
        Ok(found.is_some())
    }

    /// Returns the keys for one UPDATE, or an empty list at the end. Returns `None` if the source cannot look keys up.
    async fn next_batch(&mut self) -> Result<Option<Vec<String>>, Failure> {
        let mut keys: Vec<String> = Vec::new();
        let mut bytes = 0;
        while keys.len() < KEYS_PER_UPDATE && bytes < KEY_BYTES_PER_UPDATE {
            let candidates = self.next_candidates().await?;
            if candidates.is_empty() {
                break;
            }

            let lookup = self.source.query(self.reset.own_keys_sql(self.shard, &candidates));
            let mut found: Vec<String> = match LOOKUP_TIMEOUT.query(&self.message, lookup).await {
                Ok(found) => found,
                Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => return Err(failure),
                // The source may have renamed the table or its key since, or the key may have an extracted column.
                Err(failure) => {
                    warn!(%failure, "the old values of a column that is added again cannot be removed");
                    return Ok(None);
                }
            };
            bytes += found.iter().map(String::len).sum::<usize>();
            keys.append(&mut found);
        }
        Ok(Some(keys))
    }

    /// Returns the target's keys for one lookup. Only an empty page proves the end, because a server may truncate a scan.
    async fn next_candidates(&mut self) -> Result<Vec<String>, Failure> {
        if self.candidates.is_empty() {
            let sql = self.reset.candidates_sql(self.last_candidate.as_deref(), ROWS_PER_PAGE);
            self.candidates = SCAN_TIMEOUT.query(&self.message, self.target.query(sql)).await?;
            if let Some(last) = self.candidates.last() {
                self.last_candidate = Some(last.clone());
            }
        }
        let count = self.candidates.len().min(KEYS_PER_QUERY);
        Ok(self.candidates.drain(..count).collect())
    }
}
