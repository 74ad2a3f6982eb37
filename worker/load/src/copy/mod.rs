//! The copy phase: reads the chunks on the snapshot's connections and submits them to the target in batches.
mod batches;
pub(crate) mod buffered_rows;
mod chunk_queue;
pub(crate) mod chunk_reader;
mod insert_order;
pub(crate) mod pages;
pub(crate) mod row_format;
mod table_group;

use std::{
    collections::HashSet,
    sync::{Arc, atomic::AtomicU64},
};

use dm_schema::TableName;
use dm_target::{Attachment, Batch};
use dm_worker_core::{
    context::{SubtaskContext, foreign_key_checks},
    guards::loops::{LoopGuard, OriginMarker},
    rules::Rules,
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::{ChunkPlan, KeyComparer, KeyRange, ReadLock, Throttle};
use futures::future::try_join_all;
use mysql_async::Conn;
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::Instrument as _;

use self::{
    batches::ChunkBatch,
    chunk_queue::{ChunkQueue, ReaderJob},
    chunk_reader::{ChunkReader, Page, TableCopy},
    pages::{PAGES_PER_SECOND, Reservation, admitted_rows},
    table_group::TableGroup,
};
use super::{
    errors::{history_too_long_error, target_error},
    plan::{LoadPlan, LoadTable},
};
use crate::{
    ledger::{CopiedBatch, Ledger},
    switches::uses_tiny_rounds,
};

/// Each reader holds a batch, so more readers with chunk-sized batches would need too much memory.
const MAX_READERS_OF_LARGE_BATCHES: usize = 4;
/// In a table with fewer chunks, large batches would leave the target idle while the first are read.
const MIN_CHUNKS_FOR_LARGE_BATCHES: usize = 8;

/// Copies the rows of a plan with one reader per snapshot connection.
pub(crate) struct Copier<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub ledger: &'a Ledger<'a>,
    pub comparer: &'a KeyComparer,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
    pub throttle: &'a Throttle,
    pub rules: &'a Rules,
    /// Whether an earlier attempt of the load was interrupted.
    pub is_resumed: bool,
    /// Blocks writes to some non-transactional tables until they have been read.
    pub lock: &'a ReadLock,
    /// Cancelled when the round should end. The tables that can continue in a later round then stop.
    pub ending: &'a CancellationToken,
    /// The number of tables, from the start of the plan, that exist on the target.
    pub created_tables: watch::Receiver<usize>,
    /// The bytes that were read although the history list was too long, see [`Throttle::pause_in_snapshot`].
    pub overdraft: AtomicU64,
    /// Whether the tables stay incomplete on the target, because the stream defers their changes.
    pub is_provisional: bool,
}

impl Copier<'_> {
    /// Submits the plan's chunks to the target, and returns the connections whose results were read completely. The
    /// future may be dropped at any time, because every submitted batch is recorded in the ledger.
    pub(crate) async fn run(&self, conns: Vec<Conn>, plan: &Arc<LoadPlan>) -> Result<Vec<Conn>, Failure> {
        let threads = conns.len().min(self.throttle.readers.lock().get()).max(1);
        let turns = Semaphore::new(threads);
        let queue = Mutex::new(ChunkQueue::new(self.context, self.rules, plan, shared_tables(plan, threads)));

        let reading = async {
            let readers = conns
                .into_iter()
                .enumerate()
                .map(|(reader, conn)| self.run_reader(reader, conn, &queue, &turns));
            let conns = try_join_all(readers).await?;
            self.lock.mark_all_read();
            Ok(conns.into_iter().flatten().collect())
        };

        let (conns, ()) = tokio::try_join!(reading, self.lock.hold())?;
        Ok(conns)
    }

    /// Takes chunks from the queue and copies them until none remain. Returns the connection unless a chunk was
    /// interrupted. A reader needs one of the `turns`, because there can be more connections than `threads`.
    async fn run_reader(
        &self,
        reader: usize,
        mut conn: Conn,
        queue: &Mutex<ChunkQueue<'_>>,
        turns: &Semaphore,
    ) -> Result<Option<Conn>, Failure> {
        let mut current_table = None;
        let mut has_unsplit_rest = false;
        let mut created = self.created_tables.clone();
        let mut group = TableGroup::default();
        let mut turn = None;

        loop {
            // Readers alternate after each chunk or group, so that a large table cannot delay a locked one.
            if group.is_empty() {
                drop(turn.take());
                turn = Some(turns.acquire().await.map_err(|e| Failure::internal(e.to_string()))?);
            }

            let created_count = *created.borrow_and_update();
            let job = queue.lock().await.next_job(reader, created_count, self.ending.is_cancelled()).await?;
            let starts_tiny_table = matches!(&job, ReaderJob::StartTable(table) if table.table().is_tiny());
            if !starts_tiny_table {
                self.submit_group(&mut group).await?;
            }

            let (table, chunk) = match job {
                ReaderJob::Done => {
                    // Another reader would copy the unsplit rest of a table alone, so end the round. The next round
                    // splits that rest among all readers.
                    if has_unsplit_rest {
                        self.ending.cancel();
                    }
                    return Ok(Some(conn));
                }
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
                    self.ledger.progress.start_table(table.table().progress_index);
                    (table, 0)
                }
                ReaderJob::ReadChunk(table, chunk) => (table, chunk),
            };

            let is_new_table = current_table != Some(table.plan_index);
            current_table = Some(table.plan_index);
            if is_new_table && table.table().reader.is_none() {
                let LoadTable { source, definition, .. } = table.table();
                definition.lock_and_verify(&mut conn, source).await?;
            }
            has_unsplit_rest |= table.table().has_unsplit_rest;

            let must_complete_chunk = table.table().order().is_none() || table.table().must_finish;
            let copying = self.copy_in_pages(conn, &table, chunk, &mut group);
            conn = if must_complete_chunk {
                copying.await?
            } else if let Some(copied) = self.ending.run_until_cancelled(copying).await {
                copied?
            } else {
                self.submit_group(&mut group).await?;
                return Ok(None);
            };
        }
    }

    /// Copies one chunk, with a query for each page if the rate is limited.
    async fn copy_in_pages(
        &self,
        mut conn: Conn,
        copy: &Arc<TableCopy>,
        chunk: usize,
        group: &mut TableGroup,
    ) -> Result<Conn, Failure> {
        let table = copy.table();
        let can_be_interrupted = table.order().is_some()
            && !table.must_finish
            && !table.is_small
            && table.chunks[chunk].buffered.lock().is_none();
        if !can_be_interrupted || admitted_rows(self.throttle, table, PAGES_PER_SECOND).is_none() {
            return self.copy_chunk(conn, copy, chunk, None, group).await;
        }

        while let Some((rest, earlier_batches)) = self.rest_of_chunk(table, chunk)? {
            self.throttle.wait().await;
            // The operator may have changed or lifted the rate limit, so compute the size of each page again.
            let rows = admitted_rows(self.throttle, table, PAGES_PER_SECOND);
            let reservation = Reservation::new(self.throttle, table, rows.unwrap_or(0));

            let page = Page {
                condition: rest.where_clause(),
                intervals: rest.intervals(),
                earlier_batches,
                rows: rows.unwrap_or(u64::MAX),
            };
            conn = self.copy_chunk(conn, copy, chunk, Some((page, reservation)), group).await?;
        }
        Ok(conn)
    }

    /// Returns the range of the uncopied rows of a chunk, and the number of its submitted batches. Returns `None` if
    /// the chunk is finished.
    fn rest_of_chunk(&self, table: &LoadTable, chunk: usize) -> Result<Option<(KeyRange, u32)>, Failure> {
        let mut state = self.ledger.lock();
        let ranges = &state.table_mut(&table.source)?.ranges;
        let rest = ranges.chunks.iter().find(|rest| rest.id == table.chunks[chunk].id);
        Ok(rest.and_then(|rest| Some((ranges.key_range(rest)?, rest.batches))))
    }

    /// Reads one chunk and submits its batches, then returns the connection. The chunk of a locked table is
    /// completed only if the lock is still held. A tiny table joins `group` instead of being submitted.
    async fn copy_chunk(
        &self,
        conn: Conn,
        table: &Arc<TableCopy>,
        chunk: usize,
        admitted: Option<(Page, Reservation<'_>)>,
        group: &mut TableGroup,
    ) -> Result<Conn, Failure> {
        let (page, mut reservation) = admitted.unzip();
        let LoadTable { source, target, .. } = table.table();
        let origin = LoopGuard::new(self.context).check(source, target, &OriginMarker::default())?;

        let (batches, mut receiver) = mpsc::channel(1);
        let reader = ChunkReader {
            table: Arc::clone(table),
            chunk,
            page,
            flavor: self.context.identity.flavor,
            max_packet: self.max_packet,
            max_batch_bytes: self.context.profile.max_batch_bytes(),
            growth: self.attachment.round_trip_time().size_factor(),
            small_first_batch: self.attachment.stats().in_flight == 0,
            chunk_sized_batches: self.prefers_chunk_sized_batches(table.table()),
            batches,
        };

        // Each reader runs in its own task, so that rows are formatted on several cores.
        let reading = AbortOnDropHandle::new(tokio::spawn(reader.run(conn).in_current_span()));
        while let Some(read) = receiver.recv().await {
            let (mut batch, copied) =
                self.admit_batch(table.table(), chunk, read, reservation.take()).await?;
            let max_group_bytes = self.context.profile.max_batch_bytes().min(self.max_packet / 4);
            if table.table().is_tiny() && TableGroup::accepts(&batch, max_group_bytes) {
                group.add(batch, origin);
                group.copied.push(copied);
                if group.is_full() {
                    self.submit_group(group).await?;
                }
            } else {
                batch.origins = OriginMarker { origins: [origin].into(), ..OriginMarker::default() }.encode();
                self.attachment.wait_for_chunk_capacity(copied.mark.chunk).await;
                self.submit(batch, vec![copied]).await?;
            }
        }

        reading.await.map_err(|e| {
            Failure::internal(format!("the reader of source table {source} stopped unexpectedly: {e}"))
        })?
    }

    /// Returns whether to commit each chunk at once, which spares the target from adding every key to its
    /// writeset history (docs/internals/decisions/012-load-data.md).
    ///
    /// Batches stay small if the load is throttled, if the link or secondary indexes may make them slow, and after
    /// an interruption, which a large transaction may have caused.
    fn prefers_chunk_sized_batches(&self, table: &LoadTable) -> bool {
        let history = self.context.profile.writeset_history;
        history.is_some_and(|keys| ChunkPlan::rows_per_chunk(table.row_bytes) > keys)
            && table.chunks.len() >= MIN_CHUNKS_FOR_LARGE_BATCHES
            && self.throttle.readers.lock().get() <= MAX_READERS_OF_LARGE_BATCHES
            && self.attachment.round_trip_time().size_factor() == 1
            && !self.throttle.is_limited()
            && (table.defers_indexes || table.model().keys.len() <= 1)
            && !self.is_resumed
    }

    /// Waits until the throttle allows a batch, unless it has a `reservation`. Then adds the window's rows in the
    /// batch's key range, and the bounds of the range that remains.
    async fn admit_batch(
        &self,
        table: &LoadTable,
        chunk: usize,
        read: ChunkBatch,
        reservation: Option<Reservation<'_>>,
    ) -> Result<(Batch, CopiedBatch), Failure> {
        let ChunkBatch { mut batch, rows, bytes, last_key } = read;
        let chunk = &table.chunks[chunk];
        let is_last = batch.chunk.as_ref().is_some_and(|mark| mark.last);
        let pause = async {
            if table.order().is_some() || table.must_finish {
                self.throttle.wait().await;
            } else if is_last {
                // The pause for a last batch can follow the round, when neither the snapshot nor the stream has to
                // wait, so the end of the round cuts this wait short.
                self.ending.run_until_cancelled(self.throttle.wait_for_rate()).await;
            } else {
                // The round cannot end before this small table is complete. A pause for an overloaded server would only
                // keep the snapshot open, so wait for the rate limit alone.
                self.throttle.wait_for_rate().await;
            }
        };

        if let Some(reservation) = reservation {
            // The page has already waited for the throttle. Refund its estimate, because its real size is counted
            // below.
            drop(reservation);
        } else if table.order().is_some() && !table.must_finish {
            pause.await;
        } else if !self.throttle.pause_in_snapshot(pause, bytes, &self.overdraft).await {
            return Err(history_too_long_error());
        }

        self.throttle.count(rows, bytes);
        if self.lock.covers(&table.source) {
            self.lock.verify_held().await?;
        }

        if let Some(key) = table.order() {
            for insert in chunk.window.take_up_to(self.comparer, key, last_key.as_ref()).await? {
                batch.append_rows(insert);
            }
        }
        if last_key.is_some() && !self.is_provisional {
            let mut state = self.ledger.lock();
            let ranges = &state.table_mut(&table.source)?.ranges;
            batch.remaining_bounds = Some(ranges.encode(last_key.clone(), chunk.upper.clone()));
        }

        let mark =
            batch.chunk.as_mut().ok_or_else(|| Failure::internal("a batch of the load has no chunk"))?;
        mark.rows = batch.rows;
        let copied = CopiedBatch { table: table.source.clone(), mark: mark.clone(), last_key, bytes };
        Ok((batch, copied))
    }

    /// Queues the group's tables for the target, if it has any.
    async fn submit_group(&self, group: &mut TableGroup) -> Result<(), Failure> {
        let Some(batch) = group.take() else { return Ok(()) };
        self.submit(batch, std::mem::take(&mut group.copied)).await
    }

    /// Queues a batch for the target, and records its progress. Waits while too many bytes are in flight.
    async fn submit(&self, mut batch: Batch, copied: Vec<CopiedBatch>) -> Result<(), Failure> {
        if foreign_key_checks(&self.context.subtask) {
            // A row may precede its parent in the same round, or the source may lack the parent, so the copied rows are
            // written without foreign key checks.
            batch.suspend_foreign_key_checks();
        }
        batch.is_provisional = self.is_provisional;
        self.attachment.submit(batch).await.map_err(|e| target_error(self.context, &e))?;

        for batch in copied {
            let table = batch.table.clone();
            if self.ledger.advance(batch)? {
                self.lock.mark_read(&table);
            }
        }

        if uses_tiny_rounds() {
            self.ending.cancel();
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Returns the target tables to which several connections will write concurrently: tables that are larger
/// than one reader's share, and tables that several source tables are merged into.
fn shared_tables(plan: &LoadPlan, readers: usize) -> HashSet<TableName> {
    let chunks: usize = plan.tables.iter().map(|t| t.chunks.len()).sum();
    let is_large = |t: &LoadTable| t.chunks.len() > 1 && t.chunks.len() * readers > chunks;
    let shared = plan.tables.iter().filter(|t| is_large(t) || t.is_shared);
    shared.map(|t| t.target.clone()).collect()
}
