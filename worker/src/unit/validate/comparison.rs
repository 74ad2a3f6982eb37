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
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::time::MissedTickBehavior;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    ends::{Columns, End, Trouble},
    pending::{Judgement, MISSING, RowId},
    tables::{Comparable, Way},
    validator::Validator,
};
use crate::failure::Failure;

const ROUND: usize = 10_000;
/// A recheck keeps the values of its rows in memory.
const PROOF: usize = 500;
/// How often the progress of the sync unit and of the validator's stream is polled.
const POLL: Duration = Duration::from_millis(50);
/// With more unchecked rows than this, the next round starts immediately.
const MANY: usize = 50_000;

type Row = (Arc<RowId>, u64);

/// The result of reading a row on one server.
#[derive(Debug, Clone)]
enum Answer {
    Row(Option<Columns>),
    /// The server rejected the query.
    None,
}

impl Validator<'_> {
    /// Compares pending rows in rounds until a failure occurs. Notifies `found` when it has recorded a row
    /// error.
    pub async fn look(&self, found: &tokio::sync::Notify) -> Result<(), Failure> {
        let mut rounds = tokio::time::interval(self.settings.interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = rounds.tick() => {}
                () = self.crowded() => {}
            }
            self.fresh().await?;
            // Recheck each suspect once, unless unchecked rows pile up.
            let rechecks = self.pending().suspects().div_ceil(PROOF);
            for _ in 0..rechecks {
                if self.prove().await? {
                    found.notify_one();
                }
                if self.is_crowded() {
                    break;
                }
            }
        }
    }

    async fn crowded(&self) {
        while !self.is_crowded() {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns whether so many rows await their first comparison that they take priority over rechecks.
    fn is_crowded(&self) -> bool {
        let fresh = self.pending().fresh();
        fresh > MANY || fresh > 0 && self.is_full()
    }

    /// Compares the unchecked rows whose changes the sync unit has applied.
    async fn fresh(&self) -> Result<(), Failure> {
        let sync = &self.context.status.sync;
        // Rows that arrive meanwhile wait for the next round, so that rechecks are not starved.
        let mut remaining = self.pending().fresh();
        while remaining > 0 {
            let rows = self.pending().take_fresh(ROUND.min(remaining), |end| sync.has_applied(end));
            if rows.is_empty() {
                return Ok(());
            }
            remaining = remaining.saturating_sub(rows.len());
            let batches = self.batches(rows);
            let connections = self.settings.connections as usize;
            let comparisons: Vec<_> =
                batches.into_iter().map(|(table, rows)| self.first_look(table, rows).boxed()).collect();
            let comparisons = stream::iter(comparisons);
            comparisons.buffer_unordered(connections).try_collect::<Vec<()>>().await?;
        }
        Ok(())
    }

    fn batches(&self, rows: Vec<Row>) -> Vec<(u32, Vec<Row>)> {
        let mut by_table: BTreeMap<u32, Vec<Row>> = BTreeMap::new();
        for row in rows {
            by_table.entry(row.0.table).or_default().push(row);
        }
        let size = self.settings.batch_rows as usize;
        let split = |(table, rows): (u32, Vec<Row>)| -> Vec<(u32, Vec<Row>)> {
            rows.chunks(size).map(|chunk| (table, chunk.to_vec())).collect()
        };
        by_table.into_iter().flat_map(split).collect()
    }

    /// Reads a batch of one table on both servers, and marks each row as equal or suspect.
    async fn first_look(&self, table: u32, rows: Vec<Row>) -> Result<(), Failure> {
        let Some(comparable) = self.way(table, &rows).await? else { return Ok(()) };
        let (on_target, on_source) = tokio::join!(
            self.ask(End::Target, table, &comparable, &rows),
            self.ask(End::Source, table, &comparable, &rows),
        );
        let (on_target, on_source) = (on_target?, on_source?);
        let mut pending = self.pending();
        for (n, (row, version)) in rows.iter().enumerate() {
            match differences(&comparable, &on_source[n], &on_target[n]) {
                Some(0) => pending.same(row, *version),
                _ => pending.suspect(row),
            }
        }
        Ok(())
    }

    /// Returns the comparer for a table. If there is none, postpones or abandons `rows` and returns `None`.
    async fn way(&self, table: u32, rows: &[Row]) -> Result<Option<Arc<Comparable>>, Failure> {
        let mut tables = self.tables.lock().await;
        let readiness = tables.way(table).await?;
        let mut pending = self.pending();
        match readiness {
            Way::Compare(comparable) => return Ok(Some(comparable)),
            Way::Later => rows.iter().for_each(|(row, _)| pending.suspect(row)),
            Way::GiveUp => {
                let left_out = rows.iter().map(|(row, _)| pending.give_up(row)).sum();
                tables.leave_out(table, left_out, "the rows could not be compared");
            }
        }
        Ok(None)
    }

    /// Reads `rows` on one server. If the server rejects the query, records that for the table and returns
    /// all rows as unavailable.
    async fn ask(
        &self,
        server: End,
        table: u32,
        comparable: &Comparable,
        rows: &[Row],
    ) -> Result<Vec<Answer>, Failure> {
        let mut sql = Vec::new();
        for (n, (row, _)) in rows.iter().enumerate() {
            if n > 0 {
                sql.push(b';');
            }
            match server {
                End::Source => comparable.comparer.ask_source(&mut sql, &row.condition),
                End::Target => comparable.comparer.ask_target(&mut sql, &row.condition),
            }
        }
        match self.ends.ask(server, sql, rows.len()).await {
            Ok(results) => {
                self.tables.lock().await.well(table);
                Ok(results.into_iter().map(Answer::Row).collect())
            }
            Err(Trouble::Refused(reason)) => {
                self.tables.lock().await.trouble(table, reason);
                Ok(vec![Answer::None; rows.len()])
            }
            Err(Trouble::Away(failure)) => Err(failure),
        }
    }

    /// Rechecks a batch of suspect rows as the module documentation describes. Returns whether it recorded a
    /// row error.
    async fn prove(&self) -> Result<bool, Failure> {
        let sync = &self.context.status.sync;
        // While the validator's stream lags, waiting to learn which rows were unchanged would take too long.
        if *self.read.borrow() < sync.places().1 {
            return Ok(false);
        }
        let suspects = self.pending().begin_proof(PROOF);
        if suspects.is_empty() {
            return Ok(false);
        }
        let mut batches = Vec::new();
        for (table, rows) in self.batches(suspects) {
            if let Some(comparable) = self.way(table, &rows).await? {
                batches.push((table, comparable, rows));
            }
        }
        let first = self.ask_all(End::Source, &batches).await?;
        let then = self.ends.binlog_end().await?;
        if !self.until(|| sync.has_applied(&then)).await {
            return Ok(false);
        }
        let target = self.ask_all(End::Target, &batches).await?;
        let second = self.ask_all(End::Source, &batches).await?;
        let now = self.ends.binlog_end().await?;
        if !self.until(|| *self.read.borrow() >= now).await {
            return Ok(false);
        }
        let mut errors = Vec::new();
        let results = first.iter().zip(&target).zip(&second);
        for ((_, comparable, rows), ((first, target), second)) in batches.iter().zip(results) {
            for (n, (row, version)) in rows.iter().enumerate() {
                let moved = moved(comparable, &first[n], &second[n]);
                let Some(differs) = differences(comparable, &first[n], &target[n]) else { continue };
                let (clock, delay) = (self.began.elapsed(), self.settings.error_delay);
                let judged = self.pending().judge(row, *version, differs, moved, clock, delay);
                if judged == Judgement::Error {
                    errors.push(self.write(comparable, row, &first[n], &target[n]));
                }
            }
        }
        let found = !errors.is_empty();
        self.sync_link.put(errors);
        if found {
            // Commit the progress with the errors, so that they are not found again after a crash.
            self.write_progress();
        }
        Ok(found)
    }

    async fn ask_all(
        &self,
        server: End,
        batches: &[(u32, Arc<Comparable>, Vec<Row>)],
    ) -> Result<Vec<Vec<Answer>>, Failure> {
        let ask = |(table, comparable, rows): &'_ (u32, Arc<Comparable>, Vec<Row>)| {
            let (table, comparable, rows) = (*table, Arc::clone(comparable), rows.clone());
            async move { self.ask(server, table, &comparable, &rows).await }.boxed()
        };
        let queries: Vec<_> = batches.iter().map(ask).collect();
        stream::iter(queries).buffered(self.settings.connections as usize).try_collect().await
    }

    /// Waits until `reached` returns `true`. Returns `false` if a backlog builds up first, and the recheck
    /// has to restart later.
    async fn until(&self, reached: impl Fn() -> bool) -> bool {
        while !reached() {
            if self.is_crowded() {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        true
    }

    /// Logs a confirmed difference, and returns the SQL that stores it in the error table.
    fn write(&self, comparable: &Comparable, row: &RowId, source: &Answer, target: &Answer) -> String {
        let (kind, problem) = match (source, target) {
            (Answer::Row(None), _) => {
                (RowErrorKind::RowErrorExtra, "a row that the source has deleted still exists")
            }
            (_, Answer::Row(None)) => (RowErrorKind::RowErrorMissing, "a row is missing"),
            _ => (RowErrorKind::RowErrorDifferent, "a row has different values"),
        };
        // If not all columns were read, the key identifies the row instead.
        let key = (!comparable.whole).then(|| String::from_utf8_lossy(&row.condition).into_owned());
        // Never log row values.
        warn!(table = %comparable.source, target = %comparable.target, "validation: {problem} on the target");
        let error = RowError {
            source: comparable.source.quoted(),
            source_data: shown(source, key.as_deref()),
            target: comparable.target.quoted(),
            target_data: shown(target, key.as_deref()),
            kind: kind.into(),
            found_at_ms: u64::try_from(Utc::now().timestamp_millis()).unwrap_or_default(),
            ..RowError::default()
        };
        let identity = [comparable.source.quoted().as_bytes(), b"\0", &*row.condition].concat();
        self.store.write_error(xxh3_128(&identity), &error)
    }
}

/// Returns a bit mask of the columns that differ, or `None` if either row is unavailable.
fn differences(comparable: &Comparable, source: &Answer, target: &Answer) -> Option<u64> {
    let (Answer::Row(source), Answer::Row(target)) = (source, target) else { return None };
    Some(match (source, target) {
        (None, None) => 0,
        // The target's row may belong to another shard.
        (None, Some(_)) if comparable.shared => 0,
        (None, Some(_)) | (Some(_), None) => MISSING,
        (Some(source), Some(target)) => comparable.comparer.differences(source, target),
    })
}

/// Returns a bit mask of the columns that changed on the source between two reads.
fn moved(comparable: &Comparable, first: &Answer, second: &Answer) -> u64 {
    match (first, second) {
        (Answer::Row(None), Answer::Row(None)) => 0,
        (Answer::Row(Some(first)), Answer::Row(Some(second))) => comparable.comparer.moved(first, second),
        _ => !0,
    }
}

/// Formats a row as DM does: `[1, a]`, or `[]` for no row. A `key` is shown instead of the values.
fn shown(lookup: &Answer, key: Option<&str>) -> String {
    const LONGEST: usize = 64;
    let Answer::Row(Some(columns)) = lookup else { return "[]".to_owned() };
    if let Some(key) = key {
        return format!("[{key}]");
    }
    let text = |value: &Option<Vec<u8>>| match value {
        None => "NULL".to_owned(),
        Some(bytes) => {
            let text = match std::str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes.iter().take(LONGEST).map(|byte| format!("{byte:02x}")).collect(),
            };
            match text.char_indices().nth(LONGEST) {
                Some((end, _)) => format!("{}…", &text[..end]),
                None => text,
            }
        }
    };
    format!("[{}]", columns.iter().map(text).collect::<Vec<_>>().join(", "))
}
