//! Batches: the statements that are committed in one target transaction.

use crate::times::TableCost;
use std::sync::Arc;

use bytes::Bytes;

use crate::txn::TxnId;

pub(crate) const FOREIGN_KEY_CHECKS_ON: &str = "SET foreign_key_checks = 1";
pub(crate) const FOREIGN_KEY_CHECKS_OFF: &str = "SET foreign_key_checks = 0";

/// Returns the statement that sets the session's time zone to an offset in minutes east of UTC.
pub fn time_zone_statement(minutes: i16) -> String {
    let sign = if minutes < 0 { '-' } else { '+' };
    let size = minutes.unsigned_abs();
    format!("SET time_zone = '{sign}{:02}:{:02}'", size / 60, size % 60)
}

/// The expected result of a row statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Expected {
    /// The number of rows that the statement must match, if known.
    pub rows: Option<u64>,
    /// Whether a different row count aborts the request. Otherwise the difference is only counted.
    pub strict: bool,
    /// The number of warnings, if known. Any other number means that a value was truncated, and aborts the
    /// request.
    pub warnings: Option<u64>,
    /// Whether the statement runs without strict SQL mode.
    pub non_strict: bool,
}

/// One row statement inside [`Batch::sql`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Statement {
    /// The exclusive end offset in the batch's SQL. A statement starts where the previous one ends.
    pub(crate) end: usize,
    pub(crate) expected: Expected,
    /// The first and last transaction that the statement covers, as indices into [`Batch::txns`].
    pub(crate) txns: (usize, usize),
}

/// What it means if a statement from [`Batch::push_check`] matches a row.
#[derive(Debug, Clone)]
pub(crate) struct Check {
    /// The index of the statement.
    pub(crate) statement: usize,
    pub(crate) finding: Arc<str>,
    pub(crate) remedy: Arc<str>,
}

/// A function that is called when a committed statement has matched an unexpected number of rows. The call precedes
/// the acknowledgement of the batch, and must not block. The function receives the statement, and returns its keys if
/// they are to be logged.
#[derive(Clone)]
pub struct MissObserver(Arc<ObserveMiss>);

type ObserveMiss = dyn Fn(&[u8]) -> Option<String> + Send + Sync;

impl MissObserver {
    /// Wraps the function.
    pub fn new(observe: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(observe))
    }

    pub(crate) fn observe(&self, sql: &[u8]) -> Option<String> {
        (self.0)(sql)
    }
}

impl std::fmt::Debug for MissObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MissObserver")
    }
}

/// Identifies a batch within a load chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkMark {
    /// The chunk's id in the load plan.
    pub chunk: u64,
    /// The index of this batch. The batches of a chunk are submitted in order and run on one lane.
    pub batch_index: u32,
    /// Whether this batch completes the chunk.
    pub last: bool,
    /// The number of rows in this batch.
    pub rows: u64,
}

/// Identifies a part of a transaction that is too large for one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartMark {
    /// The transaction.
    pub txn: TxnId,
    /// The number of the transaction's row changes, before filtering, up to and including this part.
    pub ordinal: u64,
    /// A caller-defined checksum of those row changes.
    pub checksum: u64,
}

/// Queries that make the target read the pages which the statements of a batch need, in the order of the statements.
#[derive(Debug, Clone, Default)]
pub struct PageReads {
    /// The queries for the pages that the statements search or change.
    pub pages: Vec<Vec<u8>>,
    /// The queries for the adjacent pages, which only a page split needs.
    pub neighbours: Vec<Vec<u8>>,
}

/// Consecutive committed source transactions, one part of a large transaction, or rows of a load chunk.
///
/// Every source transaction must be submitted in source order, even if filters removed all its rows. A batch
/// without statements sends no request.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// The transactions that this batch completes, in source order.
    pub txns: Vec<TxnId>,
    pub(crate) sql: Vec<u8>,
    pub(crate) statements: Vec<Statement>,
    pub(crate) checks: Vec<Check>,
    /// The observers with the indices of their statements, in ascending order.
    pub(crate) miss_observers: Vec<(usize, MissObserver)>,
    /// The input of the batch's `LOAD DATA LOCAL` statement, if any.
    pub(crate) infile_data: Bytes,
    /// A statement changes the session (`foreign_key_checks`), which a ROLLBACK does not undo.
    pub(crate) changes_session: bool,
    /// A statement changes the session's time zone.
    pub(crate) changes_time_zone: bool,
    /// The conflict tokens of all row changes. Duplicates are allowed.
    pub tokens: Vec<u64>,
    /// Caller-defined ids of the changed tables. DDL on one of them waits for this batch. Duplicates are
    /// allowed.
    pub tables: Vec<u64>,
    /// Where the batch's rows came from, in the caller's format. A reader of the target's binlog finds this text in the
    /// same transaction as the rows.
    pub origins: Vec<u8>,
    /// The number of row changes, for statistics.
    pub rows: u64,
    /// Set if the batch belongs to a load chunk. `txns` is then empty.
    pub chunk: Option<ChunkMark>,
    /// Replaces the chunk's stored bounds, in the same transaction as the rows.
    pub remaining_bounds: Option<Vec<u8>>,
    /// Keeps the records of the batch's chunks unfinished, until the caller replaces them.
    pub is_provisional: bool,
    /// Queries for the read-ahead, which may never run.
    pub reads: PageReads,
    /// Caller-defined descriptions of rows, each with the id of its table. They are never sent, but
    /// [`crate::Attachment::rejected_rows`] returns them if the target rejects the batch.
    pub described_rows: Vec<(u64, Vec<u8>)>,
    /// The chunks from [`Batch::append_chunk`], each with the index of its first statement.
    pub(crate) appended_chunks: Vec<(usize, ChunkMark)>,
    /// Set for each part of a split transaction except the last. `txns` is then empty.
    pub part: Option<PartMark>,
    /// The number of leading statements that conflict with no batch in flight, if they should start without waiting.
    pub independent_statements: Option<usize>,
    /// Slower statements with the same effect, which are sent if the target rejects these.
    pub fallback: Option<Box<Batch>>,
    /// The number of warnings that are not worth a log line.
    pub harmless_warnings: u64,
    /// The number of additional timeout periods for each statement, because a statement replaces several slow ones.
    pub extra_timeouts: u32,
    /// The table that each run of statements is timed for, with the index of the run's first statement.
    pub(crate) costs: Vec<(usize, TableCost)>,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a statement, which must not end in a semicolon or a line comment.
    ///
    /// `expected` is the number of rows that it must match; `None` disables the check. With `strict`, a
    /// different number aborts the request. Otherwise the difference is only counted.
    pub fn push_statement(&mut self, sql: &[u8], expected: Option<u64>, strict: bool) {
        self.sql.extend_from_slice(sql);
        self.end_statement(Expected { rows: expected, strict, ..Expected::default() });
    }

    /// Adds a statement that verifies the rows of the previous statement, and runs in the same `sql_mode`. If it matches a
    /// row, nothing of the batch is committed, and the error is [`crate::TargetError::CheckFailed`].
    pub fn push_check(&mut self, sql: &[u8], finding: Arc<str>, remedy: Arc<str>) {
        let previous = self.statements.last();
        let txns = previous.map_or((0, 0), |statement| statement.txns);
        let non_strict = previous.is_some_and(|statement| statement.expected.non_strict);

        self.checks.push(Check { statement: self.statements.len(), finding, remedy });
        self.write_statement(txns, |out| {
            out.extend_from_slice(sql);
            Expected { rows: Some(0), strict: true, warnings: None, non_strict }
        });
    }

    /// Adds a `LOAD DATA LOCAL` statement and its input. A batch can have at most one.
    ///
    /// The server only warns when it skips a row or truncates a value, so the request is aborted unless the
    /// counts equal `rows` and, if set, `warnings`.
    pub fn push_load_data(&mut self, sql: &[u8], lines: Bytes, rows: u64, warnings: Option<u64>) {
        self.sql.extend_from_slice(sql);
        self.end_statement(Expected { rows: Some(rows), strict: true, warnings, non_strict: false });
        self.infile_data = lines;
    }

    /// Returns whether the batch has an entire load chunk and no `LOAD DATA` statement.
    pub fn is_appendable_chunk(&self) -> bool {
        self.infile_data.is_empty()
            && self.chunk.as_ref().is_some_and(|mark| mark.batch_index == 0 && mark.last)
    }

    /// Appends the chunk of `other`, so that one request commits both. Both batches must satisfy
    /// [`Self::is_appendable_chunk`]. The caller sets the `origins`.
    pub fn append_chunk(&mut self, other: Self) {
        debug_assert!(
            self.is_appendable_chunk() && other.is_appendable_chunk() && other.appended_chunks.is_empty()
        );

        self.appended_chunks.extend(other.chunk.clone().map(|mark| (self.statements.len(), mark)));
        self.tables.extend(&other.tables);
        self.append_rows(other);
    }

    /// Makes the batch run without foreign key checks in a session that has them enabled.
    pub fn suspend_foreign_key_checks(&mut self) {
        let rows = Self {
            sql: std::mem::take(&mut self.sql),
            statements: std::mem::take(&mut self.statements),
            checks: std::mem::take(&mut self.checks),
            ..Self::default()
        };

        self.check_foreign_keys(false);
        self.append_rows(rows);
        self.check_foreign_keys(true);

        // The first `SET` has increased the index of every statement by one.
        for (first_statement, _) in &mut self.appended_chunks {
            *first_statement += 1;
        }
    }

    /// Appends the statements of `other`, which must not need an input for `LOAD DATA`.
    pub fn append_rows(&mut self, other: Self) {
        let first = self.statements.len();
        let offset = self.sql.len();

        self.sql.extend(other.sql);
        self.statements.extend(other.statements.into_iter().map(|s| Statement { end: offset + s.end, ..s }));
        self.checks.extend(other.checks.into_iter().map(|c| Check { statement: first + c.statement, ..c }));
        self.changes_session |= other.changes_session;
        self.changes_time_zone |= other.changes_time_zone;
        self.described_rows.extend(other.described_rows);
        self.rows += other.rows;
    }

    /// Records the SQL that was appended since the previous statement as a new statement.
    fn end_statement(&mut self, expected: Expected) {
        let end = self.sql.len();
        let txn = self.txns.len();
        self.statements.push(Statement { end, expected, txns: (txn, txn) });
    }

    /// Replaces the statements by those of [`Self::fallback`].
    pub(crate) fn use_fallback(&mut self) {
        if let Some(fallback) = self.fallback.take() {
            let Self { txns, tokens, tables, origins, rows, part, .. } = std::mem::take(self);
            *self = Self { txns, tokens, tables, origins, rows, part, ..*fallback };
        }
    }

    /// Counts the time of the statements that follow for a table.
    pub fn charge_to(&mut self, cost: TableCost) {
        self.costs.push((self.statements.len(), cost));
    }

    /// Sets the observer of the last added statement.
    pub fn observe_misses(&mut self, observer: &MissObserver) {
        if let Some(last) = self.statements.len().checked_sub(1) {
            self.miss_observers.push((last, observer.clone()));
        }
    }

    /// Returns the observer of a statement, if it has one.
    pub(crate) fn miss_observer(&self, statement: usize) -> Option<&MissObserver> {
        let at = self.miss_observers.binary_search_by_key(&statement, |(index, _)| *index).ok()?;
        let (_, observer) = &self.miss_observers[at];
        Some(observer)
    }

    /// Makes any warning from the last added statement abort the request.
    pub fn reject_warnings(&mut self) {
        self.expect_warnings(Some(0), false);
    }

    /// Sets the exact number of warnings that the last added statement must raise, if known, and whether it
    /// runs without strict SQL mode.
    pub fn expect_warnings(&mut self, warnings: Option<u64>, non_strict: bool) {
        if let Some(last) = self.statements.last_mut() {
            last.expected = Expected { warnings, non_strict, ..last.expected };
        }
    }

    /// Describes the transactions or the chunk that a statement belongs to, for error messages.
    pub(crate) fn describe_origin(&self, statement: usize) -> String {
        let appended = self.appended_chunks.iter().rfind(|(first, _)| *first <= statement);
        match (&self.part, appended.map(|(_, mark)| mark).or(self.chunk.as_ref())) {
            (Some(part), _) => return format!("transaction {}", part.txn),
            (None, Some(chunk)) => return format!("chunk {} of the load", chunk.chunk),
            (None, None) => {}
        }

        let txn = |index: usize| self.txns.get(index).or(self.txns.last());
        let (first, last) = self.statements.get(statement).map_or((0, 0), |s| s.txns);
        match (txn(first), txn(last)) {
            (Some(first), Some(last)) if first != last => format!("transactions from {first} to {last}"),
            (Some(txn), _) => format!("transaction {txn}"),
            (None, _) => String::new(),
        }
    }

    /// Adds `SET foreign_key_checks`, for the statements that follow.
    pub fn check_foreign_keys(&mut self, on: bool) {
        self.changes_session = true;
        let sql = if on { FOREIGN_KEY_CHECKS_ON } else { FOREIGN_KEY_CHECKS_OFF };
        self.push_statement(sql.as_bytes(), None, false);
    }

    /// Sets the time zone of the statements that follow, in minutes east of UTC. Each batch begins and ends in UTC.
    pub fn set_time_zone(&mut self, minutes: i16) {
        self.changes_time_zone = true;
        self.push_statement(time_zone_statement(minutes).as_bytes(), None, false);
    }

    /// Adds a statement without copying it: `write` appends the SQL and returns the expected result. `txns`
    /// holds the first and last transaction that the statement covers, as indices into [`Batch::txns`].
    pub fn write_statement(&mut self, txns: (usize, usize), write: impl FnOnce(&mut Vec<u8>) -> Expected) {
        let expected = write(&mut self.sql);
        let end = self.sql.len();
        self.statements.push(Statement { end, expected, txns });
    }

    /// Returns the size of the statements and the `LOAD DATA` input.
    pub fn sql_bytes(&self) -> usize {
        self.sql.len() + self.infile_data.len()
    }

    /// Returns the number of statements.
    pub fn statement_count(&self) -> usize {
        self.statements.len()
    }

    /// Returns the SQL of the statements, in order.
    pub fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.iter_statements().map(|(text, _)| text)
    }

    /// Returns whether the batch needs no request: it has no statements, and belongs to neither a load chunk
    /// nor a split transaction, whose progress must be stored.
    pub fn has_no_statements(&self) -> bool {
        self.statements.is_empty() && self.chunk.is_none() && self.part.is_none()
    }

    /// Estimates the batch's memory use in bytes, which counts against the queue limit.
    pub fn weight(&self) -> usize {
        self.sql_bytes()
            + self.statements.len() * 96
            + self.fallback.as_ref().map_or(0, |fallback| fallback.weight())
            + (self.tokens.len() + self.tables.len()) * 16
            + self.origins.len()
            + self.reads.pages.iter().chain(&self.reads.neighbours).map(Vec::len).sum::<usize>()
            + self.txns.len() * 64
            + 256
    }

    pub(crate) fn iter_statements(&self) -> impl Iterator<Item = (&[u8], Statement)> {
        let mut start = 0;
        self.statements.iter().map(move |s| {
            let text = self.sql.get(start..s.end).unwrap_or_default();
            start = s.end;
            (text, *s)
        })
    }
}
