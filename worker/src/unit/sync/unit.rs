//! The unit itself: starts, watches, drains.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dm_replication::StartAt;
use dm_target::{Attachment, ExecutedSet, Resume, ResumePoint, TargetError, TxnId};
use parking_lot::Mutex;
use tracing::{info, warn};

use super::{
    checkpoint::writer::CheckpointWriter,
    operators::stop::stopped,
    pipeline::Pipeline,
    rows::batcher::usual_rows,
    start::{Start, resume::prepare},
    target::Target,
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    metrics::SubtaskSyncMetrics,
    source::binlog_failure,
    status::NeededBinlog,
    stream::{Feed, Reader},
    transaction::recent::RecentTransactions,
    unit::{
        Unit, UnitEnd, target_failure,
        validate::{Origin, ValidationTask, explained},
        verify_source::{Verified, verify_source},
    },
};

/// Bound on closing the attachment after an error: the take-over that follows does not need it.
const CLOSE_AFTER_ERROR: Duration = Duration::from_secs(3);

/// The servers' number for a row whose key another one has.
const DUPLICATE_KEY: u16 = 1062;

/// Bound on the wait for what was submitted before the end; closing the attachment has one of its own.
const DRAIN: Duration = Duration::from_secs(10);

/// DM's sync unit.
pub struct SyncUnit;

#[tonic::async_trait]
impl Unit for SyncUnit {
    fn name(&self) -> &'static str {
        "Sync"
    }

    async fn run(
        self: Box<Self>,
        context: &SubtaskContext,
        attachment: Attachment,
        resume: Resume,
    ) -> Result<UnitEnd, Failure> {
        context.status.sync.restart(context.identity.text());
        let metrics = context.process.metrics.sync.of(&context.task, &context.source_id);
        let target = |e| target_failure(&context.process, &context.task, &context.source_id, &e);
        let checkpoint = CheckpointWriter::new(Target::new(&attachment, context));
        let counted = AtomicU64::new(0);
        let recent = RecentTransactions::default();
        let told = Mutex::new(None);
        let validation = ValidationTask::start(context, Arc::clone(&checkpoint.validation));
        let end = tokio::select! {
            biased;
            error = attachment.failed() => Err(target(error)),
            error = checkpoint.run(&metrics.flush_interval, || observe(context, &attachment, &checkpoint, &metrics, &counted)) => Err(error),
            end = Box::pin(async {
                let end =
                    Box::pin(follow(context, &attachment, &resume, &checkpoint, &metrics, &recent, &told)).await;
                *told.lock() = end.as_ref().err().cloned();
                drop(checkpoint.pause().await);
                end
            }) => end,
        };
        validation.stop().await;
        match end {
            Ok(()) => {
                // What DM's form of the checkpoint says of a clean stop holds only once everything is applied.
                if let Ok(drained) = tokio::time::timeout(DRAIN, attachment.drain()).await {
                    drained.map_err(target)?;
                }
                checkpoint.write().await?;
                attachment.close().await.map_err(target)?;
                observe(context, &attachment, &checkpoint, &metrics, &counted);
                Ok(UnitEnd::Drained)
            }
            Err(failure) => {
                if let Ok(Err(error)) = tokio::time::timeout(CLOSE_AFTER_ERROR, attachment.close()).await {
                    warn!(%error, "the connections to the target could not be closed in order after an error");
                }
                if attachment.failure().is_some_and(|error| error.refuses_ddl() && error.passes()) {
                    context.lessons.ddl_was_refused(context.epoch);
                }
                if attachment.failure().is_some_and(|error| error.is_too_large())
                    && context.lessons.make_batches_smaller()
                {
                    return Err(failure.next(Next::Retry));
                }
                let told = told.into_inner();
                let mut failure = blame(told.unwrap_or(failure), context, &attachment, &recent);
                if matches!(attachment.failure(), Some(TargetError::Sql { code: DUPLICATE_KEY, .. })) {
                    failure = Box::pin(explained(context, failure)).await;
                }
                if failure.next == Next::Person {
                    context.status.give_back_turn(&failure.error.message);
                }
                Err(failure)
            }
        }
    }
}

/// Finds the transaction that the target refused. Of a batch of several it is not known which: then they are sent one by
/// one, once.
fn blame(
    failure: Failure,
    context: &SubtaskContext,
    attachment: &Attachment,
    recent: &RecentTransactions,
) -> Failure {
    // Prepared XA transactions join with the one that decides them; only that one can be refused.
    let refused: Vec<_> = attachment.refused();
    let known: Vec<_> = refused.iter().filter(|txn| recent.start_of(txn).is_some()).cloned().collect();
    let refused = if known.is_empty() || recent.may_lack(&refused) { refused } else { known };
    let Some(error) = attachment.failure().filter(|_| !refused.is_empty()) else { return failure };
    // The pipeline hears of it while it is busy with a later transaction.
    let mut failure = target_failure(&context.process, &context.task, &context.source_id, &error);
    let ddl = refused.first().and_then(|txn| recent.ddl_of(txn));
    if let Some(ddl) = &ddl {
        failure = failure.context(format!("execute SQL: [{}]", ddl.sql));
    }
    // The same statement may be as slow every time, until the trying ends.
    let slow = matches!(error, TargetError::Unanswered { .. });
    if failure.next != Next::Person && !slow {
        return failure;
    }
    match refused.as_slice() {
        [] => failure,
        [txn] => {
            if slow {
                // Alone the next time too, so that it is the same failure.
                context.lessons.send_one_by_one();
            }
            let Some(start) = recent.start_of(txn) else {
                return failure.context(format!("transaction {txn}"));
            };
            let gtid = match txn {
                TxnId::Gtid(gtid) => Some(gtid),
                TxnId::Position { .. } => None,
            };
            let position =
                ddl.map(|ddl| ddl.place).or_else(|| recent.location_of(txn, gtid)).unwrap_or_default();
            stopped(failure.context(position), context, &start, gtid)
        }
        // A prepared XA transaction may join beyond a batch's bound.
        grown if grown.len() as u64 > 2 * usual_rows(context) => {
            warn!(transactions = grown.len(), error = %failure, "the target refused a large batch: its transactions are sent in smaller ones, to find the one that it refuses");
            context.lessons.send_usual_batches();
            failure.next(Next::Retry)
        }
        several => {
            warn!(transactions = several.len(), error = %failure, "the target refused a batch: its transactions are sent one by one, to find the one that it refuses");
            context.lessons.send_one_by_one();
            failure.next(Next::Retry)
        }
    }
}

/// Begins where this server's binlog is known to be applied, else by the executed set: then the server reads the whole file
/// that has the place, which can take seconds.
async fn open(context: &SubtaskContext, start: &mut Start) -> Result<Reader, Failure> {
    if let Some(known) = start.known.take() {
        let at = StartAt::at_or_before(known.clone());
        // Whatever is wrong with the place, the other way tells.
        if let Ok(feed) = Feed::open(context, at.clone()).await {
            let (reader, verified) = verified(context, start, feed).await?;
            if verified == Verified::InPlace {
                info!(place = %known.text(), "the binlog is read from the position up to which it is applied");
                (start.at, start.position) = (at, Some(known));
                return Ok(reader);
            }
            reader.stop().await;
        }
    }
    let feed = Feed::open(context, start.at.clone()).await.map_err(|e| binlog_failure(&e))?;
    verified(context, start, feed).await.map(|(reader, _)| reader)
}

/// The stream is open already: a reset that comes after the proof was read would go unseen.
async fn verified(
    context: &SubtaskContext,
    start: &Start,
    feed: Feed,
) -> Result<(Reader, Verified), Failure> {
    let reader = Reader::start(feed);
    let by_position = matches!(start.executed, ExecutedSet::Position(_));
    match verify_source(context, start.proof.as_ref(), by_position).await {
        Ok(verified) => Ok((reader, verified)),
        Err(failure) => {
            reader.stop().await;
            Err(failure)
        }
    }
}

/// The source is contacted only now, after the take-over.
async fn follow(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &Resume,
    checkpoint: &CheckpointWriter<'_>,
    metrics: &SubtaskSyncMetrics,
    recent: &RecentTransactions,
    told: &Mutex<Option<Failure>>,
) -> Result<(), Failure> {
    let beginning = async {
        let mut start = prepare(context, attachment, resume).await?;
        let server = context.identity.text();
        context.status.set_needed_binlog(NeededBinlog::From { server, at: start.at.clone() });
        let reader = open(context, &mut start).await?;
        Ok::<_, Failure>((start, reader))
    };
    let (mut start, mut reader) = tokio::select! {
        begun = beginning => begun?,
        () = context.drain.cancelled() => return Ok(()),
    };
    checkpoint.begin(std::mem::take(&mut start.at_target)).await;
    checkpoint.dm.start(start.position.clone().unwrap_or_default());
    checkpoint.proof.begin(start.proof.clone().filter(|proof| proof.server == context.identity.text()));
    checkpoint.validation.begin(origin(&start));
    if start.dm_table {
        // After a first start nothing above it is applied.
        let until = match start.fresh {
            true => None,
            false => {
                let mut end = start.tables.source().end().await?;
                if matches!(start.executed, ExecutedSet::Position(_)) {
                    end.gtids.clear();
                }
                Some(end)
            }
        };
        checkpoint.dm.begin(context, until);
    } else {
        warn!(
            "the target has no table for DM's form of the checkpoint: going back to DM will need a new load"
        );
    }
    let identity = context.identity.text();
    if resume.checkpoint.as_ref().is_some_and(|c| c.source_identity != identity) {
        checkpoint.set_identity(identity).await;
    }
    let target = Target::new(attachment, context);
    let result = match Pipeline::new(context, metrics, target, checkpoint, recent, start, resume) {
        Ok(mut pipeline) => pipeline.run(&mut reader).await,
        Err(failure) => Err(failure),
    };
    // The dead attachment may be seen before the reader has ended; what was being done is known only here.
    *told.lock() = result.as_ref().err().cloned();
    reader.stop().await;
    result
}

/// Nothing before it is applied by this attempt.
fn origin(start: &Start) -> Origin {
    let gtids = match start.executed.resume_point() {
        ResumePoint::Gtid(set) => Some(set),
        ResumePoint::Position(_) => None,
    };
    Origin { at: start.at.clone(), gtids }
}

/// Moves what the attachment knows into progress and metrics.
fn observe(
    context: &SubtaskContext,
    attachment: &Attachment,
    checkpoint: &CheckpointWriter<'_>,
    metrics: &SubtaskSyncMetrics,
    counted: &AtomicU64,
) {
    let stats = attachment.stats();
    let sync = &context.status.sync;
    sync.acknowledged(&attachment.executed(), stats.transactions, stats.rows_missed);
    let low = attachment.low();
    if let need @ NeededBinlog::From { .. } = NeededBinlog::after(&low, &context.identity.text()) {
        context.status.set_needed_binlog(need);
    }
    sync.applied(checkpoint.dm.applied(&low));
    metrics.rows.applied(&low);
    sync.set_low(low);
    metrics.show(sync);
    metrics.lag.observe(sync.lag_seconds() as f64);
    metrics.spool_bytes.set(i64::try_from(sync.spool_bytes()).unwrap_or(i64::MAX));
    metrics.rows_filtered.set(i64::try_from(sync.rows_filtered()).unwrap_or(i64::MAX));
    metrics.rows_missed.set(i64::try_from(stats.rows_missed).unwrap_or(i64::MAX));
    let times = attachment.take_times();
    times.rows.iter().for_each(|took| metrics.transaction_duration.observe(took.as_secs_f64()));
    times.ddl.iter().for_each(|took| metrics.ddl_duration.observe(took.as_secs_f64()));
    // The attachment counts from 0; what was counted of it before is in the metric already.
    let before = counted.swap(stats.transactions, Ordering::Relaxed);
    metrics.finished_transactions.inc_by(stats.transactions.saturating_sub(before));
}
