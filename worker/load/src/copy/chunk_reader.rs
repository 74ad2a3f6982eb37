//! Reads the rows of one chunk and converts them into batches.
use std::sync::Arc;

use dm_binlog::Flavor;
use dm_worker_db::failure::Failure;
use dm_worker_scan::{RowReader, row_bytes, text_values};
use mysql_async::{Conn, Row};
use tokio::sync::mpsc::Sender;

use super::{
    batches::{BatchBuilder, ChunkBatch},
    buffered_rows::MAX_BUFFERED_BYTES,
    row_format::RowFormat,
};
use crate::{
    plan::{LoadPlan, LoadTable},
    switches::uses_tiny_rounds,
};

/// The state that the readers of one table share.
pub(crate) struct TableCopy {
    pub plan: Arc<LoadPlan>,
    pub plan_index: usize,
    pub format: RowFormat,
}

impl TableCopy {
    pub(crate) fn table(&self) -> &LoadTable {
        &self.plan.tables[self.plan_index]
    }
}

/// The rows of a chunk that the rate limit has admitted.
pub(crate) struct Page {
    /// The ` WHERE ...` clause of the chunk's rest.
    pub condition: String,
    pub intervals: Vec<String>,
    pub earlier_batches: u32,
    pub rows: u64,
}

/// The inputs of the task that reads one chunk.
pub(crate) struct ChunkReader {
    pub table: Arc<TableCopy>,
    /// The index into the table's chunks.
    pub chunk: usize,
    /// Set if only the next rows of the chunk are read.
    pub page: Option<Page>,
    pub flavor: Flavor,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
    pub max_batch_bytes: usize,
    /// The factor by which batches are enlarged for a target with high latency.
    pub growth: usize,
    pub small_first_batch: bool,
    pub chunk_sized_batches: bool,
    pub batches: Sender<ChunkBatch>,
}

impl ChunkReader {
    /// Reads the chunk, sends its batches and returns the connection.
    pub(crate) async fn run(self, mut conn: Conn) -> Result<Conn, Failure> {
        let format = &self.table.format;
        let table = self.table.table();
        let chunk = &table.chunks[self.chunk];

        let mut builder = BatchBuilder::new(chunk, table, &format.writers, self.max_packet, self.growth);
        if self.chunk_sized_batches {
            builder.use_chunk_sized_batches();
        } else if self.small_first_batch {
            builder.start_with_small_batch();
        }
        builder.limit_batches(self.max_batch_bytes);

        let mut query = format.query(self.flavor, table, &chunk.condition);
        if let Some(page) = &self.page {
            builder.continue_after(page.earlier_batches);
            query.range = &page.condition;
            query.limit = Some(page.rows);
        }
        if !table.changes_during_read {
            query.intervals = self.page.as_ref().map_or(&chunk.intervals, |page| &page.intervals);
        }

        let mut last_row = None;
        let buffered = chunk.buffered.lock().take();
        let is_complete = match buffered {
            Some(buffered) => {
                self.push_rows(&mut builder, buffered.rows, &mut last_row).await?;
                buffered.is_complete
            }
            None => {
                let reader = RowReader::start(&mut conn, query).await?;
                let count = self.push_result(&mut builder, reader, &mut last_row).await?;
                self.page.as_ref().is_none_or(|page| count < page.rows)
            }
        };

        // Even a chunk without rows needs the batch that completes it.
        let last_row = if is_complete { None } else { last_row.as_ref() };
        self.send(builder.finish_batch(is_complete), last_row).await?;
        Ok(conn)
    }

    /// Adds the rows of a query's result, and returns their number.
    async fn push_result(
        &self,
        builder: &mut BatchBuilder<'_>,
        mut reader: RowReader<'_>,
        last_row: &mut Option<Row>,
    ) -> Result<u64, Failure> {
        // The SELECT blocks writes to a non-transactional table. Buffer its rows, so that the writers do not also wait
        // for the target.
        let buffers_rows = self.table.table().changes_during_read;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut count = 0;

        while let Some(row) = reader.next_row().await? {
            count += 1;
            if buffers_rows {
                bytes += row_bytes(&row);
            }
            rows.push(row);
            if !buffers_rows || bytes >= MAX_BUFFERED_BYTES {
                self.push_rows(builder, rows.drain(..), last_row).await?;
                bytes = 0;
            }
        }

        self.push_rows(builder, rows, last_row).await?;
        Ok(count)
    }

    /// Adds the rows that have not changed in the round's window, and sends the batches that they fill.
    async fn push_rows(
        &self,
        builder: &mut BatchBuilder<'_>,
        rows: impl IntoIterator<Item = Row>,
        last_row: &mut Option<Row>,
    ) -> Result<(), Failure> {
        let format = &self.table.format;
        let table = self.table.table();
        let changed_keys = &table.chunks[self.chunk].window.keys;

        for row in rows {
            let has_changed = !changed_keys.is_empty()
                && format.key_of(table, &row)?.is_some_and(|key| changed_keys.contains(&key));
            if has_changed {
                *last_row = Some(row);
                continue;
            }

            let mut values = text_values(&row, &table.source)?;
            values.drain(..format.extra_key_columns.len());
            let mut full = builder.push(values)?;
            if uses_tiny_rounds() && full.is_none() && builder.pending_rows() > 1 && table.order().is_some() {
                full = Some(builder.finish_intermediate_batch());
            }

            if let Some(batch) = full {
                // The builder may have kept this row for the next batch. The full batch then ends with the previous
                // row.
                let last_of_batch = if builder.pending_rows() == 0 { Some(&row) } else { last_row.as_ref() };
                self.send(batch, last_of_batch).await?;
            }
            *last_row = Some(row);
        }
        Ok(())
    }

    async fn send(&self, mut batch: ChunkBatch, last_row: Option<&Row>) -> Result<(), Failure> {
        if let Some(row) = last_row {
            batch.last_key = self.table.format.key_of(self.table.table(), row)?;
        }
        self.batches.send(batch).await.map_err(|_| {
            Failure::internal("cannot send copied rows to the target because the load has stopped")
        })
    }
}
