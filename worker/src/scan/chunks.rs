//! Splits a table into chunks, which are key ranges of about the same size.
use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_schema::TableModel;
use mysql_async::{Conn, Row, Value};

use super::{
    SCAN_TIMEOUT,
    key_range::{KeyBound, KeyRange, SplitKey},
    row_reader::select_modifiers,
};
use crate::failure::Failure;

/// The approximate size of a chunk, based on the server's estimate of the row length.
pub const CHUNK_BYTES: u64 = 8 << 20;
/// A table with at most this many rows is never split.
pub const MIN_CHUNK_ROWS: u64 = 1_000;
const MAX_CHUNK_ROWS: u64 = 50_000;

/// The key ranges of one table. All ranges are computed before the first is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkPlan {
    /// The ` WHERE ...` clause of each range, or one empty string if the table is a single chunk. Every
    /// existing or future row matches exactly one clause.
    pub conditions: Vec<String>,
}

impl ChunkPlan {
    /// Returns the plan of a table that is a single chunk.
    pub fn single_chunk() -> Self {
        Self { conditions: vec![String::new()] }
    }

    /// Splits a table into chunks of about [`CHUNK_BYTES`]. A table without a usable key is a single chunk.
    pub async fn split_by_size(
        conn: &mut Conn,
        flavor: Flavor,
        quoted_table: &str,
        model: &TableModel,
        row_bytes: u64,
    ) -> Result<Self, Failure> {
        Self::split_by_rows(conn, flavor, quoted_table, model, Self::rows_per_chunk(row_bytes)).await
    }

    /// Returns the number of rows in a chunk, given the average row length.
    pub fn rows_per_chunk(row_bytes: u64) -> u64 {
        (CHUNK_BYTES / row_bytes.max(1)).clamp(MIN_CHUNK_ROWS, MAX_CHUNK_ROWS)
    }

    /// Splits a table into chunks of about `rows` rows. Walks the key in the snapshot, so that the ranges
    /// follow the real distribution of its values.
    async fn split_by_rows(
        conn: &mut Conn,
        flavor: Flavor,
        quoted_table: &str,
        model: &TableModel,
        rows: u64,
    ) -> Result<Self, Failure> {
        let Some(key) = SplitKey::choose(model) else { return Ok(Self::single_chunk()) };
        let mut conditions = Vec::new();
        let mut remaining = KeyRange::full(key);
        while let Some(bound) = find_split_point(conn, flavor, quoted_table, &remaining, rows).await? {
            let (chunk, rest) = remaining.split_at(bound);
            conditions.push(chunk.where_clause());
            remaining = rest;
        }
        conditions.push(remaining.where_clause());
        Ok(Self { conditions })
    }
}

/// Returns the key of the row that follows the first `rows` rows of `range`, or `None` if there is no such row.
async fn find_split_point(
    conn: &mut Conn,
    flavor: Flavor,
    quoted_table: &str,
    range: &KeyRange,
    rows: u64,
) -> Result<Option<KeyBound>, Failure> {
    let columns = range.key().column_list();
    let sql = range.split_point_sql(select_modifiers(flavor), quoted_table, rows);
    let message = format!("cannot split source table {quoted_table} into chunks");
    let row: Option<Row> = SCAN_TIMEOUT.query(&message, conn.query_first(sql)).await?;
    let Some(row) = row else { return Ok(None) };
    let values: Vec<&[u8]> = (0..row.len()).map_while(|i| column_bytes(&row, i)).collect();
    let incomplete = || Failure::internal(format!("{message}: a value of the key ({columns}) is incomplete"));
    range.key().bound(&values).ok_or_else(incomplete).map(Some)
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
