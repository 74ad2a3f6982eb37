//! Reads the rows of one chunk and converts them into batches.
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use dm_binlog::Flavor;
use dm_proto::error::Code;
use mysql_async::{Conn, Row};
use tokio::sync::mpsc::Sender;

use super::batches::{BatchBuilder, ChunkBatch, RowWriters};
use crate::{
    failure::Failure,
    scan::{RowQuery, RowReader},
    unit::load::plan::{LoadPlan, LoadTable},
};

/// The maximum size of the rows that are buffered for a non-transactional table. A chunk is usually smaller.
const MOST_HELD: usize = 32 << 20;
/// The memory that a value needs in addition to its bytes.
const ROW_VALUE: usize = 32;

/// The state that the readers of one table share.
pub struct TableCopy {
    pub plan: Arc<LoadPlan>,
    pub place: usize,
    pub index: usize,
    pub writers: RowWriters,
    /// The SQL conditions that select the rows to copy.
    pub conditions: Vec<String>,
    pub left: AtomicUsize,
}

impl TableCopy {
    pub fn table(&self) -> &LoadTable {
        &self.plan.tables[self.place]
    }

    /// Counts a chunk as read, and returns whether it was the table's last unread chunk.
    pub fn was_last(&self) -> bool {
        self.left.fetch_sub(1, Ordering::AcqRel) == 1
    }
}

/// The inputs of the task that reads one chunk.
pub struct ChunkReader {
    pub table: Arc<TableCopy>,
    /// The index into the table's chunks.
    pub chunk: usize,
    pub flavor: Flavor,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
    /// The factor by which batches are enlarged for a target with high latency.
    pub growth: usize,
    pub begins_small: bool,
    /// Receives all batches except the last.
    pub pieces: Sender<ChunkBatch>,
}

impl ChunkReader {
    /// Reads the chunk and sends its batches. Returns the connection and the last batch, which completes the
    /// chunk.
    pub async fn run(self, mut conn: Conn) -> Result<(Conn, ChunkBatch), Failure> {
        let (copy, table) = (&self.table, self.table.table());
        let (source, chunk) = (&table.source, &table.chunks[self.chunk]);
        let writer = &copy.writers.plain;
        let query = RowQuery {
            flavor: self.flavor,
            table: source,
            select_list: format!("{}{}", writer.select_list(), writer.generated_items()),
            range: &chunk.condition,
            filters: &copy.conditions,
            timeout_code: Code::LoadFailed,
        };
        let mut builder =
            BatchBuilder::new(chunk, table, copy.index, &copy.writers, self.max_packet, self.growth);
        if self.begins_small {
            builder.begin_small();
        }
        let mut rows = RowReader::start(&mut conn, query).await?;
        // The SELECT blocks writes to a non-transactional table. Buffer its rows, so that the writers do not
        // also wait for the target.
        let (mut buffered, mut buffered_bytes) = (Vec::new(), 0);
        loop {
            let row = rows.next_row().await?;
            let ended = row.is_none();
            buffered_bytes += row.as_ref().map_or(0, row_bytes);
            buffered.extend(row);
            if table.moves && !ended && buffered_bytes < MOST_HELD {
                continue;
            }
            buffered_bytes = 0;
            for row in buffered.drain(..) {
                if let Some(batch) = builder.push(&row)? {
                    self.pieces.send(batch).await.map_err(|_| {
                        Failure::internal(
                            "cannot send copied rows to the target because the load has stopped",
                        )
                    })?;
                }
            }
            if ended {
                break;
            }
        }
        drop(rows);
        Ok((conn, builder.last()))
    }
}

/// Estimates the memory that a row occupies.
fn row_bytes(row: &Row) -> usize {
    let bytes = |i| match row.as_ref(i) {
        Some(mysql_async::Value::Bytes(bytes)) => bytes.len(),
        _ => 0,
    };
    (0..row.len()).map(|i| bytes(i) + ROW_VALUE).sum()
}
