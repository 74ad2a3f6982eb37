//! Splits a table into chunks, which are key ranges of about the same size.
use std::ops::RangeInclusive;

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_worker_db::failure::Failure;
use mysql_async::{Conn, Row, Value};

use super::{
    KeyBound, SCAN_TIMEOUT,
    key_range::{KeyRange, SplitKey},
    row_query::select_modifiers,
};

/// The approximate size of a chunk, based on the server's estimate of the row length.
pub const CHUNK_BYTES: u64 = 8 << 20;
/// A table with at most this many rows is never split.
pub const MIN_CHUNK_ROWS: u64 = 1_000;
const MAX_CHUNK_ROWS: u64 = 50_000;

/// The limits of the bounds that one split returns, which must fit into the single request that stores them.
const MAX_BOUNDS: usize = 256;
const MAX_BOUND_BYTES: usize = 64 << 10;
/// The number of chunks for which a split of an entire table aims. The margin to [`MAX_BOUNDS`] is for statistics that
/// underestimate a table.
const CHUNKS_PER_SPLIT: u64 = 200;
/// Where a later round splits again, the bounds cover half of the rest. The chunks then shrink towards the end of the
/// table, so that all readers finish together.
const CHUNKS_IN_ROUNDS: u64 = 2 * MAX_BOUNDS as u64;
/// In a load with rounds, a chunk has at most this many times the usual size. The chunks of one split then outlast a
/// round of 64 readers.
const MAX_GROWTH_IN_ROUNDS: u64 = 16;
/// With fewer chunks, their uneven sizes would leave some readers without work.
const MIN_ESTIMATED_CHUNKS: u64 = 8;
const USUAL_READERS: u64 = 4;
/// A search that needs more steps for one bound is not converging.
const MAX_BISECTIONS: usize = 200;

/// The number of rows in the chunks of one table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkSize {
    pub rows: u64,
    /// The size of a chunk whose bound has to be found by a scan.
    pub scanned_rows: u64,
}

impl ChunkSize {
    /// Chooses smaller chunks than usual for many `readers`, and larger ones if one split could not cover the
    /// `remaining_rows`. `has_rounds` means that the split need not cover all of them.
    pub fn choose(remaining_rows: u64, row_bytes: u64, readers: usize, has_rounds: bool) -> Self {
        let usual = ChunkPlan::rows_per_chunk(row_bytes);
        let smallest = (usual * USUAL_READERS / USUAL_READERS.max(readers as u64)).max(MIN_CHUNK_ROWS);
        let rows = if has_rounds {
            (remaining_rows / CHUNKS_IN_ROUNDS).clamp(smallest, usual * MAX_GROWTH_IN_ROUNDS)
        } else {
            (remaining_rows / CHUNKS_PER_SPLIT).max(smallest)
        };
        Self { rows, scanned_rows: rows.min(usual) }
    }
}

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

    /// Splits the start of a range of about `estimated_rows`. Stops at the `deadline`.
    ///
    /// The bounds of a dense integer key are computed. Those of enlarged or many chunks come from the optimizer's estimates,
    /// because one connection cannot scan keys as fast as many copy rows. Any other key is scanned in the snapshot.
    pub async fn split(
        conn: &mut Conn,
        flavor: Flavor,
        quoted_table: &str,
        mut remaining: KeyRange,
        estimated_rows: u64,
        size: ChunkSize,
        deadline: Option<tokio::time::Instant>,
    ) -> Result<Self, Failure> {
        let mut keys = KeyReader { conn, modifiers: select_modifiers(flavor), quoted_table };
        let dense_span = if estimated_rows > size.rows {
            keys.read_integer_span(&remaining).await?.filter(|span| is_dense(span, estimated_rows))
        } else {
            None
        };

        // A bound follows `size.rows` keys and belongs to their chunk, whether it is computed or read.
        let mut computed =
            dense_span.map(|span| span.skip(size.rows as usize).step_by(size.rows as usize + 1));
        let mut candidates = Vec::new();
        // No reader copies during the split, and a later round corrects what the estimates have got wrong.
        let is_worth_estimating = deadline.is_some() && estimated_rows >= MIN_ESTIMATED_CHUNKS * size.rows;
        if computed.is_none() && (size.rows > size.scanned_rows || is_worth_estimating) {
            candidates.extend(keys.read_last_key(&remaining).await?);
        }
        // Without a deadline, no later call splits the rest, so a scanned chunk must have the full size too. That takes
        // several scans for each bound.
        let scans = if deadline.is_none() { size.rows.div_ceil(size.scanned_rows) } else { 1 };

        let mut plan = Self::default();
        let mut bytes = 0;
        while plan.bounds.len() < MAX_BOUNDS && bytes < MAX_BOUND_BYTES {
            let bound = match &mut computed {
                Some(bounds) => bounds.next().map(|bound| KeyBound(vec![bound.to_string()])),
                None if deadline.is_some_and(|deadline| tokio::time::Instant::now() >= deadline) => break,
                None => match keys.estimate_split_point(&remaining, size.rows, &mut candidates).await? {
                    Some(bound) => Some(bound),
                    None => keys.scan_split_point(&remaining, size.scanned_rows, scans).await?,
                },
            };
            let Some(bound) = bound.filter(|bound| remaining.upper() != Some(bound)) else {
                return Ok(Self { is_complete: true, ..plan });
            };

            bytes += bound.0.iter().map(String::len).sum::<usize>();
            plan.bounds.push(bound.clone());
            (_, remaining) = remaining.split_at(bound);
        }
        Ok(plan)
    }

    /// Returns the highest key in a range, if the range has rows.
    pub async fn last_key(
        conn: &mut Conn,
        flavor: Flavor,
        quoted_table: &str,
        range: &KeyRange,
    ) -> Result<Option<KeyBound>, Failure> {
        KeyReader { conn, modifiers: select_modifiers(flavor), quoted_table }.read_last_key(range).await
    }
}

/// Returns whether at least about a third of the keys in `span` are in use. With more gaps, computed chunks would be
/// small. The threshold leaves room for InnoDB's estimate, which misses one row per page: half of all rows if they are
/// very long.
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

    /// Returns the key after several `scans` of `rows` rows each. A single scan of them all could time out.
    async fn scan_split_point(
        &mut self,
        range: &KeyRange,
        rows: u64,
        scans: u64,
    ) -> Result<Option<KeyBound>, Failure> {
        let mut rest = range.clone();
        for _ in 0..scans {
            let Some(bound) = self.read_split_point(&rest, rows).await? else { return Ok(None) };
            (_, rest) = rest.split_at(bound);
        }
        Ok(rest.lower().cloned())
    }

    /// Finds a key after about `rows` rows of `range` by bisection. `candidates` holds keys of the range in descending
    /// order, and is emptied if the search fails. The source has returned every candidate for a range, so their order is
    /// certain whatever the estimates are.
    async fn estimate_split_point(
        &mut self,
        range: &KeyRange,
        rows: u64,
        candidates: &mut Vec<KeyBound>,
    ) -> Result<Option<KeyBound>, Failure> {
        // The bound is known to be in this part of the range.
        let mut searched = range.clone();
        for _ in 0..MAX_BISECTIONS {
            let Some(last) = candidates.pop() else { break };
            let (up_to_last, _) = range.clone().split_at(last.clone());
            let Some(estimate) = self.estimate_rows(&up_to_last).await? else { break };

            if estimate < rows && !candidates.is_empty() {
                (_, searched) = searched.split_at(last);
                continue;
            }

            // InnoDB doubles the estimate of a large range, so an estimate of up to three times `rows` is accepted.
            if estimate <= 3 * rows {
                return Ok(Some(last));
            }

            let (part, _) = searched.clone().split_at(last.clone());
            let Some(middle) = self.read_middle_key(&part, &last).await? else { break };
            candidates.extend([last, middle]);
        }
        candidates.clear();
        Ok(None)
    }

    /// Returns a key of `range` below its `last` key, if a guess finds one.
    async fn read_middle_key(
        &mut self,
        range: &KeyRange,
        last: &KeyBound,
    ) -> Result<Option<KeyBound>, Failure> {
        let first = self.read_split_point(range, 0).await?;
        let Some(guess) = first.and_then(|first| range.key().midpoint(&first, last)) else { return Ok(None) };
        let sql = range.last_key_sql(self.modifiers, self.quoted_table, &[(&guess, "<="), (last, "<")]);
        self.read_key(range.key(), sql).await
    }

    async fn read_last_key(&mut self, range: &KeyRange) -> Result<Option<KeyBound>, Failure> {
        self.read_key(range.key(), range.last_key_sql(self.modifiers, self.quoted_table, &[])).await
    }

    async fn estimate_rows(&mut self, range: &KeyRange) -> Result<Option<u64>, Failure> {
        let table = self.quoted_table;
        // With FORCE INDEX, MySQL 8 skips the index dives and reports one row, so the estimate uses USE INDEX.
        let hint = range.key().index_hint().replace("FORCE", "USE");
        let sql = format!("EXPLAIN FORMAT=TRADITIONAL SELECT 1 FROM {table}{hint}{}", range.where_clause());
        let message = format!("cannot estimate the rows of source table {table}");
        let plan: Option<Row> = SCAN_TIMEOUT.query(&message, self.conn.query_first(sql)).await?;
        Ok(plan.and_then(|plan| plan.get_opt("rows")?.ok()))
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
