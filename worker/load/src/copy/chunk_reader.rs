//! Reads the rows of one chunk and converts them into batches.
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use dm_binlog::Flavor;
use dm_proto::error::Code;
use dm_worker_core::scan::{RowQuery, RowReader};
use dm_worker_db::failure::Failure;
use mysql_async::{Conn, Row};
use tokio::sync::mpsc::Sender;

use super::batches::{BatchBuilder, ChunkBatch, RowWriters};
use crate::plan::{LoadPlan, LoadTable};

/// The maximum size of the rows that are buffered for a non-transactional table. A chunk is usually smaller.
const MAX_BUFFERED_BYTES: usize = 32 << 20;
/// The memory that a value needs in addition to its bytes.
const VALUE_OVERHEAD_BYTES: usize = 32;

/// The state that the readers of one table share.
pub struct TableCopy {
    pub plan: Arc<LoadPlan>,
    pub plan_index: usize,
    pub progress_index: usize,
    pub writers: RowWriters,
    /// The SQL conditions that select the rows to copy.
    pub conditions: Vec<String>,
    pub unread_chunks: AtomicUsize,
}

impl TableCopy {
    pub fn table(&self) -> &LoadTable {
        &self.plan.tables[self.plan_index]
    }

    /// Counts a chunk as read, and returns whether it was the table's last unread chunk.
    pub fn finish_chunk(&self) -> bool {
        self.unread_chunks.fetch_sub(1, Ordering::AcqRel) == 1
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
    pub max_batch_bytes: usize,
    /// The factor by which batches are enlarged for a target with high latency.
    pub growth: usize,
    pub small_first_batch: bool,
    pub chunk_sized_batches: bool,
    /// Receives all batches except the last.
    pub batches: Sender<ChunkBatch>,
}

impl ChunkReader {
    /// Reads the chunk and sends all its batches except the last. Returns the connection and the last batch,
    /// which the caller submits to complete the chunk.
    pub async fn run(self, mut conn: Conn) -> Result<(Conn, ChunkBatch), Failure> {
        let (copy, table) = (&self.table, self.table.table());
        let (source, chunk) = (&table.source, &table.chunks[self.chunk]);
        let writer = &copy.writers.inserting;
        let query = RowQuery {
            flavor: self.flavor,
            table: source,
            select_list: format!("{}{}", writer.select_list(), writer.extra_select_items()),
            range: &chunk.condition,
            filters: &copy.conditions,
            timeout_code: Code::LoadFailed,
        };
        let mut builder =
            BatchBuilder::new(chunk, table, copy.progress_index, &copy.writers, self.max_packet, self.growth);
        if self.chunk_sized_batches {
            builder.use_chunk_sized_batches();
        } else if self.small_first_batch {
            builder.start_with_small_batch();
        }
        builder.limit_batches(self.max_batch_bytes);
        let mut rows = RowReader::start(&mut conn, query).await?;
        // The SELECT blocks writes to a non-transactional table. Buffer its rows, so that the writers do not
        // also wait for the target.
        let (mut buffered, mut buffered_bytes) = (Vec::new(), 0);
        loop {
            let row = rows.next_row().await?;
            let ended = row.is_none();
            buffered_bytes += row.as_ref().map_or(0, row_bytes);
            buffered.extend(row);
            if table.changes_during_read && !ended && buffered_bytes < MAX_BUFFERED_BYTES {
                continue;
            }
            buffered_bytes = 0;
            for row in buffered.drain(..) {
                if let Some(batch) = builder.push(&row)? {
                    self.batches.send(batch).await.map_err(|_| {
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
        Ok((conn, builder.finish()))
    }
}

/// Estimates the memory that a row occupies.
fn row_bytes(row: &Row) -> usize {
    let bytes = |i| match row.as_ref(i) {
        Some(mysql_async::Value::Bytes(bytes)) => bytes.len(),
        _ => 0,
    };
    (0..row.len()).map(|i| bytes(i) + VALUE_OVERHEAD_BYTES).sum()
}
