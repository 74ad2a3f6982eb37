//! Runs one attempt of the sync unit: opens the binlog, reports progress, and shuts down.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dm_replication::StartAt;
use dm_target::{Attachment, ExecutedSet, ResumePoint, ResumeState, TargetError, TxnId};
use dm_worker_core::{
    checkpoint::{ResumeLocation, SourceVerification, verify_source_fingerprint},
    context::SubtaskContext,
    metrics::SubtaskSyncMetrics,
    online_load::OnlineLoad,
    status::NeededBinlog,
    stream::{BinlogFeed, BinlogReader},
    target_server::target_failure,
    transaction::RecentTransactions,
    unit::{Unit, UnitEnd},
    verification,
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    source::binlog_failure,
};
use futures::future::BoxFuture;
use tracing::{info, warn};

use super::{
    checkpoint::writer::CheckpointWriter,
    failed_transaction::describe_failed_transaction,
    pipeline::Pipeline,
    rows::batcher::base_row_limit,
    start::{
        StreamStart,
        previous_server::{PreviousServer, PreviousStream},
        resume::prepare_stream_start,
    },
    stop_point::with_stop_point,
    target::{SyncTarget, with_detail},
};
use crate::validate::{SyncOrigin, ValidationTask, queue_validation_start};

/// How long to wait for the attachment to close after an error. The next takeover does not need a clean
/// close.
const CLOSE_AFTER_ERROR_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping unit waits for its submitted batches. Closing the attachment has its own timeout.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The unit that replicates the binlog.
pub struct SyncUnit;

/// The pipeline and its failure. They must outlive [`replicate`], which is cancelled when the attachment fails.
#[derive(Default)]
struct PipelineSlot<'a> {
    pipeline: Option<Box<Pipeline<'a>>>,
    failure: Option<Failure>,
    load: Option<&'a dyn OnlineLoad>,
    /// The events to read in place of the source's.
    previous_server: Option<PreviousStream>,
}

#[tonic::async_trait]
impl Unit for SyncUnit {
    fn name(&self) -> &'static str {
        "Sync"
    }

    async fn run(
        self: Box<Self>,
        context: &SubtaskContext,
        attachment: Attachment,
        resume: ResumeState,
    ) -> Result<UnitEnd, Failure> {
        let opening = Box::pin(PreviousServer::open(context, &resume));
        // A unit that is stopped meanwhile ends at the start of its stream.
        let previous = context.drain.run_until_cancelled(opening).await.transpose()?.flatten();
        let Some(PreviousServer { context, stream, missing_binlog }) = previous else {
            return run_stream(context, &attachment, &resume, None).await;
        };

        match run_pipeline(&context, &attachment, &resume, None, Some(stream)).await? {
            UnitEnd::Finished if attachment.executed() == resume.executed => Err(missing_binlog),
            UnitEnd::Finished => Ok(UnitEnd::Restart),
            end => Ok(end),
        }
    }
}

/// Replicates the binlog, and closes the attachment. With a `load`, it finishes when the load does.
pub fn run_stream<'a>(
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    resume: &'a ResumeState,
    load: Option<&'a dyn OnlineLoad>,
) -> BoxFuture<'a, Result<UnitEnd, Failure>> {
    run_pipeline(context, attachment, resume, load, None)
}

fn run_pipeline<'a>(
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    resume: &'a ResumeState,
    load: Option<&'a dyn OnlineLoad>,
    previous_server: Option<PreviousStream>,
) -> BoxFuture<'a, Result<UnitEnd, Failure>> {
    Box::pin(async move {
        context.status.sync.restart(context.identity.unique_id());

        let metrics = context.process.metrics.sync.for_subtask(&context.task, &context.source_id);
        let to_failure = |e| target_failure(&context.process, &context.task, &context.source_id, &e);
        let checkpoint = CheckpointWriter::new(SyncTarget::new(attachment, context), &context.identity);
        let reported_transactions = AtomicU64::new(0);
        let recent = RecentTransactions::default();

        // The validator would report the rows that are not copied yet, and cannot read a previous server's binlog.
        let validates = load.is_none() && previous_server.is_none();
        let validation = if validates {
            Some(ValidationTask::start(context, Arc::clone(&checkpoint.validation)))
        } else {
            None
        };
        let mut slot = PipelineSlot { load, previous_server, ..PipelineSlot::default() };

        let report = || report_progress(context, attachment, &checkpoint, &metrics, &reported_transactions);
        let report_on_request = async {
            loop {
                context.status.sync.progress_requested().await;
                report();
            }
        };

        let end = tokio::select! {
            biased;
            never = report_on_request => never,
            error = attachment.failed() => Err(to_failure(error)),
            error = checkpoint.run(&metrics.flush_interval, report) => Err(error),
            end = Box::pin(async {
                let end =
                    Box::pin(replicate(context, attachment, resume, &checkpoint, &metrics, &recent, &mut slot)).await;
                slot.failure = end.as_ref().err().cloned();
                drop(checkpoint.pause().await);
                end
            }) => end,
        };

        let switch = slot.pipeline.as_mut().and_then(|pipeline| pipeline.take_position_switch());
        let tables = slot.pipeline.take().map(|pipeline| pipeline.into_tables());

        if let Some(validation) = validation {
            validation.stop().await;
        }

        match end {
            Ok(()) => {
                // The DM-compatible checkpoint can record a clean stop only after everything is applied.
                if let Ok(drained) = tokio::time::timeout(DRAIN_TIMEOUT, attachment.drain()).await {
                    drained.map_err(to_failure)?;
                }
                checkpoint.write().await?;

                if let Some(switch) = &switch {
                    attachment
                        .replace_executed(&switch.executed, &switch.fingerprint)
                        .await
                        .map_err(to_failure)?;
                }

                attachment.close().await.map_err(to_failure)?;
                verification::flush(context).await;
                report();

                Ok(match switch {
                    Some(_) => UnitEnd::Restart,
                    None if context.drain.is_cancelled() => UnitEnd::Drained,
                    None => UnitEnd::Finished,
                })
            }
            Err(failure) => {
                let closed = tokio::time::timeout(CLOSE_AFTER_ERROR_TIMEOUT, attachment.close()).await;
                if let Ok(Err(error)) = closed {
                    warn!(%error, "cannot close the connections to the target gracefully after an error");
                }

                if adapt_next_attempt(context, attachment) {
                    return Err(failure.retry_policy(RetryPolicy::Retry));
                }

                let failure = slot.failure.take().unwrap_or(failure);
                let failure = locate_rejected_transaction(failure, context, attachment, &recent);
                let failure =
                    Box::pin(describe_failed_transaction(context, attachment, tables, failure)).await;
                if failure.retry_policy == RetryPolicy::Manual {
                    context.status.yield_shard_ddl_turn(&failure.error.message);
                }
                Err(failure)
            }
        }
    })
}

/// Records what the next attempt should do differently after the target's error. Returns whether that may avoid the
/// error, so that the task retries whatever the error's own policy is.
fn adapt_next_attempt(context: &SubtaskContext, attachment: &Attachment) -> bool {
    let Some(error) = attachment.failure() else { return false };
    let hints = &context.retry_hints;

    if error.is_ddl_error() && error.is_transient() {
        hints.record_rejected_ddl(context.epoch);
    }
    if error.is_online_log_overflow() && hints.stop_writes_during_ddl() {
        return true;
    }
    error.may_be_too_large() && hints.shrink_batches()
}

/// Returns the failure with the position of the transaction that the target has rejected. If the rejected
/// batch had several transactions, requests a retry with smaller batches to isolate the transaction.
fn locate_rejected_transaction(
    failure: Failure,
    context: &SubtaskContext,
    attachment: &Attachment,
    recent: &RecentTransactions,
) -> Failure {
    // An XA PREPARE shares the batch of its XA COMMIT, and only the commit can be rejected. `recent` has only the
    // commit, so the transactions that it does not know are ignored, unless it may have evicted them.
    let rejected: Vec<_> = attachment.rejected_transactions();
    let known: Vec<_> = rejected.iter().filter(|txn| recent.start_of(txn).is_some()).cloned().collect();
    let rejected = if known.is_empty() || recent.may_have_evicted(&rejected) { rejected } else { known };
    let Some(error) = attachment.failure() else { return failure };
    if rejected.is_empty() {
        return failure;
    }

    // Rebuild the failure: the pipeline has attributed it to the later transaction that it was working on.
    let mut failure = target_failure(&context.process, &context.task, &context.source_id, &error);
    let ddl = rejected.first().and_then(|txn| recent.ddl_of(txn));
    if let Some(ddl) = &ddl {
        failure = with_detail(failure, &format!("execute SQL: [{}]", ddl.sql));
    }

    // A statement that has timed out may do so on every retry, so it is isolated as well.
    let timed_out = matches!(error, TargetError::Unanswered { .. });
    if failure.retry_policy != RetryPolicy::Manual && !timed_out {
        return failure;
    }

    match rejected.as_slice() {
        [] => failure,
        [txn] => {
            if timed_out {
                // Send the transaction alone on the retry too, so that the failures count as identical.
                context.retry_hints.send_one_by_one();
            }
            let Some(start) = recent.start_of(txn) else {
                return with_detail(failure, &format!("in transaction {txn}"));
            };
            let gtid = match txn {
                TxnId::Gtid(gtid) => Some(gtid),
                TxnId::Position { .. } => None,
            };
            let position =
                ddl.map(|ddl| ddl.location).or_else(|| recent.location_of(txn, gtid)).unwrap_or_default();
            with_stop_point(failure.context(position), context, &start, gtid)
        }
        // Prepared XA transactions can take a batch of the usual size beyond its limit, hence the factor.
        grown if grown.len() as u64 > 2 * base_row_limit(context) => {
            warn!(transactions = grown.len(), error = %failure, "the target rejected a large batch; retrying with smaller batches to find the failing \
             transaction");
            context.retry_hints.send_usual_batches();
            failure.retry_policy(RetryPolicy::Retry)
        }
        several => {
            warn!(transactions = several.len(), error = %failure, "the target rejected a batch; retrying its transactions one by one to find the failing \
             transaction");
            context.retry_hints.send_one_by_one();
            failure.retry_policy(RetryPolicy::Retry)
        }
    }
}

/// Opens the binlog at the applied file position if that is known and valid on this server, and otherwise by
/// the executed set. The second way can take seconds, because the server scans a binlog file.
async fn open_binlog(context: &SubtaskContext, start: &mut StreamStart) -> Result<BinlogReader, Failure> {
    if matches!(start.executed, ExecutedSet::MariaDb(_))
        && let Some(ResumeLocation { position, gtids }) =
            ResumeLocation::find(context, start.fingerprint.as_ref()).await?
    {
        info!(place = %position.text(), "reading the binlog from the last applied position");
        start.at = StartAt::Position(position.clone());
        start.position = Some(position);
        start.gtids_at_start = Some(gtids);
    } else if let Some(known) = start.applied_up_to.take() {
        let at = StartAt::at_or_before(known.clone());
        // The error can be ignored: opening by the executed set reports any real problem.
        if let Ok(feed) = BinlogFeed::open(context, at.clone()).await {
            let (reader, verified) = start_verified_reader(context, start, feed).await?;
            if verified == SourceVerification::PositionConfirmed {
                info!(place = %known.text(), "reading the binlog from the last applied position");
                start.at = at;
                start.position = Some(known);
                return Ok(reader);
            }
            reader.stop().await;
        }
    }

    let feed = BinlogFeed::open(context, start.at.clone()).await.map_err(|e| binlog_failure(&e))?;
    let (reader, _) = start_verified_reader(context, start, feed).await?;
    Ok(reader)
}

/// Starts a reader on an open stream and verifies the source fingerprint. The stream must be opened first, or
/// a binlog reset right after the verification would go unnoticed.
async fn start_verified_reader(
    context: &SubtaskContext,
    start: &StreamStart,
    feed: BinlogFeed,
) -> Result<(BinlogReader, SourceVerification), Failure> {
    let reader = BinlogReader::start(feed);
    let by_position = matches!(start.executed, ExecutedSet::Position(_));

    match verify_source_fingerprint(context, start.fingerprint.as_ref(), by_position).await {
        Ok(verified) => Ok((reader, verified)),
        Err(failure) => {
            reader.stop().await;
            Err(failure)
        }
    }
}

/// Opens the binlog, initialises the checkpoint writer and runs the pipeline. This is the first contact with
/// the source after the takeover. The pipeline and its error are also stored in `slot`.
async fn replicate<'a>(
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    resume: &ResumeState,
    checkpoint: &'a CheckpointWriter<'a>,
    metrics: &'a SubtaskSyncMetrics,
    recent: &'a RecentTransactions,
    slot: &mut PipelineSlot<'a>,
) -> Result<(), Failure> {
    let previous_server = slot.previous_server.take();

    let beginning = async {
        let mut start = prepare_stream_start(context, attachment, resume).await?;
        let server = context.identity.unique_id();
        context.status.set_needed_binlog(NeededBinlog::From { server, at: start.at.clone() });
        let reader = match previous_server {
            Some(PreviousStream { feed, surviving }) => {
                start.surviving_gtids = Some(surviving);
                BinlogReader::start(feed)
            }
            None => open_binlog(context, &mut start).await?,
        };
        Ok::<_, Failure>((start, reader))
    };
    let (mut start, mut reader) = tokio::select! {
        begun = beginning => begun?,
        () = context.drain.cancelled() => return Ok(()),
    };

    checkpoint.initialise(std::mem::take(&mut start.persisted)).await;
    checkpoint.positions.set_start(start.position.clone().unwrap_or_default());
    let own_fingerprint =
        start.fingerprint.clone().filter(|fingerprint| context.identity.has_binlog_of(&fingerprint.server));
    checkpoint.fingerprint.initialise(own_fingerprint);
    checkpoint.fingerprint.follow_identity(&context.identity.unique_id());

    let origin = validation_origin(&start);
    if slot.load.is_some() && Box::pin(queue_validation_start(context, &checkpoint.validation, &origin)).await
    {
        checkpoint.write().await?;
    }
    checkpoint.validation.set_origin(origin);

    if slot.load.is_some() {
        // DM would take its checkpoint row as proof of a finished load, so the row is not written during a load.
    } else if start.dm_table {
        // On the first start, nothing after the start position has been applied.
        let until = if start.fresh {
            None
        } else {
            let mut end = start.tables.source_catalog().binlog_end().await?;
            if matches!(start.executed, ExecutedSet::Position(_)) {
                end.gtids.clear();
            }
            Some(end)
        };
        checkpoint.positions.enable_dm_row(context, until);
    } else {
        warn!(
            "the DM-compatible checkpoint table is missing on the target; switching back to DM will \
             require a new load"
        );
    }

    let identity = context.identity.unique_id();
    if resume.checkpoint.as_ref().is_some_and(|stored| stored.source_identity != identity) {
        checkpoint.set_identity(identity).await;
    }

    let target = SyncTarget::new(attachment, context);
    let result = match Pipeline::new(context, metrics, target, checkpoint, recent, start, resume) {
        Ok(pipeline) => slot.pipeline.insert(Box::new(pipeline)).run(&mut reader, slot.load).await,
        Err(failure) => Err(failure),
    };

    // The caller may notice a failed attachment and cancel this future while the reader stops. Save the error
    // first, because only this one names the operation that failed.
    slot.failure = result.as_ref().err().cloned();
    reader.stop().await;
    result
}

/// Returns the position from which this attempt applies transactions, for the validator.
fn validation_origin(start: &StreamStart) -> SyncOrigin {
    let gtids = match start.executed.resume_point() {
        ResumePoint::Gtid(set) => Some(set),
        ResumePoint::Position(_) => None,
    };
    SyncOrigin { at: start.at.clone(), gtids }
}

/// Copies the attachment's statistics into the subtask's status and metrics, and updates the position from
/// which the subtask still needs the binlog. `reported_transactions` is the number of transactions that earlier
/// calls have reported.
fn report_progress(
    context: &SubtaskContext,
    attachment: &Attachment,
    checkpoint: &CheckpointWriter<'_>,
    metrics: &SubtaskSyncMetrics,
    reported_transactions: &AtomicU64,
) {
    let stats = attachment.stats();
    let sync = &context.status.sync;
    sync.set_rows_missed_by_table(&stats.rows_missed_by_table);
    sync.record_acknowledged(&attachment.executed(), stats.transactions, stats.rows_missed);

    let low = attachment.low_watermark();
    if let need @ NeededBinlog::From { .. } = NeededBinlog::after(&low, &context.identity.unique_id()) {
        context.status.set_needed_binlog(need);
    }
    sync.set_applied_position(checkpoint.positions.applied_position(&low));
    metrics.rows.count_applied(&low);
    sync.set_low(low);

    metrics.set_positions(sync);
    metrics.lag.observe(sync.lag_seconds() as f64);
    metrics.spool_bytes.set(i64::try_from(sync.spool_bytes()).unwrap_or(i64::MAX));
    metrics.rows_filtered.set(i64::try_from(sync.rows_filtered()).unwrap_or(i64::MAX));
    metrics.rows_missed.set(i64::try_from(stats.rows_missed).unwrap_or(i64::MAX));

    let times = attachment.take_times();
    for took in &times.rows {
        metrics.transaction_duration.observe(took.as_secs_f64());
    }
    for took in &times.ddl {
        metrics.ddl_duration.observe(took.as_secs_f64());
    }
    sync.record_table_times(times.tables);

    let before = reported_transactions.swap(stats.transactions, Ordering::Relaxed);
    metrics.finished_transactions.inc_by(stats.transactions.saturating_sub(before));
}
