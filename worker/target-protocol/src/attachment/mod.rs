//! All target connections of one source.

mod concurrent_ddl;
mod connections;
mod consecutive_ddl;
mod ddl;
mod ddl_pool;
mod fence_self_test;
pub(crate) mod index_build;
mod load_records;
mod placement;
mod previous_owner;
mod takeover;
mod tasks;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use dm_binlog::BinlogPosition;
use parking_lot::Mutex;
use tokio::{sync::mpsc::UnboundedSender, task::JoinSet, time::timeout};

use self::placement::{forced_lane, has_room_for_chunk, place_batch};
use crate::{
    batch::Batch,
    error::TargetError,
    executed::ExecutedSet,
    lane::QueuedBatch,
    resume::{AddedTables, CheckpointUpdate, ResumeState, StartPoint, TargetStats},
    round_trip::RoundTripTime,
    shared::{Shared, State},
    spec::TargetSpec,
    times::ExecutionTimes,
    txn::TxnId,
};

/// All target connections of one source. They are opened together, and an error on one closes them all.
///
/// Methods may be called concurrently, but `submit`, `execute_ddl`, `begin` and `finish_load` must be called
/// in source order by a single caller.
pub struct Attachment {
    shared: Arc<Shared>,
    lanes: Mutex<Option<Vec<UnboundedSender<QueuedBatch>>>>,
    tasks: tokio::sync::Mutex<JoinSet<()>>,
}

impl fmt::Debug for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attachment")
            .field("source_id", &self.shared.spec.source_id)
            .field("epoch", &self.shared.spec.epoch)
            .field("attempt", &self.shared.attempt)
            .finish_non_exhaustive()
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.shared.fail(TargetError::Closed);
    }
}

impl Attachment {
    /// Takes over the target (steps 0 to 4 of the protocol) and returns the stored progress. If the target
    /// has a higher epoch or belongs to another cluster, nothing is written and no connection is killed.
    pub async fn take_over(spec: TargetSpec) -> Result<(Self, ResumeState), TargetError> {
        let (shared, lanes, resume) = Box::pin(takeover::take_over(spec)).await?;
        Ok((Self::start_tasks(shared, lanes), resume))
    }

    /// Queues a batch on a lane, behind the batches that it conflicts with. Waits while too many bytes are in
    /// flight.
    ///
    /// `Ok` does not mean that the batch is committed. The error of a batch is returned by a later call.
    pub async fn submit(&self, mut batch: Batch) -> Result<(), TargetError> {
        let shared = &self.shared;
        let _order = shared.order.lock().await;
        if !shared.spec.breaks_done_order() {
            self.record_postponed_ddl().await?;
        }

        let weight = batch.weight().min(shared.queue_bytes).max(1);
        let permits = u32::try_from(weight).unwrap_or(u32::MAX);
        let permit = match Arc::clone(&shared.queue).try_acquire_many_owned(permits) {
            Ok(permit) => permit,
            Err(_) => tokio::select! {
                biased;
                () = shared.dead.cancelled() => return Err(shared.failure_reason()),
                permit = Arc::clone(&shared.queue).acquire_many_owned(permits) => {
                    permit.map_err(|_| shared.failure_reason())?
                }
            },
        };
        shared.check_alive()?;

        // There is no await below, so a batch is queued completely or not at all.
        let mut state = shared.state();
        check_accepts_writes(&state)?;
        if batch.tables.iter().any(|t| state.ddl_tables.contains(t)) && !shared.spec.breaks_ddl_order() {
            return Err(TargetError::Misuse {
                message: "rows of a table were submitted while its DDL was running".to_owned(),
            });
        }
        let has_whole_transactions = batch.part.is_none() && batch.chunk.is_none();
        if !has_whole_transactions && !batch.txns.is_empty() {
            return Err(TargetError::Misuse {
                message: "a batch with a transaction part or a load chunk must not list transactions"
                    .to_owned(),
            });
        }

        let number = state.tracker.push(batch.txns.clone(), Some(permit))?;
        // The final batch of a split transaction must follow its parts on their lane, even if it is empty.
        if batch.has_no_statements() && forced_lane(&state, &batch).is_none() {
            // The batch writes nothing, so nothing can be lost. After a crash it is read and filtered again.
            let count = state.tracker.ack(number)?;
            state.stats.transactions += count;
            return Ok(());
        }

        shared.read_ahead.add_batch(number, batch.rows, std::mem::take(&mut batch.reads));
        let (lane, work) = place_batch(&mut state, &shared.spec, batch, number);
        let in_flight = state.in_flight + 1;
        shared.set_in_flight(&mut state, in_flight);

        let lanes = self.lanes.lock();
        // Sending under the state lock keeps each lane's queue in source order.
        let lane_queue = lanes.as_ref().and_then(|queues| queues.get(lane as usize));
        let is_queued = lane_queue.is_some_and(|queue| queue.send(work).is_ok());
        if is_queued { Ok(()) } else { Err(shared.failure_reason()) }
    }

    /// Returns the `tokens` that a batch in flight also holds, from which the caller computes
    /// [`Batch::independent_statements`]. Returns `None` if batches may not overlap.
    pub fn tokens_in_flight(&self, tokens: impl Iterator<Item = u64>) -> Option<Vec<u64>> {
        if !self.shared.allows_overlap() {
            return None;
        }
        let state = self.shared.state();
        Some(tokens.filter(|token| state.detector.holds_token(*token)).collect())
    }

    /// Waits until fewer batches are in flight than there are lanes, or the attachment has failed. A batch
    /// that is closed earlier would stay small and only wait behind others.
    pub async fn wait_for_idle_lane(&self) {
        self.wait_for_in_flight_below(u64::from(self.shared.spec.lanes)).await;
    }

    /// Waits until fewer than `batches` are in flight, or the attachment has failed. The parts of a
    /// transaction commit in order, so queueing many of them only costs memory.
    pub async fn wait_for_in_flight_below(&self, batches: u64) {
        let mut in_flight = self.shared.in_flight.subscribe();
        tokio::select! {
            biased;
            () = self.shared.dead.cancelled() => {}
            // The sender lives as long as the attachment, so this wait cannot fail.
            _ = in_flight.wait_for(|n| *n < batches) => {}
        }
    }

    /// Waits until `chunk` may submit another batch, or the attachment has failed. All batches of a chunk use
    /// one lane, so more of them would take queue space from the chunks of other lanes.
    pub async fn wait_for_chunk_capacity(&self, chunk: u64) {
        let mut in_flight = self.shared.in_flight.subscribe();
        while !has_room_for_chunk(&self.shared.state(), chunk) {
            // The sender lives as long as the attachment, so `changed` cannot fail.
            if self.shared.dead.run_until_cancelled(in_flight.changed()).await.is_none() {
                return;
            }
        }
    }

    /// Keeps a prepared XA transaction, which begins at `start` in the binlog, out of the executed set while
    /// later transactions are added. The batch of its commit or rollback fills this hole. Must be called in
    /// source order.
    pub fn mark_hole(&self, txn: &TxnId, start: &BinlogPosition) -> Result<(), TargetError> {
        self.shared.check_alive()?;
        self.shared.state().tracker.mark_hole(txn, start)
    }

    /// Advances the resume position of a position-based stream to `position`, where no transaction ends.
    /// Everything before it must have been submitted. Returns false and does nothing while a batch is in
    /// flight.
    pub fn advance_position(&self, position: &BinlogPosition) -> bool {
        self.shared.state().tracker.advance_position(position)
    }

    /// Waits until every batch is acknowledged and no concurrent DDL is running.
    pub async fn drain(&self) -> Result<(), TargetError> {
        self.shared.drained().await?;

        let mut state = self.shared.state();
        if state.in_flight == 0 {
            // An interrupted chunk would keep later chunks from using its lane, so all open chunks are forgotten.
            state.open_chunks.clear();
        }
        Ok(())
    }

    /// Returns whether a batch with this many row changes should have [`Batch::reads`].
    pub fn wants_reads(&self, rows: u64) -> bool {
        self.shared.read_ahead.wants_reads(rows)
    }

    /// Returns the number of row changes whose pages can be read ahead into the target's buffer pool, or `None` if no
    /// pages are read ahead.
    pub fn max_read_ahead_rows(&self) -> Option<u64> {
        self.shared.read_ahead.max_batch_rows()
    }

    /// Returns the names of the target's databases.
    pub async fn databases(&self) -> Result<Vec<String>, TargetError> {
        let sql = "SELECT schema_name FROM information_schema.schemata";
        self.shared
            .with_ddl_link(async |shared, link| link.rows(sql, shared.spec.limits.statement).await)
            .await
    }

    /// Drains all batches, then adds `txn` to the executed set without running it, because the operator skips
    /// it. Some of its statements may already have run or been attempted.
    pub async fn skip(&self, txn: &TxnId) -> Result<(), TargetError> {
        let _order = self.shared.order.lock().await;
        check_accepts_writes(&self.shared.state())?;
        self.shared.drained().await?;
        if self.shared.state().tracker.acked().contains(txn) {
            return Err(TargetError::Misuse { message: format!("transaction {txn} is already applied") });
        }

        self.shared.with_control_lane(async |shared, control| shared.record_skipped(control, txn).await).await
    }

    /// Returns the transactions of the batch or concurrent DDL that the target rejected, at least one of
    /// which cannot be applied. The list is empty if the attachment failed for another reason.
    pub fn rejected_transactions(&self) -> Vec<TxnId> {
        self.shared.state().rejected_transactions.clone()
    }

    /// Returns the [`Batch::described_rows`] of the batches that the target rejected.
    pub fn rejected_rows(&self) -> Vec<(u64, Vec<u8>)> {
        self.shared.state().rejected_rows.clone()
    }

    /// Returns the round-trip time to the target, as measured during the takeover.
    pub fn round_trip_time(&self) -> RoundTripTime {
        self.shared.round_trip_time
    }

    /// Returns how many row changes the target has been measured to apply in a request of acceptable duration.
    pub fn rows_per_request(&self) -> u64 {
        self.shared.throughput.rows_per_request()
    }

    /// Starts a new generation of the main stream, and returns its number, which position-based transaction
    /// ids must carry.
    ///
    /// One transaction on the control lane stores `start` as the checkpoint, clears the progress of all lanes
    /// and deletes all DDL records, including an unfinished one.
    pub async fn begin(&self, start: StartPoint) -> Result<u64, TargetError> {
        self.start(start, false).await
    }

    /// Starts a new generation whose executed set identifies the applied transactions in another mode. The
    /// table definitions are kept. The caller must then close this attachment and take over again.
    pub async fn replace_executed(
        &self,
        executed: &ExecutedSet,
        fingerprint: &str,
    ) -> Result<(), TargetError> {
        let _order = self.shared.order.lock().await;
        check_accepts_writes(&self.shared.state())?;
        self.shared.drained().await?;
        self.shared
            .with_control_lane(async |shared, control| {
                shared.replace_executed(control, executed, fingerprint).await
            })
            .await
    }

    /// Atomically marks the load as finished and starts the main stream at `start`. Fails unless every chunk
    /// is recorded as done. Returns the new generation.
    ///
    /// The caller must then close this attachment and take over with [`crate::MAIN_STREAM`].
    pub async fn finish_load(&self, start: StartPoint) -> Result<u64, TargetError> {
        self.start(start, true).await
    }

    /// Adds tables to the main stream before it resumes. Its executed set is unchanged.
    pub async fn add_tables(&self, added: AddedTables) -> Result<(), TargetError> {
        self.shared
            .with_control_lane(async |shared, control| shared.add_tables_to_main_stream(control, added).await)
            .await
    }

    /// Stores the rules by which the target's tables differ from the source's, in the caller's format. From then on,
    /// the meta rows have format 4.
    pub async fn store_transform(&self, rules: &[u8]) -> Result<(), TargetError> {
        self.shared
            .with_control_lane(async |shared, control| shared.write_transform(control, rules).await)
            .await
    }

    /// Marks the load of a running main stream as finished. Fails unless every chunk is recorded as done.
    pub async fn finish_online_load(&self) -> Result<(), TargetError> {
        self.shared.with_control_lane(async |shared, control| shared.end_online_load(control).await).await
    }

    /// Drains all batches and starts a new generation of the main stream. With `finish`, it also finishes the
    /// load.
    async fn start(&self, start: StartPoint, finish: bool) -> Result<u64, TargetError> {
        let _order = self.shared.order.lock().await;
        // An unfinished DDL does not block a restart, which deletes its record.
        if finish {
            check_accepts_writes(&self.shared.state())?;
        } else {
            check_load_not_finished(&self.shared.state())?;
        }

        self.shared.drained().await?;
        self.shared
            .with_control_lane(async |shared, control| shared.start_main_stream(control, start, finish).await)
            .await
    }

    /// Stores the executed set together with `update`. Meant to be called every second; sends nothing if
    /// nothing has changed. During a load or before [`Self::begin`], it stores nothing and discards `update`.
    pub async fn checkpoint(&self, update: CheckpointUpdate) -> Result<(), TargetError> {
        self.shared.checkpoint(update).await
    }

    /// Returns all acknowledged transactions, including those that follow a pending transaction. After a
    /// drain, a lost source connection can resume from this set.
    pub fn executed(&self) -> ExecutedSet {
        self.shared.state().tracker.acked().clone()
    }

    /// Returns the transactions before the oldest unacknowledged batch.
    pub fn low_watermark(&self) -> ExecutedSet {
        self.shared.state().tracker.low().clone()
    }

    /// Returns the generation of the main stream, or 0 before its first start.
    pub fn generation(&self) -> u64 {
        self.shared.state().generation
    }

    /// Returns the size limit for a stored text after quoting: the smaller of `max_allowed_packet` and the
    /// target's row size limit.
    pub fn max_packet(&self) -> usize {
        self.shared.max_packet.min(self.shared.spec.profile.max_row.unwrap_or(usize::MAX))
    }

    /// Returns a snapshot of the attachment's counters.
    pub fn stats(&self) -> TargetStats {
        let state = self.shared.state();
        let ddl = u64::from(*self.shared.ddl_open.borrow());
        TargetStats { in_flight: state.in_flight + ddl, ..state.stats.clone() }
    }

    /// Returns the execution times that were recorded since the last call.
    pub fn take_times(&self) -> ExecutionTimes {
        std::mem::take(&mut self.shared.state().times)
    }

    /// Returns a flag that becomes true after a graceful close: every request got a response, so none can
    /// still reach the target.
    pub fn closed_gracefully(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.shared.closed_gracefully)
    }

    /// Returns the error that failed the attachment, if any.
    pub fn failure(&self) -> Option<TargetError> {
        self.shared.failure()
    }

    /// Waits until the attachment fails or is closed, and returns the reason.
    pub async fn failed(&self) -> TargetError {
        self.shared.dead.cancelled().await;
        self.shared.failure_reason()
    }

    /// Drains all batches, writes a final checkpoint and closes every connection, which releases the locks.
    /// The connections are closed even after an error.
    pub async fn close(&self) -> Result<(), TargetError> {
        let time_limit = self.shared.spec.limits.close;
        let timed_out = |what: &str| TargetError::Timeout { what: what.to_owned(), after: time_limit };

        let ending = async {
            let _order = self.shared.order.lock().await;
            self.shared.drained().await?;
            if !self.shared.state().load_finished {
                self.shared.checkpoint(CheckpointUpdate::default()).await?;
            }
            Ok(())
        };
        let outcome = match timeout(time_limit, ending).await {
            Ok(outcome) => outcome,
            Err(_) => Err(timed_out("waiting for pending writes before closing the target connections")),
        };

        // Without senders, the lanes exit and close their connections gracefully.
        self.lanes.lock().take();
        self.shared.fail(outcome.clone().err().unwrap_or(TargetError::Closed));
        let mut tasks = self.tasks.lock().await;
        let joined = timeout(time_limit, async { while tasks.join_next().await.is_some() {} }).await;
        if joined.is_err() {
            tasks.shutdown().await;
        }

        // The lock order is the DDL connection, then the control lane.
        let mut ddl = self.shared.ddl.lock().await;
        let mut control = self.shared.control.lock().await;
        // The request of a cancelled operation may still be executed, so a busy connection rules out a graceful close.
        let is_busy = ddl.busy || control.busy || self.shared.state().index_builds > 0;
        self.shared.closed_gracefully.store(outcome.is_ok() && !is_busy, Ordering::Release);

        ddl.link.disconnect().await;
        control.link.disconnect().await;
        outcome
    }
}

/// Fails if an unfinished DDL is unresolved or this attachment has finished its load.
fn check_accepts_writes(state: &State) -> Result<(), TargetError> {
    if state.has_unfinished_ddl {
        let message = "a DDL statement with an unknown outcome must be resolved first".to_owned();
        return Err(TargetError::Misuse { message });
    }
    check_load_not_finished(state)
}

fn check_load_not_finished(state: &State) -> Result<(), TargetError> {
    if state.load_finished {
        let message = "the load has finished; take over with the main stream".to_owned();
        return Err(TargetError::Misuse { message });
    }
    Ok(())
}
