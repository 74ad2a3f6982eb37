//! Reads the rows of one chunk, and makes pieces of them.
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

/// Rows of one chunk that are held before any is written, in bytes; usually a chunk is smaller.
const MOST_HELD: usize = 32 << 20;
/// What a value takes beside its bytes.
const ROW_VALUE: usize = 32;

/// One table while it is copied.
pub struct TableCopy {
    pub plan: Arc<LoadPlan>,
    /// In the plan.
    pub place: usize,
    /// In the progress.
    pub index: usize,
    pub writers: RowWriters,
    /// What holds for the rows that no expression filter skips.
    pub conditions: Vec<String>,
    /// Chunks that are not read yet.
    pub left: AtomicUsize,
}

impl TableCopy {
    pub fn table(&self) -> &LoadTable {
        &self.plan.tables[self.place]
    }

    /// Counts a chunk as read.
    pub fn was_last(&self) -> bool {
        self.left.fetch_sub(1, Ordering::AcqRel) == 1
    }
}

/// What it takes to read one chunk.
pub struct ChunkReader {
    pub table: Arc<TableCopy>,
    /// Among the table's.
    pub chunk: usize,
    pub flavor: Flavor,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
    /// The factor by which batches are enlarged for a target with high latency.
    pub growth: usize,
    pub begins_small: bool,
    /// Gets all but the last.
    pub pieces: Sender<ChunkBatch>,
}

impl ChunkReader {
    /// Gives the connection back, with the piece that completes the chunk.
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
        let mut pieces =
            BatchBuilder::new(chunk, table, copy.index, &copy.writers, self.max_packet, self.growth);
        if self.begins_small {
            pieces.begin_small();
        }
        let mut rows = RowReader::start(&mut conn, query).await?;
        // Whoever writes to a table without transactions waits until all rows have left it: not for the target, too.
        let (mut held, mut held_bytes) = (Vec::new(), 0);
        loop {
            let row = rows.next_row().await?;
            let ended = row.is_none();
            held_bytes += row.as_ref().map_or(0, row_bytes);
            held.extend(row);
            if table.moves && !ended && held_bytes < MOST_HELD {
                continue;
            }
            held_bytes = 0;
            for row in held.drain(..) {
                if let Some(piece) = pieces.push(&row)? {
                    self.pieces.send(piece).await.map_err(|_| Failure::internal("the load has ended"))?;
                }
            }
            if ended {
                break;
            }
        }
        drop(rows);
        Ok((conn, pieces.last()))
    }
}

fn row_bytes(row: &Row) -> usize {
    let bytes = |i| match row.as_ref(i) {
        Some(mysql_async::Value::Bytes(bytes)) => bytes.len(),
        _ => 0,
    };
    (0..row.len()).map(|i| bytes(i) + ROW_VALUE).sum()
}
