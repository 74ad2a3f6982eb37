//! Splits a table into chunks, which are key ranges of about the same size.
use std::ops::RangeInclusive;

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_worker_db::failure::Failure;
use mysql_async::{Conn, Row, Value};

use super::{
    SCAN_TIMEOUT,
    key_range::{KeyBound, KeyRange, SplitKey},
    row_reader::select_modifiers,
};

/// The approximate size of a chunk, based on the server's estimate of the row length.
pub const CHUNK_BYTES: u64 = 8 << 20;
/// A table with at most this many rows is never split.
pub const MIN_CHUNK_ROWS: u64 = 1_000;
const MAX_CHUNK_ROWS: u64 = 50_000;

/// The bounds of one call are stored in one request.
const MAX_BOUNDS: usize = 256;
const MAX_BOUND_BYTES: usize = 64 << 10;

/// The bounds at which a key range is split.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChunkPlan {
    /// The upper bound of each chunk except the last.
    pub bounds: Vec<KeyBound>,
    /// Whether the last chunk is known to need no further split.
    pub is_complete: bool,
}

impl ChunkPlan {
    /// Returns the number of rows in a chunk of about [`CHUNK_BYTES`], given the average row length.
    pub fn rows_per_chunk(row_bytes: u64) -> u64 {
        (CHUNK_BYTES / row_bytes.max(1)).clamp(MIN_CHUNK_ROWS, MAX_CHUNK_ROWS)
    }

    /// Splits the start of a range of about `estimated_rows` into chunks of about `chunk_rows`. Stops at the `deadline`.
    ///
    /// The bounds of a dense integer key are computed. Any other key is scanned in the snapshot, so that the
    /// ranges follow the real distribution of its values.
    pub async fn split(
        conn: &mut Conn,
        flavor: Flavor,
        quoted_table: &str,
        mut remaining: KeyRange,
        estimated_rows: u64,
        chunk_rows: u64,
        deadline: Option<tokio::time::Instant>,
    ) -> Result<Self, Failure> {
        let mut keys = KeyReader { conn, modifiers: select_modifiers(flavor), quoted_table };
        let dense_span = match estimated_rows > chunk_rows {
            true => keys.read_integer_span(&remaining).await?.filter(|span| is_dense(span, estimated_rows)),
            false => None,
        };
        // A bound follows `chunk_rows` keys and belongs to their chunk, whether it is computed or read.
        let mut computed =
            dense_span.map(|span| span.skip(chunk_rows as usize).step_by(chunk_rows as usize + 1));
        let mut plan = Self::default();
        let mut bytes = 0;
        while plan.bounds.len() < MAX_BOUNDS && bytes < MAX_BOUND_BYTES {
            let bound = match &mut computed {
                Some(bounds) => bounds.next().map(|bound| KeyBound(vec![bound.to_string()])),
                None if deadline.is_some_and(|deadline| tokio::time::Instant::now() >= deadline) => break,
                None => keys.read_split_point(&remaining, chunk_rows).await?,
            };
            let Some(bound) = bound else { return Ok(Self { is_complete: true, ..plan }) };
            bytes += bound.0.iter().map(String::len).sum::<usize>();
            plan.bounds.push(bound.clone());
            remaining = remaining.split_at(bound).1;
        }
        Ok(plan)
    }
}

/// Returns whether about a third of the keys in `span` are in use. With more gaps, computed chunks would be small.
/// InnoDB's estimate misses one row per page, which is half of very long rows.
fn is_dense(span: &RangeInclusive<i128>, estimated_rows: u64) -> bool {
    span.end() - span.start() <= i128::from(estimated_rows) * 3
}

/// Reads single keys of a source table.
struct KeyReader<'a> {
    conn: &'a mut Conn,
    modifiers: &'static str,
    quoted_table: &'a str,
}

impl KeyReader<'_> {
    /// Returns the key of the row that follows the first `rows` rows of `range`, or `None` if there is no such row.
    async fn read_split_point(&mut self, range: &KeyRange, rows: u64) -> Result<Option<KeyBound>, Failure> {
        self.read_key(range.key(), range.split_point_sql(self.modifiers, self.quoted_table, rows)).await
    }

    /// Returns the lowest and the highest key of `range`, if it has rows and its key is a unique integer.
    async fn read_integer_span(&mut self, range: &KeyRange) -> Result<Option<RangeInclusive<i128>>, Failure> {
        let Some([lowest, highest]) = range.integer_span_sql(self.modifiers, self.quoted_table) else {
            return Ok(None);
        };
        let parse = |key: Option<KeyBound>| key?.0.first()?.parse::<i128>().ok();
        let lowest = parse(self.read_key(range.key(), lowest).await?);
        let highest = parse(self.read_key(range.key(), highest).await?);
        Ok(lowest.zip(highest).map(|(lowest, highest)| lowest..=highest))
    }

    async fn read_key(&mut self, key: &SplitKey, sql: String) -> Result<Option<KeyBound>, Failure> {
        let message = format!("cannot split source table {} into chunks", self.quoted_table);
        let row: Option<Row> = SCAN_TIMEOUT.query(&message, self.conn.query_first(sql)).await?;
        let Some(row) = row else { return Ok(None) };
        let values: Vec<&[u8]> = (0..row.len()).map_while(|i| column_bytes(&row, i)).collect();
        let incomplete = || {
            Failure::internal(format!("{message}: a value of the key ({}) is incomplete", key.column_list()))
        };
        key.bound(&values).ok_or_else(incomplete).map(Some)
    }
}

/// Returns the bytes of a column value, or `None` for NULL.
fn column_bytes(row: &Row, index: usize) -> Option<&[u8]> {
    match row.as_ref(index) {
        Some(Value::Bytes(bytes)) => Some(bytes),
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
