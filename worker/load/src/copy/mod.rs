//! The copy phase: reads the chunks on the snapshot's connections and submits them to the target in batches.
mod batches;
mod chunk_queue;
mod chunk_reader;
mod table_group;

use std::{collections::HashSet, sync::Arc};

use dm_binlog::BinlogLocation;
use dm_schema::TableName;
use dm_target::{Attachment, Batch};
use dm_worker_core::{
    context::SubtaskContext,
    guards::loops::{LoopGuard, Origin, OriginMarker},
    rules::Rules,
    scan::{ChunkPlan, Progress, ReadLock, Snapshot, Throttle, end_of_binlog},
};
use dm_worker_db::failure::Failure;
use futures::future::try_join_all;
use mysql_async::Conn;
use tokio::sync::{
    Mutex, Semaphore,
    mpsc::{self, UnboundedSender},
    watch,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument as _, info};

use self::{
    batches::ChunkBatch,
    chunk_queue::{ChunkQueue, ReaderJob},
    chunk_reader::{ChunkReader, TableCopy},
    table_group::TableGroup,
};
use super::{
    deferred_indexes::CopiedTable,
    errors::target_error,
    manifest::LoadManifest,
    overwrite::TargetWriters,
    plan::{LoadPlan, LoadTable},
};

/// Each reader holds a batch, so more readers with chunk-sized batches would need too much memory.
const MAX_READERS_OF_LARGE_BATCHES: u32 = 4;
/// In a table with fewer chunks, large batches would leave the target idle while the first are read.
const MIN_CHUNKS_FOR_LARGE_BATCHES: usize = 8;

/// The amount of data that was read.
#[derive(Default)]
struct CopyTotals {
    rows: u64,
    bytes: u64,
}

/// Copies the rows of a plan with one reader per snapshot connection.
pub struct Copier<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: &'a Progress,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
    pub throttle: &'a Throttle,
    pub rules: &'a Rules,
    /// Whether an earlier attempt of the load was interrupted.
    pub is_resumed: bool,
    /// Blocks writes to some non-transactional tables until they have been read.
    pub lock: &'a ReadLock,
    /// Announces each table that has been read completely. The channel closes when the copy ends.
    pub copied_tables: UnboundedSender<CopiedTable>,
    /// The number of tables, from the start of the plan, that exist on the target.
    pub created_tables: watch::Receiver<usize>,
}

impl Copier<'_> {
    /// Copies all chunks, waits until the target has committed them, and closes the snapshot.
    ///
    /// If the manifest has tables that change while they are read, returns the binlog position at the end of the copy.
    pub async fn run(
        self,
        snapshot: Snapshot,
        plan: &Arc<LoadPlan>,
        manifest: &LoadManifest,
    ) -> Result<Option<BinlogLocation>, Failure> {
        let (conns, CopyTotals { rows, bytes }) = tokio::select! {
            copied = self.read_chunks(snapshot.into_conns(), plan) => copied?,
            failure = self.throttle.monitor() => return Err(failure),
        };
        self.lock.mark_all_read();
        self.attachment.drain().await.map_err(|e| target_error(self.context, &e))?;
        // Read the binlog position while the snapshot still blocks ALTER TABLE.
        let end = match manifest.tables.iter().any(|table| table.changes_during_read) {
            true => Some(end_of_binlog(self.context).await?),
            false => None,
        };
        Snapshot::close(conns).await?;
        info!(rows, bytes, tables = plan.tables.len(), "copied all rows");
        Ok(end)
    }

    /// Reads and submits all chunks, with one reader per connection. Returns the connections and the totals.
    async fn read_chunks(
        &self,
        conns: Vec<Conn>,
        plan: &Arc<LoadPlan>,
    ) -> Result<(Vec<Conn>, CopyTotals), Failure> {
        for (table, rows) in &plan.completed_tables {
            let index = self.progress.add_table(&table.schema, &table.table, *rows);
            self.progress.add_previous_rows(index, *rows);
            self.progress.mark_fully_read(index);
        }
        let register = |t: &LoadTable| {
            let index = self.progress.add_table(&t.source.schema, &t.source.table, t.rows_estimate);
            if t.defers_indexes {
                self.progress.mark_indexes_pending(index);
            }
            index
        };
        let progress_indexes = plan.tables.iter().map(register).collect();
        let threads = conns.len().min(self.context.subtask.mydumper.threads as usize).max(1);
        let turns = Semaphore::new(threads);
        let shared = self.shared_tables(plan, threads)?;
        // LOAD DATA costs the target less than INSERT.
        let use_load_data =
            self.context.profile.load_data == Some(true) && !self.context.retry_hints.loads_with_inserts();
        let queue = Mutex::new(ChunkQueue::new(
            self.context,
            self.rules,
            plan,
            progress_indexes,
            shared,
            use_load_data,
        ));
        let reading =
            conns.into_iter().enumerate().map(|(reader, conn)| self.run_reader(reader, conn, &queue, &turns));
        let (conns, parts): (Vec<Conn>, Vec<CopyTotals>) = try_join_all(reading).await?.into_iter().unzip();
        let sum = |sum: CopyTotals, part: CopyTotals| CopyTotals {
            rows: sum.rows + part.rows,
            bytes: sum.bytes + part.bytes,
        };
        Ok((conns, parts.into_iter().fold(CopyTotals::default(), sum)))
    }

    /// Returns the target tables to which several connections will write concurrently: tables that are larger
    /// than one reader's share, and tables that several source tables are merged into.
    fn shared_tables(&self, plan: &LoadPlan, readers: usize) -> Result<HashSet<TableName>, Failure> {
        let writers = TargetWriters::new(self.context, plan.routed_tables.clone())?;
        let chunks: usize = plan.tables.iter().map(|t| t.chunks.len()).sum();
        let is_large = |t: &LoadTable| t.chunks.len() > 1 && t.chunks.len() * readers > chunks;
        let shared =
            plan.tables.iter().filter(|t| is_large(t) || !writers.is_sole_writer(&t.source, &t.target));
        Ok(shared.map(|t| t.target.clone()).collect())
    }

    /// Takes chunks from the queue and copies them until none remain. Returns the connection and this
    /// reader's totals. A reader needs one of the `turns`, because there can be more connections than `threads`.
    async fn run_reader(
        &self,
        reader: usize,
        mut conn: Conn,
        queue: &Mutex<ChunkQueue<'_>>,
        turns: &Semaphore,
    ) -> Result<(Conn, CopyTotals), Failure> {
        let (mut copied, mut current_table, mut created) =
            (CopyTotals::default(), None, self.created_tables.clone());
        let (mut group, mut turn) = (TableGroup::default(), None);
        loop {
            // Readers alternate after each chunk or group, so that a large table cannot delay a locked one.
            if group.is_empty() {
                drop(turn.take());
                turn = Some(turns.acquire().await.map_err(|e| Failure::internal(e.to_string()))?);
            }
            let created_count = *created.borrow_and_update();
            let job = queue.lock().await.next_job(reader, created_count).await?;
            if !matches!(&job, ReaderJob::StartTable(table) if table.table().is_tiny()) {
                self.submit_group(&mut group).await?;
            }
            let (table, chunk) = match job {
                ReaderJob::Done => return Ok((conn, copied)),
                ReaderJob::WaitForTable => {
                    turn = None;
                    // The timeouts of the CREATE statements limit this wait.
                    created.changed().await.map_err(|_| {
                        Failure::internal(
                            "the load stopped creating target tables before all of them existed",
                        )
                    })?;
                    continue;
                }
                ReaderJob::StartTable(table) => {
                    self.progress.add_previous_rows(table.progress_index, table.table().previous_rows);
                    self.progress.start_table(table.progress_index);
                    if table.table().chunks.is_empty() {
                        self.finish_table(&table);
                        continue;
                    }
                    (table, 0)
                }
                ReaderJob::ReadChunk(table, chunk) => (table, chunk),
            };
            if current_table.replace(table.progress_index) != Some(table.progress_index)
                && table.table().reader.is_none()
            {
                let LoadTable { source, definition, .. } = table.table();
                definition.lock_and_verify(&mut conn, source).await?;
            }
            conn = self.copy_chunk(conn, &table, chunk, &mut group, &mut copied).await?;
            if table.finish_chunk() {
                self.finish_table(&table);
            }
        }
    }

    /// Reports to the progress, the read lock and the index builder that a table has been read completely.
    fn finish_table(&self, copy: &TableCopy) {
        let (table, progress_index) = (copy.table(), copy.progress_index);
        self.progress.mark_fully_read(progress_index);
        self.lock.mark_read(&table.source);
        // The index builder stops early only with an error, which it reports itself.
        let _ = self.copied_tables.send(CopiedTable {
            source: table.source.clone(),
            progress_index,
            estimated_rows: table.rows_estimate,
        });
    }

    /// Reads one chunk and submits its batches, then returns the connection. The chunk of a locked table is
    /// completed only if the lock is still held. A tiny table joins `group` instead of being submitted.
    async fn copy_chunk(
        &self,
        conn: Conn,
        table: &Arc<TableCopy>,
        chunk: usize,
        group: &mut TableGroup,
        copied: &mut CopyTotals,
    ) -> Result<Conn, Failure> {
        let LoadTable { source, target, .. } = table.table();
        let origin = LoopGuard::new(self.context).check(source, target, &OriginMarker::default())?;
        let (batches, mut receiver) = mpsc::channel(1);
        let reader = ChunkReader {
            table: Arc::clone(table),
            chunk,
            flavor: self.context.identity.flavor,
            max_packet: self.max_packet,
            max_batch_bytes: self.context.profile.max_batch_bytes(),
            growth: self.attachment.round_trip_time().size_factor(),
            small_first_batch: self.attachment.stats().requests == 0,
            chunk_sized_batches: self.prefers_chunk_sized_batches(table.table()),
            batches,
        };
        // Each reader runs in its own task, so that rows are formatted on several cores.
        let reading = AbortOnDropHandle::new(tokio::spawn(reader.run(conn).in_current_span()));
        while let Some(batch) = receiver.recv().await {
            let batch = self.admit_batch(table, batch, copied).await;
            self.submit_batch(batch, origin).await?;
        }
        let (conn, last) = reading.await.map_err(|e| {
            Failure::internal(format!("the reader of source table {source} stopped unexpectedly: {e}"))
        })??;
        if self.lock.covers(source) {
            self.lock.verify_held().await?;
        }
        let last = self.admit_batch(table, last, copied).await;
        if table.table().is_tiny()
            && TableGroup::accepts(&last, self.context.profile.max_batch_bytes().min(self.max_packet / 4))
        {
            group.add(last, origin);
            if group.is_full() {
                self.submit_group(group).await?;
            }
        } else {
            self.submit_batch(last, origin).await?;
        }
        Ok(conn)
    }

    /// Returns whether to commit each chunk at once, which spares the target from adding every key to its
    /// writeset history (docs/decisions/012-load-data.md).
    ///
    /// Batches stay small if the load is throttled, if the link or secondary indexes may make them slow, and after
    /// an interruption, which a large transaction may have caused.
    fn prefers_chunk_sized_batches(&self, table: &LoadTable) -> bool {
        let history = self.context.profile.writeset_history;
        history.is_some_and(|keys| ChunkPlan::rows_per_chunk(table.row_bytes) > keys)
            && table.chunks.len() >= MIN_CHUNKS_FOR_LARGE_BATCHES
            && self.context.subtask.mydumper.threads <= MAX_READERS_OF_LARGE_BATCHES
            && self.attachment.round_trip_time().size_factor() == 1
            && !self.throttle.is_limited()
            && (table.defers_indexes || table.model().keys.len() <= 1)
            && !self.is_resumed
    }

    /// Waits until the throttle allows a batch, and counts its rows.
    async fn admit_batch(&self, table: &TableCopy, read: ChunkBatch, copied: &mut CopyTotals) -> Batch {
        let ChunkBatch { batch, rows, bytes } = read;
        self.throttle.acquire(rows, bytes).await;
        self.progress.add_read_rows(table.progress_index, rows, bytes);
        (copied.rows, copied.bytes) = (copied.rows + rows, copied.bytes + bytes);
        batch
    }

    /// Queues a batch of one table for the target. Waits while too many bytes are in flight.
    async fn submit_batch(&self, mut batch: Batch, origin: Origin) -> Result<(), Failure> {
        batch.origins = OriginMarker { origins: [origin].into(), ..OriginMarker::default() }.encode();
        if let Some(mark) = &batch.chunk {
            self.attachment.wait_for_chunk_capacity(mark.chunk).await;
        }
        self.attachment.submit(batch).await.map_err(|e| target_error(self.context, &e))
    }

    /// Queues the group's tables for the target, if it has any.
    async fn submit_group(&self, group: &mut TableGroup) -> Result<(), Failure> {
        let Some(batch) = group.take() else { return Ok(()) };
        self.attachment.submit(batch).await.map_err(|e| target_error(self.context, &e))
    }
}
