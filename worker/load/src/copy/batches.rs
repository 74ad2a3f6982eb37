//! Converts the rows of one chunk into statements and batches for the target.
use std::ops::Range;

use bytes::Bytes;
use dm_proto::error::{Code, Scope};
use dm_schema::{CheckedRow, LoadDataWriter, LoadWriter, StrictModeNeeds, WriteError};
use dm_target::{Batch, ChunkMark};
use dm_worker_core::tables::table_number;
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_scan::{CHUNK_BYTES, KeyBound};

use super::insert_order::reorder_rows;
use crate::plan::{Chunk, LoadTable, table_write_error};

/// Larger statements run more slowly on the server, and smaller statements cost more parsing.
const MAX_STATEMENT_ROWS: usize = 500;
/// The check of stored generated columns compares each row with the keys of all rows of its statement. Its cost grows
/// quadratically, so a statement with such a check has fewer rows.
const MAX_CHECKED_ROWS: usize = 100;
const MAX_STATEMENT_BYTES: usize = 256 << 10;
/// The SQL size of one batch. It is below half of the smallest `max_allowed_packet` in common use, and each
/// lane holds copies of several batches.
const INSERT_BATCH_BYTES: usize = 256 << 10;
/// Batches of long rows are larger, because a few dozen rows do not pay for a durable commit.
const LONG_ROW_GROWTH: usize = 4;
/// The size of one `LOAD DATA` batch, which is held in memory only once.
const LOAD_DATA_BATCH_BYTES: usize = 1 << 20;
/// The space that the fence and the chunk record need in a request.
const REQUEST_OVERHEAD_BYTES: usize = 128 << 10;
/// The space that the guard of each statement needs.
const GUARD_BYTES: usize = 80;

/// A part of a chunk that the target commits atomically.
pub(crate) struct ChunkBatch {
    pub batch: Batch,
    pub rows: u64,
    /// The size of the values as the source sent them.
    pub bytes: u64,
    /// The key of the last row, if the rows are ordered and the chunk has more.
    pub last_key: Option<KeyBound>,
}

/// The ways in which the rows of one table can be written.
pub(crate) struct RowWriters {
    pub inserting: LoadWriter,
    /// Set if the rows must replace target rows that have the same key.
    pub replacing: Option<LoadWriter>,
    /// The writer for `LOAD DATA`, if the table uses it.
    pub load_data: Option<LoadDataWriter>,
    /// Whether the rows of each statement pass through [`reorder_rows`].
    pub reorders_rows: bool,
}

/// Collects one chunk's rows into statements and batches.
pub(super) struct BatchBuilder<'a> {
    chunk: &'a Chunk,
    table: &'a LoadTable,
    table_number: u64,
    writer: &'a LoadWriter,
    /// Whether the rows may replace existing rows.
    replace: bool,
    /// If set, the rows are written as `LOAD DATA` lines instead of with `writer`.
    load_data: Option<&'a LoadDataWriter>,
    reorders_rows: bool,
    insert_batch_bytes: usize,
    load_data_batch_bytes: usize,
    /// Whether the next batch keeps the base size.
    is_next_batch_small: bool,
    max_packet: usize,
    batch_number: u32,
    batch: Batch,
    statement: Vec<u8>,
    /// The text of each row in `statement`.
    statement_rows: Vec<Range<usize>>,
    /// The offset from UTC, in minutes, in which the statement's rows are written.
    offset: i16,
    /// The rows of the statement whose stored generated columns are verified, and the bytes that this takes.
    checked: Vec<CheckedRow>,
    checked_bytes: usize,
    /// The session settings and warnings that the rows of the current statement require.
    needs: StrictModeNeeds,
    rows: u64,
    bytes: u64,
}

impl<'a> BatchBuilder<'a> {
    /// Creates a builder for one chunk. The batches are enlarged by the factor
    /// `growth` for a target with high latency.
    pub(super) fn new(
        chunk: &'a Chunk,
        table: &'a LoadTable,
        writers: &'a RowWriters,
        max_packet: usize,
        growth: usize,
    ) -> Self {
        let replacing = if table.keeps_rows { None } else { writers.replacing.as_ref() };
        let replace = replacing.is_some();

        // The check of generated columns for an entire LOAD DATA would not fit into a request, so a table that needs
        // this check is written with INSERT.
        let may_use_load_data = !replace && !writers.inserting.checks_generated_columns();
        let load_data = if may_use_load_data { writers.load_data.as_ref() } else { None };

        let row_growth = if table.has_long_rows() { LONG_ROW_GROWTH } else { 1 };
        let insert_batch_bytes = (INSERT_BATCH_BYTES * growth.max(row_growth)).min(max_packet / 4);

        Self {
            chunk,
            table,
            table_number: table_number(&table.target),
            writer: replacing.unwrap_or(&writers.inserting),
            replace,
            load_data,
            reorders_rows: writers.reorders_rows,
            insert_batch_bytes,
            load_data_batch_bytes: LOAD_DATA_BATCH_BYTES * growth,
            is_next_batch_small: false,
            max_packet,
            batch_number: chunk.committed_batches,
            batch: Batch::new(),
            statement: Vec::new(),
            statement_rows: Vec::new(),
            offset: 0,
            checked: Vec::new(),
            checked_bytes: 0,
            needs: StrictModeNeeds::default(),
            rows: 0,
            bytes: 0,
        }
    }

    /// Continues a chunk of which `batches` batches are already submitted. The next batch gets the following number.
    pub(super) fn continue_after(&mut self, batches: u32) {
        self.batch_number = batches;
    }

    /// Keeps the first batch at the base size, because the target is idle until that batch arrives.
    pub(super) fn start_with_small_batch(&mut self) {
        self.is_next_batch_small = true;
    }

    /// Lets one `LOAD DATA` batch hold an entire chunk of the usual size.
    pub(super) fn use_chunk_sized_batches(&mut self) {
        self.load_data_batch_bytes = CHUNK_BYTES as usize;
    }

    /// Keeps every batch below `bytes`, unless a single row is larger.
    pub(super) fn limit_batches(&mut self, bytes: usize) {
        self.insert_batch_bytes = self.insert_batch_bytes.min(bytes);
        self.load_data_batch_bytes = self.load_data_batch_bytes.min(bytes);
    }

    /// Adds a row, and returns a batch if one is full.
    pub(super) fn push(&mut self, mut values: Vec<Option<&[u8]>>) -> Result<Option<ChunkBatch>, Failure> {
        let offset = self.writer.take_offset(&mut values).map_err(|e| self.row_error(&values, &e))?;
        let checked =
            self.writer.take_checked_row(&mut values, offset).map_err(|e| self.row_error(&values, &e))?;
        let check_bytes = checked.as_ref().map_or(0, CheckedRow::bytes);
        let row_bytes = values.iter().flatten().map(|v| v.len() as u64).sum::<u64>();

        let mut full = None;
        if self.load_data.is_some_and(|lines| offset != 0 || !lines.supports_row(&values)) {
            // LOAD DATA cannot write this row, so finish its batch and write the rest of the chunk with INSERT.
            if self.rows > 0 {
                full = Some(self.finish_intermediate_batch());
            }
            self.load_data = None;
        }
        self.bytes += row_bytes;
        if let Some(lines) = self.load_data {
            return self.push_line(lines, &values);
        }

        // All rows of a statement share one time zone, so a row with another offset starts a new statement.
        if offset != self.offset {
            self.finish_statement();
            self.offset = offset;
        }

        let before = self.statement.len();
        let mut text = self.append_row(&values)?;
        let has_earlier_rows = !self.statement_rows.is_empty() || self.batch.statement_count() > 0;
        if has_earlier_rows && !self.fits_in_request(check_bytes) {
            // The row may fit into a batch of its own, so finish the current batch without it.
            self.statement.truncate(before);
            self.bytes -= row_bytes;
            full = Some(self.finish_intermediate_batch());
            self.bytes = row_bytes;
            text = self.append_row(&values)?;
        }
        if !self.fits_in_request(check_bytes) {
            return Err(self.row_too_large_error(self.statement.len()));
        }

        if self.replace {
            // The statement that writes the row follows in the same batch.
            for deletion in self.writer.deletions(&values) {
                self.batch.push_statement(&deletion, None, false);
            }
        }

        if let Some(keys) = self.writer.collated_values(&values) {
            // The server's error for a duplicate key would name neither of the two rows.
            self.batch.described_rows.push((self.table_number, keys));
        }

        self.checked.extend(checked);
        self.checked_bytes += check_bytes;
        self.statement_rows.push(text);
        self.needs += self.writer.strict_mode_needs(&values);
        self.rows += 1;
        if full.is_some() {
            return Ok(full);
        }

        if self.is_statement_full() {
            self.finish_statement();
        }

        let max_bytes = if self.is_next_batch_small {
            self.insert_batch_bytes.min(INSERT_BATCH_BYTES)
        } else {
            self.insert_batch_bytes
        };
        Ok((self.batch.sql_bytes() >= max_bytes).then(|| self.finish_intermediate_batch()))
    }

    fn is_statement_full(&self) -> bool {
        self.statement_rows.len() >= MAX_STATEMENT_ROWS
            || self.checked.len() >= MAX_CHECKED_ROWS
            || self.statement.len() + self.checked_bytes >= MAX_STATEMENT_BYTES.min(self.insert_batch_bytes)
    }

    /// Adds a row as a `LOAD DATA` line, and returns a batch if one is full.
    fn push_line(
        &mut self,
        lines: &LoadDataWriter,
        values: &[Option<&[u8]>],
    ) -> Result<Option<ChunkBatch>, Failure> {
        // Reserve the full buffer only when the table has turned out not to be small.
        if self.statement.len() >= self.load_data_batch_bytes >> 6 {
            let capacity = self.load_data_batch_bytes + (self.load_data_batch_bytes >> 4);
            self.statement.reserve_exact(capacity.saturating_sub(self.statement.len()));
        }

        let before = self.statement.len();
        lines.push_row(&mut self.statement, values).map_err(|e| self.row_error(values, &e))?;
        // LOAD DATA would accept an oversized row, but a later change of that row could not be replicated, so the row
        // is rejected here.
        let line = self.statement.len() - before;
        if line.saturating_add(REQUEST_OVERHEAD_BYTES) > self.max_packet {
            return Err(self.row_too_large_error(line));
        }

        self.needs += self.writer.strict_mode_needs(values);
        self.rows += 1;

        let max_bytes = if self.is_next_batch_small {
            LOAD_DATA_BATCH_BYTES.min(self.load_data_batch_bytes)
        } else {
            self.load_data_batch_bytes
        };
        Ok((self.statement.len() >= max_bytes).then(|| self.finish_intermediate_batch()))
    }

    /// Appends a row to the current `INSERT` or `REPLACE` statement, and returns the range of its text.
    fn append_row(&mut self, values: &[Option<&[u8]>]) -> Result<Range<usize>, Failure> {
        let first = self.statement_rows.is_empty();
        if first {
            self.writer.push_insert_header(&mut self.statement);
        }
        // A comma precedes every row but the first.
        let start = self.statement.len() + usize::from(!first);
        let written = self.writer.push_row_with_offset(&mut self.statement, first, values, self.offset);
        written.map_err(|e| self.row_error(values, &e))?;
        Ok(start..self.statement.len())
    }

    /// Returns the failure for a row that cannot be written, with the row's key if it has one.
    fn row_error(&self, values: &[Option<&[u8]>], error: &WriteError) -> Failure {
        let failure = table_write_error(self.table, error);

        let model = self.table.model();
        let key = model.identity_key().map(|(_, columns)| columns).unwrap_or_default();
        let names: Vec<&str> = key.iter().map(|&i| model.columns[i].name.as_str()).collect();

        let key = self.writer.describe_row(&names, values);
        if key.is_empty() { failure } else { failure.context(format!("the row with {key}")) }
    }

    /// Returns whether the batch, the current statement, `check_bytes` and the protocol's overhead fit into
    /// `max_allowed_packet`.
    fn fits_in_request(&self, check_bytes: usize) -> bool {
        let rest =
            self.batch.sql_bytes() + self.batch.statement_count() * GUARD_BYTES + REQUEST_OVERHEAD_BYTES;
        self.statement.len().saturating_add(rest + self.checked_bytes + check_bytes) <= self.max_packet
    }

    /// Returns the failure for a row that exceeds `max_allowed_packet`. Sending the row would close the
    /// connection and cause endless retries.
    fn row_too_large_error(&self, row_bytes: usize) -> Failure {
        let table = &self.table.source;
        let max_packet = self.max_packet;
        Failure::new(
            Code::LoadFailed,
            format!(
                "a row of {table} is {row_bytes} bytes as SQL text, which does not fit into the target's \
                 max_allowed_packet of {max_packet}"
            ),
        )
        .scope(Scope::Downstream)
        .retry_policy(RetryPolicy::Manual)
        .workaround("Set `max_allowed_packet` to 1G on the target, then run `resume-task`.")
    }

    /// Returns the number of rows that belong to no finished batch.
    pub(super) fn pending_rows(&self) -> u64 {
        self.rows
    }

    /// Moves the current statement into the batch, with its expected row count, warnings and checks.
    fn finish_statement(&mut self) {
        if self.statement_rows.is_empty() {
            return;
        }
        if self.reorders_rows {
            self.statement = reorder_rows(&self.statement, &self.statement_rows);
        }
        if self.offset != 0 {
            self.batch.set_time_zone(self.offset);
        }

        // Verify the affected row count, except for REPLACE, which counts a replaced row twice.
        let expected = if self.replace { None } else { Some(self.statement_rows.len() as u64) };
        self.writer.push_insert_suffix(&mut self.statement);
        self.batch.push_statement(&self.statement, expected, true);
        let terms = self.writer.execution_mode(std::mem::take(&mut self.needs));
        self.batch.expect_warnings(terms.warnings, terms.non_strict);
        if let Some(check) = self.writer.generated_check(&self.checked) {
            self.batch.push_check(&check.sql, check.finding, check.remedy);
        }

        if self.offset != 0 {
            self.batch.set_time_zone(0);
        }
        self.checked.clear();
        self.checked_bytes = 0;
        self.statement.clear();
        self.statement_rows.clear();
    }

    /// Returns the current batch, which is not the last of its chunk, and starts the next batch.
    pub(super) fn finish_intermediate_batch(&mut self) -> ChunkBatch {
        let last = false;
        self.finish_batch(last)
    }

    /// Returns the current batch with its chunk record, and starts the next batch. `last` marks the chunk as
    /// complete.
    pub(super) fn finish_batch(&mut self, last: bool) -> ChunkBatch {
        self.finish_statement();
        let mut batch = std::mem::take(&mut self.batch);

        if self.rows > 0
            && let Some(lines) = self.load_data
        {
            // LOAD DATA LOCAL turns strict-mode errors into warnings, and produces no other warnings.
            let terms = self.writer.execution_mode(std::mem::take(&mut self.needs));
            let warnings = if terms.non_strict { terms.warnings } else { Some(0) };
            let text = Bytes::from(std::mem::take(&mut self.statement));
            batch.push_load_data(lines.statement(), text, self.rows, warnings);
        }

        batch.rows = self.rows;
        batch.tables.push(self.table_number);
        batch.chunk =
            Some(ChunkMark { chunk: self.chunk.id, batch_index: self.batch_number, last, rows: self.rows });

        self.batch_number += 1;
        self.is_next_batch_small = false;
        ChunkBatch {
            batch,
            rows: std::mem::take(&mut self.rows),
            bytes: std::mem::take(&mut self.bytes),
            last_key: None,
        }
    }
}
