//! Compares rows on the source and the target, and confirms the differences.
//!
//! The first comparison does not read both servers at the same instant, so a row that is changing can seem to
//! differ. Equal rows are done. The others are rechecked:
//!
//! 1. Read the row on the source.
//! 2. Wait until the target has applied everything that the source had logged by then.
//! 3. Read the row on the target, and on the source again.
//! 4. Wait until the validator's own stream has read the binlog up to that time.
//!
//! Columns that have not changed since the recheck began must be equal in steps 1 and 3.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use chrono::Utc;
use dm_proto::worker::{RowError, RowErrorKind};
use dm_worker_db::failure::Failure;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::time::MissedTickBehavior;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    connections::{Columns, QueryError, Server},
    pending::{ROW_MISSING, RecheckOutcome, RowId, VersionedRow},
    row_key::RowKey,
    table_comparer::TableComparer,
    tables::TableReadiness,
    validator::Validator,
};

const MAX_ROWS_PER_ROUND: usize = 10_000;
/// A recheck keeps the values of its rows in memory.
const MAX_ROWS_PER_RECHECK: usize = 500;
/// How often the progress of the sync unit and of the validator's stream is polled.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time between rounds at the cutover point, and the time for which a row must differ there.
const CUTOVER_INTERVAL: Duration = Duration::from_millis(500);
/// With more unchecked rows than this, the next round starts immediately.
const BACKLOG_THRESHOLD_ROWS: usize = 50_000;

/// Rows of one table that are read in one request.
struct TableBatch {
    table: u32,
    rows: Vec<VersionedRow>,
}

/// A batch whose table can be compared.
struct ComparableBatch {
    table: u32,
    comparer: Arc<TableComparer>,
    rows: Vec<VersionedRow>,
}

/// The result of reading a row on one server.
#[derive(Debug, Clone)]
pub(super) enum RowLookup {
    Row(Option<Columns>),
    /// The server rejected the query.
    Unavailable,
}

/// Waits until `has_reason` reports a reason to start a round early. It sleeps before the first check: the reason lasts
/// while the sync unit has not applied the rows, and that unit cannot run until the validator yields.
async fn poll_until(interval: Duration, has_reason: impl Fn() -> bool) {
    loop {
        tokio::time::sleep(interval).await;
        if has_reason() {
            return;
        }
    }
}

impl Validator<'_> {
    /// Compares pending rows in rounds until a failure occurs. Notifies `found` when it has recorded a row
    /// error.
    pub(super) async fn run_comparisons(&self, found: &tokio::sync::Notify) -> Result<(), Failure> {
        let mut rounds = tokio::time::interval(self.settings.interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = rounds.tick() => {}
                () = poll_until(PROGRESS_POLL_INTERVAL, || self.has_backlog()) => {}
                () = poll_until(CUTOVER_INTERVAL, || self.is_at_cutover()) => {}
            }
            self.compare_unchecked_rows().await?;

            // Recheck each suspect once, unless unchecked rows pile up.
            let rechecks = self.pending().suspect_count().div_ceil(MAX_ROWS_PER_RECHECK);
            for _ in 0..rechecks {
                if self.recheck_suspects().await? {
                    found.notify_one();
                }
                if self.has_backlog() {
                    break;
                }
            }
        }
    }

    /// Returns whether so many rows await their first comparison that they take priority over rechecks.
    fn has_backlog(&self) -> bool {
        let unchecked = self.pending().unchecked_count();
        unchecked > BACKLOG_THRESHOLD_ROWS || (unchecked > 0 && self.is_full())
    }

    /// Compares the unchecked rows whose changes the sync unit has applied.
    async fn compare_unchecked_rows(&self) -> Result<(), Failure> {
        let sync = &self.context.status.sync;
        // Rows that arrive meanwhile wait for the next round, so that rechecks are not starved.
        let mut remaining = self.pending().unchecked_count();
        while remaining > 0 {
            let rows =
                self.pending().take_unchecked(MAX_ROWS_PER_ROUND.min(remaining), |end| sync.has_applied(end));
            if rows.is_empty() {
                return Ok(());
            }
            remaining = remaining.saturating_sub(rows.len());

            let batches = self.batch_by_table(rows);
            let connections = self.settings.connections as usize;
            let comparisons: Vec<_> =
                batches.into_iter().map(|batch| self.compare_batch(batch).boxed()).collect();
            stream::iter(comparisons).buffer_unordered(connections).try_collect::<Vec<()>>().await?;
        }
        Ok(())
    }

    /// Groups rows by table number, and splits each group into batches of the configured size.
    fn batch_by_table(&self, rows: Vec<VersionedRow>) -> Vec<TableBatch> {
        let mut by_table: BTreeMap<u32, Vec<VersionedRow>> = BTreeMap::new();
        for row in rows {
            by_table.entry(row.id.table).or_default().push(row);
        }

        let mut batches = Vec::new();
        for (table, rows) in by_table {
            for chunk in rows.chunks(self.settings.batch_rows as usize) {
                batches.push(TableBatch { table, rows: chunk.to_vec() });
            }
        }
        batches
    }

    /// Reads a batch of one table on both servers, and marks each row as equal or suspect.
    async fn compare_batch(&self, batch: TableBatch) -> Result<(), Failure> {
        let Some(batch) = self.prepare_or_defer(batch).await? else { return Ok(()) };
        let (on_target, on_source) =
            tokio::join!(self.fetch_rows(Server::Target, &batch), self.fetch_rows(Server::Source, &batch));
        let on_target = on_target?;
        let on_source = on_source?;

        let mut pending = self.pending();
        for (n, row) in batch.rows.iter().enumerate() {
            match differences(&batch.comparer, &on_source[n], &on_target[n]) {
                Some(0) => pending.mark_equal(&row.id, row.version),
                _ => pending.mark_suspect(&row.id),
            }
        }
        Ok(())
    }

    /// Adds the table's comparer to a batch. If there is none, postpones or abandons the rows and returns `None`.
    async fn prepare_or_defer(&self, batch: TableBatch) -> Result<Option<ComparableBatch>, Failure> {
        let TableBatch { table, rows } = batch;
        let mut tables = self.tables.lock().await;
        let readiness = tables.readiness(table).await?;

        let mut pending = self.pending();
        match readiness {
            TableReadiness::Ready(comparer) => return Ok(Some(ComparableBatch { table, comparer, rows })),
            TableReadiness::RetryLater => {
                for row in &rows {
                    pending.mark_suspect(&row.id);
                }
            }
            TableReadiness::Abandon => {
                let mut skipped_changes = 0;
                for row in &rows {
                    skipped_changes += pending.abandon(&row.id);
                }
                tables.record_skipped(table, skipped_changes, "the rows could not be compared");
            }
        }
        Ok(None)
    }

    /// Reads a batch on one server. If the server rejects the query, records that for the table and returns
    /// all rows as unavailable.
    async fn fetch_rows(&self, server: Server, batch: &ComparableBatch) -> Result<Vec<RowLookup>, Failure> {
        let ComparableBatch { table, comparer, rows } = batch;
        let sql = comparer.row_queries(server, rows.iter().map(|row| &*row.id.condition));
        match self.connections.query_rows(server, sql, rows.len()).await {
            Ok(results) => {
                self.tables.lock().await.clear_obstacle(*table);
                Ok(results.into_iter().map(RowLookup::Row).collect())
            }
            Err(QueryError::Rejected(reason)) => {
                self.tables.lock().await.record_obstacle(*table, reason);
                Ok(vec![RowLookup::Unavailable; rows.len()])
            }
            Err(QueryError::Unreachable(failure)) => Err(failure),
        }
    }

    /// Compares again a batch of rows that differed, once the target has caught up, and queues an error for
    /// each lasting difference. Returns whether it queued any. Gives up if the validator's stream lags or a
    /// backlog builds up.
    async fn recheck_suspects(&self) -> Result<bool, Failure> {
        let sync = &self.context.status.sync;
        // While the validator's stream lags, waiting to learn which rows were unchanged would take too long, so the
        // recheck is postponed.
        if *self.read_position.borrow() < sync.positions().1 {
            return Ok(false);
        }
        let suspects = self.pending().begin_recheck(MAX_ROWS_PER_RECHECK);
        if suspects.is_empty() {
            return Ok(false);
        }

        let mut batches = Vec::new();
        for batch in self.batch_by_table(suspects) {
            batches.extend(self.prepare_or_defer(batch).await?);
        }

        // These are the four steps of the module's documentation.
        let first = self.fetch_batches(Server::Source, &batches).await?;
        let end_after_first = self.connections.binlog_end().await?;
        if !self.wait_unless_backlogged(|| sync.has_applied(&end_after_first)).await {
            return Ok(false);
        }

        let target = self.fetch_batches(Server::Target, &batches).await?;
        let second = self.fetch_batches(Server::Source, &batches).await?;
        let end_after_second = self.connections.binlog_end().await?;
        if !self.wait_unless_backlogged(|| *self.read_position.borrow() >= end_after_second).await {
            return Ok(false);
        }

        let mut errors = Vec::new();
        let configured = self.settings.error_delay;
        let delay = if self.is_at_cutover() { configured.min(CUTOVER_INTERVAL) } else { configured };
        let results = first.iter().zip(&target).zip(&second);
        for (batch, ((first, target), second)) in batches.iter().zip(results) {
            for (n, row) in batch.rows.iter().enumerate() {
                let changed = changed_on_source(&batch.comparer, &first[n], &second[n]);
                let Some(differs) = differences(&batch.comparer, &first[n], &target[n]) else { continue };
                let now = self.began.elapsed();
                let outcome =
                    self.pending().finish_recheck(&row.id, row.version, differs, changed, now, delay);
                if outcome == RecheckOutcome::Error {
                    errors.push(self.report_row_error(&batch.comparer, &row.id, &first[n], &target[n]));
                }
            }
        }

        let found = !errors.is_empty();
        self.sync_link.enqueue(errors);
        if found {
            // Commit the progress with the errors, so that they are not found again after a crash.
            self.enqueue_progress();
        }
        Ok(found)
    }

    async fn fetch_batches(
        &self,
        server: Server,
        batches: &[ComparableBatch],
    ) -> Result<Vec<Vec<RowLookup>>, Failure> {
        let queries: Vec<_> = batches.iter().map(|batch| self.fetch_rows(server, batch).boxed()).collect();
        stream::iter(queries).buffered(self.settings.connections as usize).try_collect().await
    }

    /// Waits until `reached` returns `true`. Returns `false` if a backlog builds up first, and the recheck
    /// has to restart later.
    async fn wait_unless_backlogged(&self, reached: impl Fn() -> bool) -> bool {
        while !reached() {
            if self.has_backlog() {
                return false;
            }
            tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
        }
        true
    }

    /// Logs a confirmed difference, and returns the SQL that stores it in the error table.
    fn report_row_error(
        &self,
        comparable: &TableComparer,
        row: &RowId,
        source: &RowLookup,
        target: &RowLookup,
    ) -> String {
        let (kind, problem) = match (source, target) {
            (RowLookup::Row(None), _) => {
                (RowErrorKind::RowErrorExtra, "a row that the source has deleted still exists")
            }
            (_, RowLookup::Row(None)) => (RowErrorKind::RowErrorMissing, "a row is missing"),
            _ => (RowErrorKind::RowErrorDifferent, "a row has different values"),
        };

        // If not all columns were read, the key identifies the row instead.
        let key = if comparable.compares_all_columns {
            None
        } else {
            Some(String::from_utf8_lossy(&row.condition).into_owned())
        };
        // Never log row values.
        warn!(table = %comparable.source, target = %comparable.target, "validation: {problem} on the target");
        let error = RowError {
            source: comparable.source.quoted(),
            source_data: format_row(source, key.as_deref()),
            target: comparable.target.quoted(),
            target_data: format_row(target, key.as_deref()),
            kind: kind.into(),
            found_at_ms: u64::try_from(Utc::now().timestamp_millis()).unwrap_or_default(),
            ..RowError::default()
        };

        let identity = [comparable.source.quoted().as_bytes(), b"\0", &*row.condition].concat();
        let key = RowKey { table: comparable.source.clone(), condition: row.condition.to_vec() };
        self.store.row_error_sql(xxh3_128(&identity), &key, &error)
    }
}

/// Returns a bit mask of the columns that differ, [`ROW_MISSING`] if only one server has the row, or `None`
/// if either query was rejected. An extra row in a shared target table counts as equal.
pub(super) fn differences(comparable: &TableComparer, source: &RowLookup, target: &RowLookup) -> Option<u64> {
    let (RowLookup::Row(source), RowLookup::Row(target)) = (source, target) else { return None };
    Some(match (source, target) {
        (None, None) => 0,
        // The target's row may belong to another shard, so it is no difference.
        (None, Some(_)) if comparable.shared => 0,
        (None, Some(_)) | (Some(_), None) => ROW_MISSING,
        (Some(source), Some(target)) => comparable.comparer.difference_mask(source, target),
    })
}

/// Returns a bit mask of the columns that changed on the source between two reads. All bits are set if the
/// row appeared, disappeared or could not be read.
pub(super) fn changed_on_source(comparable: &TableComparer, first: &RowLookup, second: &RowLookup) -> u64 {
    match (first, second) {
        (RowLookup::Row(None), RowLookup::Row(None)) => 0,
        (RowLookup::Row(Some(first)), RowLookup::Row(Some(second))) => {
            comparable.comparer.changed_between_reads(first, second)
        }
        _ => !0,
    }
}

/// Formats a row as DM does: `[1, a]`, or `[]` for no row. A `key` is shown instead of the values.
fn format_row(lookup: &RowLookup, key: Option<&str>) -> String {
    const MAX_VALUE_CHARS: usize = 64;
    let RowLookup::Row(Some(columns)) = lookup else { return "[]".to_owned() };
    if let Some(key) = key {
        return format!("[{key}]");
    }

    let text = |value: &Option<Vec<u8>>| match value {
        None => "NULL".to_owned(),
        Some(bytes) => {
            let text = match std::str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes.iter().take(MAX_VALUE_CHARS).map(|byte| format!("{byte:02x}")).collect(),
            };
            match text.char_indices().nth(MAX_VALUE_CHARS) {
                Some((end, _)) => format!("{}…", &text[..end]),
                None => text,
            }
        }
    };
    format!("[{}]", columns.iter().map(text).collect::<Vec<_>>().join(", "))
}
