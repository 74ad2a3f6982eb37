//! How a table is cut into ranges that are read one after another.
use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_schema::TableModel;
use mysql_async::{Conn, Row, Value};

use dm_proto::error::Scope;

use super::{
    cut_key::CutKey,
    deadline::{SCAN, within},
};
use crate::failure::{Failure, from_mysql};

/// A chunk is about this many bytes, by the server's own estimate of the row length.
pub const CHUNK_BYTES: u64 = 8 << 20;
const MIN_ROWS: u64 = 1_000;
const MAX_ROWS: u64 = 50_000;

/// The ranges of one table, all known before the first is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkPlan {
    /// Of each range: ` WHERE ..`, or nothing where the table is one chunk. Every row that there is or will be fits exactly one.
    pub conditions: Vec<String>,
}

impl ChunkPlan {
    /// Cuts a table into chunks of about [`CHUNK_BYTES`].
    pub async fn make(
        conn: &mut Conn,
        flavor: Flavor,
        source: &str,
        model: &TableModel,
        row_bytes: u64,
    ) -> Result<Self, Failure> {
        Self::cut(conn, flavor, source, model, Self::rows(row_bytes)).await
    }

    /// Rows of this length that make one chunk.
    pub fn rows(row_bytes: u64) -> u64 {
        (CHUNK_BYTES / row_bytes.max(1)).clamp(MIN_ROWS, MAX_ROWS)
    }

    /// Walks the key inside the snapshot, so that the ranges follow the real distribution of its values.
    async fn cut(
        conn: &mut Conn,
        flavor: Flavor,
        source: &str,
        model: &TableModel,
        rows: u64,
    ) -> Result<Self, Failure> {
        let Some(key) = CutKey::of(model) else { return Ok(Self { conditions: vec![String::new()] }) };
        let columns = key.list();
        let mut conditions = Vec::new();
        let mut last: Option<Vec<String>> = None;
        loop {
            let after = key.after(last.as_deref()).map(|c| format!(" WHERE {c}")).unwrap_or_default();
            let sql = format!(
                "SELECT {}{columns} FROM {source}{after} ORDER BY {columns} LIMIT 1 OFFSET {rows}",
                unhindered(flavor)
            );
            let doing = format!("find the chunk bounds of {source}");
            let asking = async {
                conn.query_first(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing.clone()))
            };
            let row: Option<Row> = within(&doing, SCAN, asking).await?;
            let Some(row) = row else { break };
            let values: Vec<&[u8]> = (0..row.len()).map_while(|i| bytes(&row, i)).collect();
            let bound = key.bound(&values).ok_or_else(|| {
                Failure::internal(format!("a chunk bound of {source} ({columns}) has no whole value"))
            })?;
            conditions.push(key.between(last.as_deref(), Some(&bound)));
            last = Some(bound);
        }
        conditions.push(key.between(last.as_deref(), None));
        Ok(Self { conditions })
    }
}

fn bytes(row: &Row, index: usize) -> Option<&[u8]> {
    match row.as_ref(index) {
        Some(Value::Bytes(bytes)) => Some(bytes),
        _ => None,
    }
}

/// What stands behind SELECT where rows are read. MySQL ends a statement at `max_execution_time`; a full load must not be cut by it.
/// Whoever waits to write to a table without transactions, perhaps for our own lock, goes last.
pub fn unhindered(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::MySql => "/*+ MAX_EXECUTION_TIME(0) */ HIGH_PRIORITY ",
        Flavor::MariaDb => "HIGH_PRIORITY ",
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
