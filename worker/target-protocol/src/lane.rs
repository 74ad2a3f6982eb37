//! One lane: a connection, a lane row and a queue of batches.

use std::collections::BTreeSet;
use std::sync::Arc;

use dm_failpoints::{Failpoint, hold};
use dm_proto::error::with_task;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

use crate::{
    batch::Batch,
    error::TargetError,
    lane_progress::LaneProgress,
    link::Link,
    meta_rows::origins_marker_sql,
    request::{MissedStatement, Request, Swap},
    resume::CheckpointUpdate,
    shared::Shared,
};

/// The number of tables whose missed rows are counted separately.
const MAX_MISSED_TABLES: usize = 20;

/// A batch in a lane's queue. The queue can be unbounded, because each batch holds permits of the byte limit.
#[derive(Debug)]
pub(crate) struct QueuedBatch {
    pub(crate) number: u64,
    pub(crate) batch: Batch,
    pub(crate) waits: Vec<(u32, u64)>,
    pub(crate) bytes: usize,
}

/// A connection that writes batches serially, fenced by its own lane row.
pub(crate) struct Lane {
    pub(crate) index: u32,
    pub(crate) link: Link,
    /// The last known `seq` of the lane row.
    pub(crate) seq: u64,
}

impl Lane {
    /// Applies queued batches in order until the queue is closed or the attachment fails.
    pub(crate) async fn run(mut self, shared: Arc<Shared>, mut queue: UnboundedReceiver<QueuedBatch>) {
        loop {
            let outcome = tokio::select! {
                biased;
                () = shared.dead.cancelled() => break,
                work = queue.recv() => match work {
                    None => break,
                    // Cancelling `apply` closes the connection, together with all others.
                    Some(work) => tokio::select! {
                        biased;
                        () = shared.dead.cancelled() => break,
                        outcome = self.apply(&shared, work) => outcome,
                    },
                },
                () = tokio::time::sleep(shared.spec.limits.ping) => self.link.ping(shared.spec.limits.statement).await,
            };
            if let Err(error) = outcome {
                shared.fail(error);
                break;
            }
        }
        self.link.close().await;
    }

    /// Waits for the batch's dependencies, then commits its rows and their progress record in one fenced
    /// transaction.
    async fn apply(&mut self, shared: &Shared, work: QueuedBatch) -> Result<(), TargetError> {
        for &(lane, number) in &work.waits {
            let Some(acked) = shared.lane_acked.get(lane as usize) else { continue };
            let mut acked = acked.subscribe();
            // The other lane's timeouts bound this wait. It can exceed this connection's `wait_timeout`,
            // hence the pings.
            loop {
                let reached = tokio::select! {
                    biased;
                    reached = acked.wait_for(|n| *n > number) => Some(reached.map(drop)),
                    () = tokio::time::sleep(shared.spec.limits.ping) => None,
                };
                match reached {
                    Some(reached) => break reached.map_err(|_| TargetError::Closed)?,
                    None => self.link.ping(shared.spec.limits.statement).await?,
                }
            }
        }
        let (low, done) = self.progress_after(shared, &work.batch).await?;
        let done_text = done.text();
        let mut swap = Swap {
            lane: i32::try_from(self.index).unwrap_or(i32::MAX),
            attempt: shared.attempt,
            seq: self.seq,
            low: if shared.spec.breaks_done() { "" } else { &low },
            done: if shared.spec.breaks_done() { "" } else { &done_text },
        };
        if shared.spec.breaks_position() {
            shared.send(&mut self.link, &Request::begin(&shared.spec, &shared.names, swap).commit()).await?;
            self.seq += 1;
            swap.seq = self.seq;
        }
        let mut request = Request::begin(&shared.spec, &shared.names, swap);
        if let Some(marker) =
            origins_marker_sql(&shared.spec, &shared.names, (swap.lane, swap.seq), &work.batch.origins)
        {
            request.record(&marker);
        }
        request.add_batch(&work.batch, &shared.spec);
        shared.record_chunks(&mut request, &work.batch);
        let request = request.commit();
        hold(Failpoint::BeforeSend);
        if work.batch.part.is_some() {
            hold(Failpoint::BeforePart);
        }
        if work.batch.chunk.is_some() {
            hold(Failpoint::BeforeChunk);
        }
        let started = Instant::now();
        let results = match shared.send(&mut self.link, &request).await {
            Ok(results) => results,
            Err(error) => {
                if error.is_statement_error() {
                    let part = work.batch.part.iter().map(|p| &p.txn);
                    shared.state().rejected_transactions =
                        work.batch.txns.iter().chain(part).cloned().collect();
                }
                return Err(error.with_batch_context(&work.batch));
            }
        };
        let elapsed = started.elapsed();
        shared.state().times.add_rows(elapsed);
        shared.throughput.record(work.batch.rows, elapsed);
        hold(Failpoint::AfterSend);
        if work.batch.part.is_some() {
            hold(Failpoint::AfterPart);
        }
        if work.batch.chunk.is_some() {
            hold(Failpoint::AfterChunk);
        }
        self.seq += 1;
        let (missed, warnings) = request.count_misses_and_warnings(&results);
        if missed > 0 {
            self.report_misses(shared, &work.batch, request.missed_statements(&results), missed);
        }
        self.acknowledge(shared, work, done, missed, warnings)
    }

    /// Counts the missed rows by table, calls the observers of their statements, and logs their tables and keys.
    fn report_misses(
        &self,
        shared: &Shared,
        batch: &Batch,
        statements: Vec<MissedStatement<'_>>,
        missed: u64,
    ) {
        let (mut tables, mut keys, mut is_risk) = (BTreeSet::new(), Vec::new(), false);
        for MissedStatement { index, sql, table, rows } in statements {
            if let Some(observer) = batch.miss_observer(index) {
                is_risk = true;
                keys.extend(
                    observer.observe(sql).map(|keys| format!("{rows} of the rows of {table} with {keys}")),
                );
            }
            let counts = &mut shared.state().stats.rows_missed_by_table;
            if counts.len() < MAX_MISSED_TABLES || counts.contains_key(&table) {
                *counts.entry(table.clone()).or_default() += rows;
            }
            tables.insert(table);
        }
        let keys = (!keys.is_empty()).then(|| keys.join("; "));
        let tables = Vec::from_iter(tables).join(", ");
        let advice =
            is_risk.then(|| with_task("run `dmctl diff --repair` to make the rows equal", &shared.spec.task));
        tracing::warn!(source = %shared.spec.source_id, lane = self.index, missed, tables, keys, advice, "some row changes did not match the expected rows on the target");
    }

    /// Returns the lane row's values to commit with `batch`: the low watermark (`low`) and the lane's
    /// transactions since the checkpoint (`done`). Writes a checkpoint first if `done` would exceed its size
    /// limit.
    async fn progress_after(
        &self,
        shared: &Shared,
        batch: &Batch,
    ) -> Result<(String, LaneProgress), TargetError> {
        loop {
            {
                let state = shared.state();
                let mut done = state.lane_done.get(self.index as usize).cloned().ok_or_else(|| {
                    TargetError::Misuse { message: format!("lane {} does not exist", self.index) }
                })?;
                // Only transactions that an acknowledged checkpoint covers may be dropped.
                done.set.prune(&state.checkpointed);
                let alone = done.set.is_empty();
                for txn in &batch.txns {
                    done.set.insert(txn)?;
                }
                done.part = match (&batch.part, done.part.take()) {
                    (Some(part), _) => Some(part.clone()),
                    // A mark stays until its transaction is complete.
                    (None, Some(old))
                        if !batch.txns.contains(&old.txn) && !state.tracker.acked().contains(&old.txn) =>
                    {
                        Some(old)
                    }
                    (None, _) => None,
                };
                if alone || done.text().len() <= shared.spec.limits.done_bytes {
                    return Ok((state.tracker.low().to_string(), done));
                }
            }
            shared.checkpoint(CheckpointUpdate::default()).await?;
        }
    }

    /// Records a committed batch, updates the counters and wakes the batches that depend on it.
    fn acknowledge(
        &self,
        shared: &Shared,
        work: QueuedBatch,
        done: LaneProgress,
        missed: u64,
        warnings: u64,
    ) -> Result<(), TargetError> {
        let mut state = shared.state();
        let transactions = state.tracker.ack(work.number)?;
        let held = (work.batch.tokens.as_slice(), work.batch.tables.as_slice());
        state.detector.release(work.number, self.index, held, work.bytes);
        if let Some(slot) = state.lane_done.get_mut(self.index as usize) {
            *slot = done;
        }
        state.stats.requests += 1;
        state.stats.transactions += transactions;
        state.stats.rows += work.batch.rows;
        if work.batch.chunk.is_some() {
            state.stats.loaded_rows += work.batch.rows;
        }
        state.stats.rows_missed += missed;
        state.stats.warnings += warnings;
        let remaining = state.in_flight.saturating_sub(1);
        shared.set_in_flight(&mut state, remaining);
        drop(state);
        if warnings > 0 {
            // These columns are identical on source and target. Strict mode would have rejected a truncated
            // value.
            tracing::warn!(source = %shared.spec.source_id, lane = self.index, warnings, "the target warned about row changes");
        }
        if let Some(acked) = shared.lane_acked.get(self.index as usize) {
            acked.send_replace(work.number + 1);
        }
        Ok(())
    }
}
