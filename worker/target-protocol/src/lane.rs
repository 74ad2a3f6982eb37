//! One lane: a connection, a lane row and a queue of batches.

use std::{collections::BTreeSet, sync::Arc};

use dm_dial::error_number::{ER_DUP_ENTRY, GUARD_FAILED};
use dm_failpoints::{Failpoint, hold};
use dm_proto::error::with_task;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    batch::Batch,
    conflict_detector::BatchRef,
    error::{Recovery, TargetError},
    lane_progress::LaneProgress,
    link::{Link, StatementResult},
    literal::text_literal,
    meta_rows::origins_marker_sql,
    request::{MissedStatement, Request, Swap, lost_commits_guard, owned_lane_condition},
    resume::CheckpointUpdate,
    shared::Shared,
    witness::LaneSeqs,
};

/// The number of tables whose missed rows are counted separately.
const MAX_MISSED_TABLES: usize = 20;

/// A batch in a lane's queue. The queue can be unbounded, because each batch holds permits of the byte limit.
#[derive(Debug)]
pub(crate) struct QueuedBatch {
    pub(crate) number: u64,
    pub(crate) batch: Batch,
    /// The batches on other lanes that must commit first.
    pub(crate) waits: Vec<BatchRef>,
    pub(crate) bytes: usize,
    /// Set for a part whose mark belongs in the row of another lane. That lane is idle until the part has committed.
    pub(crate) mark_lane: Option<u32>,
}

/// A connection that writes batches serially, fenced by its own lane row.
pub(crate) struct Lane {
    pub(crate) index: u32,
    pub(crate) link: Link,
    /// The last known `seq` of the lane row.
    pub(crate) seq: u64,
    /// The commits that the target had when this lane last committed.
    pub(crate) checked: LaneSeqs,
    /// The session's `sql_log_bin`.
    pub(crate) writes_binlog: bool,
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
                () = tokio::time::sleep(shared.spec.limits.ping) => self.ping(&shared).await,
            };
            if let Err(error) = outcome {
                shared.fail(error);
                break;
            }
        }
        self.link.close().await;
    }

    /// Keeps the idle connection open. The first lane also checks that the target still has all commits, because an idle
    /// task would otherwise report `synced` for a restored target.
    async fn ping(&mut self, shared: &Shared) -> Result<(), TargetError> {
        let time_limit = shared.spec.limits.statement;
        let guard = if self.index == 0 {
            lost_commits_guard(&shared.spec, &shared.names, &shared.spec.witness.seqs(), &LaneSeqs::new())
        } else {
            None
        };
        let Some(guard) = guard else { return self.link.ping(time_limit).await };

        self.link.tolerates_errors = true;
        let outcome = self.link.rows::<u8>(&guard, time_limit).await;
        self.link.tolerates_errors = false;
        match outcome {
            Err(TargetError::Sql { code: GUARD_FAILED, .. }) => {
                Err(TargetError::Refused1242 { connection: self.link.role })
            }
            // A restore drops the table for a moment, so other server errors are ignored here. If the error persists,
            // the next request reports it.
            Ok(_) | Err(TargetError::Sql { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Sets `sql_log_bin` for a batch. A transaction cannot change it, so it needs a request of its own.
    async fn select_binlog(&mut self, shared: &Shared, batch: &Batch) -> Result<(), TargetError> {
        let is_logged = batch.chunk.is_none() || !shared.state().skips_binlog_of_chunks;
        if self.writes_binlog != is_logged {
            let sql = format!("SET sql_log_bin = {}", u8::from(is_logged));
            self.link.execute(sql.as_bytes(), shared.spec.limits.statement).await?;
            self.writes_binlog = is_logged;
        }
        Ok(())
    }

    /// Waits for the batch's dependencies, then commits its rows and their progress record in one fenced
    /// transaction.
    async fn apply(&mut self, shared: &Shared, mut work: QueuedBatch) -> Result<(), TargetError> {
        self.select_binlog(shared, &work.batch).await?;
        if work.batch.independent_statements.is_none() {
            self.wait_for_dependencies(shared, &work, std::future::pending::<()>()).await?;
        }

        let (low, done) = self.progress_after(shared, &work).await?;
        let done_text = done.text();
        // The known commits are read after `low`, so that they include every commit that `low` builds on.
        let known = shared.spec.witness.seqs();
        let other_lanes = lost_commits_guard(&shared.spec, &shared.names, &known, &self.checked);
        let mut swap = Swap {
            other_lanes: other_lanes.as_deref(),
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

        hold(Failpoint::BeforeSend);
        if work.batch.part.is_some() {
            hold(Failpoint::BeforePart);
        }
        if work.batch.chunk.is_some() {
            hold(Failpoint::BeforeChunk);
        }

        let started = tokio::time::Instant::now();
        let (request, results) = match self.commit(shared, &mut work, swap).await {
            Ok(committed) => committed,
            Err(error) => {
                if error.is_statement_error() {
                    let part = work.batch.part.iter().map(|p| &p.txn);
                    shared.state().rejected_transactions =
                        work.batch.txns.iter().chain(part).cloned().collect();
                    shared.state().rejected_rows.append(&mut work.batch.described_rows);
                }
                return Err(error.with_batch_context(&work.batch));
            }
        };

        shared.state().times.add_rows(started.elapsed());
        record_times(shared, &work.batch, &request, &results);
        hold(Failpoint::AfterSend);
        if work.batch.part.is_some() {
            hold(Failpoint::AfterPart);
        }
        if work.batch.chunk.is_some() {
            hold(Failpoint::AfterChunk);
        }

        self.seq += 1;
        shared.spec.witness.record(shared.spec.stream, swap.lane, self.seq);
        self.checked = known;
        self.checked.insert((shared.spec.stream, swap.lane), self.seq);

        let (missed, warnings) = request.count_misses_and_warnings(&results);
        if missed > 0 {
            self.report_misses(shared, &work.batch, request.missed_statements(&results), missed);
        }
        let warnings = warnings.saturating_sub(work.batch.harmless_warnings);
        self.acknowledge(shared, work, done, missed, warnings)
    }

    /// Commits a batch in the fastest way that succeeds. Returns the request that has committed, and its results.
    async fn commit(
        &mut self,
        shared: &Shared,
        work: &mut QueuedBatch,
        swap: Swap<'_>,
    ) -> Result<(Request, Vec<StatementResult>), TargetError> {
        let request = begin_request(shared, &work.batch, swap);
        let early_results = self.start_early(shared, work, &request).await?;
        let mut request = finish_request(shared, request, work);

        if let Some(mut results) = early_results
            && let Some(halves) = request.halves()
            && let Some(more) = self.try_send(shared, &request, halves.dependent).await?
        {
            results.extend(more);
            request.check_complete(&results)?;

            return Ok((request, results));
        }

        // The caller has a slower form of the batch, so the connection must survive a rejection.
        if work.batch.fallback.is_some() {
            self.link.tolerates_errors = true;
            let outcome = shared.send(&mut self.link, &request).await;
            self.link.tolerates_errors = false;
            match outcome {
                Err(error) if may_need_fallback(&error) => {
                    tracing::info!(source = %shared.spec.source_id, %error, "repeating a batch with a statement for each row");
                    work.batch.use_fallback();
                    request = finish_request(shared, begin_request(shared, &work.batch, swap), work);
                }
                outcome => return Ok((request, outcome?)),
            }
        }

        let results = shared.send(&mut self.link, &request).await?;
        Ok((request, results))
    }

    /// Counts the missed rows by table, calls the observers of their statements, and logs their tables and keys.
    fn report_misses(
        &self,
        shared: &Shared,
        batch: &Batch,
        statements: Vec<MissedStatement<'_>>,
        missed: u64,
    ) {
        let mut tables = BTreeSet::new();
        let mut keys = Vec::new();
        let mut is_risk = false;
        for MissedStatement { index, sql, table, rows } in statements {
            if let Some(observer) = batch.miss_observer(index) {
                is_risk = true;
                if let Some(row_keys) = observer.observe(sql) {
                    keys.push(format!("{rows} of the rows of {table} with {row_keys}"));
                }
            }

            let counts = &mut shared.state().stats.rows_missed_by_table;
            if counts.len() < MAX_MISSED_TABLES || counts.contains_key(&table) {
                *counts.entry(table.clone()).or_default() += rows;
            }
            tables.insert(table);
        }

        let keys = if keys.is_empty() { None } else { Some(keys.join("; ")) };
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
        work: &QueuedBatch,
    ) -> Result<(String, LaneProgress), TargetError> {
        let batch = &work.batch;
        // With a `mark_lane`, the part's mark is written to the row of that lane instead of this one.
        let own_part = if work.mark_lane.is_none() { &batch.part } else { &None };
        loop {
            {
                let state = shared.state();
                let mut done = state.lane_done.get(self.index as usize).cloned().ok_or_else(|| {
                    TargetError::Misuse { message: format!("lane {} does not exist", self.index) }
                })?;

                // Only transactions that an acknowledged checkpoint covers may be dropped.
                done.set.prune(&state.checkpointed);
                // A checkpoint could not shorten a text that has only this batch's transactions, so the size limit
                // does not apply to such a text.
                let has_only_this_batch = done.set.is_empty();
                for txn in &batch.txns {
                    done.set.insert(txn)?;
                }

                done.part = match (own_part, done.part.take()) {
                    (Some(part), _) => Some(part.clone()),
                    // A mark stays until its transaction is complete.
                    (None, Some(old))
                        if !batch.txns.contains(&old.txn) && !state.tracker.acked().contains(&old.txn) =>
                    {
                        Some(old)
                    }
                    (None, _) => None,
                };

                if has_only_this_batch || done.text().len() <= shared.spec.limits.done_bytes {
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
        shared.read_ahead.remove_batch(work.number);

        let mut state = shared.state();
        let transactions = state.tracker.ack(work.number)?;
        let batch_ref = BatchRef { lane: self.index, number: work.number };
        state.detector.release(batch_ref, &work.batch.tokens, &work.batch.tables, work.bytes);
        if let Some(slot) = state.lane_done.get_mut(self.index as usize) {
            *slot = done;
        }
        if let Some(lane) = work.mark_lane {
            state.lane_done[lane as usize].part.clone_from(&work.batch.part);
        }

        state.stats.requests += 1;
        state.stats.transactions += transactions;
        state.stats.rows += work.batch.rows;
        if work.batch.chunk.is_some() {
            state.stats.loaded_rows += work.batch.rows;
            state.chunk_batches.entry(self.index).and_modify(|batches| *batches -= 1);
        }
        state.stats.rows_missed += missed;
        state.stats.warnings += warnings;

        let remaining = state.in_flight.saturating_sub(1);
        shared.set_in_flight(&mut state, remaining);
        drop(state);

        if warnings > 0 {
            // The warnings are only logged: they concern columns that are identical on source and target, and strict
            // mode would have rejected a truncated value.
            tracing::warn!(source = %shared.spec.source_id, lane = self.index, warnings, "the target warned about row changes");
        }
        if let Some(acked) = shared.lane_acked.get(self.index as usize) {
            acked.send_replace(work.number + 1);
        }
        Ok(())
    }
}

/// Builds a request up to the batch's last row statement.
fn begin_request(shared: &Shared, batch: &Batch, swap: Swap<'_>) -> Request {
    let mut request = Request::begin_divisible(&shared.spec, &shared.names, swap);
    if let Some(marker) = origins_marker_sql(&shared.spec, &shared.names, swap.lane, swap.seq, &batch.origins)
    {
        request.record(&marker);
    }
    request.add_batch(batch, &shared.spec);
    request
}

/// Adds the progress records and COMMIT. The batch's dependencies must have committed.
fn finish_request(shared: &Shared, mut request: Request, work: &QueuedBatch) -> Request {
    shared.record_chunks(&mut request, &work.batch);
    if let Some(lane) = work.mark_lane {
        let done =
            LaneProgress { part: work.batch.part.clone(), ..shared.state().lane_done[lane as usize].clone() };
        let row = owned_lane_condition(&shared.spec, lane.cast_signed(), shared.attempt);
        request.add_fence(
            &format!("UPDATE {} SET `done` = {} WHERE {row}", shared.names.lane, text_literal(&done.text())),
            1,
        );
    }
    request.commit()
}

/// Returns whether the form of a batch's statements may have caused an error.
fn may_need_fallback(error: &TargetError) -> bool {
    match error {
        TargetError::RowsMissed { .. } | TargetError::Warned { .. } => true,
        TargetError::Sql { code, .. } => {
            *code != ER_DUP_ENTRY && error.recovery() == Recovery::Manual && !error.is_unclassified()
        }
        _ => false,
    }
}

/// Records the time that the target has spent on a batch, and on each of its tables.
fn record_times(shared: &Shared, batch: &Batch, request: &Request, results: &[StatementResult]) {
    let elapsed = results.iter().map(|result| result.elapsed).sum();
    shared.throughput.record(batch.rows, elapsed);

    let mut statements = request.statement_times(results);
    let times = &mut shared.state().times;
    for (first, cost) in batch.costs.iter().rev() {
        times.add_statement(cost, statements.drain(first..).sum());
    }
}
