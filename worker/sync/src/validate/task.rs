//! Starts, retries and stops the validation during one attempt of the sync unit.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_binlog::GtidSet;
use dm_proto::{
    error::{Code, Scope, shell_word},
    worker::{RowVerdict, RowVerdictKind, Stage, ValidationReport},
};
use dm_replication::StartAt;
use dm_worker_core::{context::SubtaskContext, desired::DesiredSubtask, target_server};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::Failure,
    source::{gtids_at, oldest_position, position_at_start_time},
};
use mysql_async::Conn;
use tokio::{sync::Notify, task::JoinHandle, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info, warn};

use super::{
    connections::configure_session,
    cutover::pending_cutover,
    desired::{DesiredValidation, row_verdicts},
    pending::PendingRows,
    resolve::ErrorResolver,
    store::{StoredErrors, StoredProgress, ValidationStore},
    stream::ValidationStream,
    sync_link::{SyncLink, SyncOrigin},
    validator::Validator,
    watermark::Watermark,
};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The delay doubles after each failure, up to the maximum.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// A run that lasts this long resets the retry delay.
const RESET_BACKOFF_AFTER: Duration = Duration::from_secs(120);
/// A run that lasts this long clears the previous run's error from the report.
const CLEAR_ERROR_AFTER: Duration = Duration::from_secs(5);
const MAX_RESOLVE_RESULTS: usize = 16;
const STORE_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(60));
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Owns the validator's async task, whose failures never affect the sync unit.
pub(crate) struct ValidationTask {
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
}

impl ValidationTask {
    pub(crate) fn start(context: &SubtaskContext, sync_link: Arc<SyncLink>) -> Self {
        let stop = CancellationToken::new();
        let context = SubtaskContext { drain: stop.clone(), ..context.clone() };
        let validation = async move {
            let stop = context.drain.clone();
            tokio::select! {
                () = Box::pin(supervise(&context, &sync_link)) => {}
                () = stop.cancelled() => {}
            }
        };
        let task = tokio::spawn(validation.in_current_span());
        Self { stop, task: Some(task) }
    }

    /// Stops the validation and waits until its connections are closed. Aborts it after a timeout.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        if let Some(mut task) = self.task.take()
            && tokio::time::timeout(STOP_TIMEOUT, &mut task).await.is_err()
        {
            task.abort();
        }
    }
}

impl Drop for ValidationTask {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Queues `origin` as the validator's progress, if a validation is requested and has no stored progress. Returns
/// whether the progress was queued, in which case the caller must write a checkpoint.
///
/// The validator starts after the load, and would otherwise skip the changes that the stream has applied until then.
pub(crate) async fn queue_validation_start(
    context: &SubtaskContext,
    sync_link: &SyncLink,
    origin: &SyncOrigin,
) -> bool {
    let wanted = DesiredValidation::resolve(context.desired.borrow().as_ref(), &context.subtask);
    let Some(wanted) = wanted.filter(|wanted| wanted.mode.is_some() && wanted.start_time.is_empty()) else {
        return false;
    };

    let mut store = ValidationStore::new(context);
    let reading = async {
        let mut conn = target_server::connect(&context.subtask).await?;
        store.create_tables(&mut conn).await?;
        store.read_progress(&mut conn).await
    };
    match STORE_TIMEOUT.run("cannot read the progress of the validation", reading).await {
        Ok(Some(_)) => false,
        Ok(None) => {
            sync_link.enqueue_progress(store.progress_sql(
                wanted.revision,
                &origin.watermark(),
                Default::default(),
            ));
            true
        }
        Err(failure) => {
            warn!(%failure, "the validation will not cover the changes that are applied during the load");
            false
        }
    }
}

/// Runs the validation as the desired state requires. Restarts it when that state changes, and with backoff
/// after a failure.
async fn supervise(context: &SubtaskContext, sync_link: &SyncLink) {
    let Some(origin) = sync_link.wait_for_origin().await else { return };
    let mut desired = context.desired.clone();
    let mut pause = INITIAL_RETRY_DELAY;
    loop {
        let wanted = DesiredValidation::resolve(desired.borrow_and_update().as_ref(), &context.subtask);
        let Some(wanted) = wanted else {
            context.status.set_validation(None);
            if desired.changed().await.is_err() {
                return;
            }
            continue;
        };

        let mut observed = context.desired.clone();
        let began = tokio::time::Instant::now();
        let changed = async {
            let differs = |subtask: &Option<DesiredSubtask>| {
                DesiredValidation::resolve(subtask.as_ref(), &context.subtask).as_ref() != Some(&wanted)
            };
            observed.wait_for(differs).await.is_ok()
        };
        let mut failure = tokio::select! {
            failure = Box::pin(run_until_failure(context, sync_link, &wanted, &origin)) => failure,
            still_desired = changed => {
                if still_desired { continue } else { return }
            }
        };

        if began.elapsed() >= RESET_BACKOFF_AFTER {
            pause = INITIAL_RETRY_DELAY;
        }
        if failure.error.is(Code::SourceLacksTransactions) {
            failure = failure.workaround(format!(
                "Run `dmctl validation stop {0}`, then `dmctl validation start {0} --start-time=TIME` \
                 with a time that the source's binlog still covers.",
                shell_word(&context.task)
            ));
        }
        warn!(error = %failure, ?pause, "the validation failed and will be retried; replication continues");
        context.status.validation_failed(&failure);
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            changed = desired.changed() => if changed.is_err() { return },
        }
        pause = (pause * 2).min(MAX_RETRY_DELAY);
    }
}

/// Runs the validation until it fails, and returns the failure.
async fn run_until_failure(
    context: &SubtaskContext,
    sync_link: &SyncLink,
    wanted: &DesiredValidation,
    origin: &SyncOrigin,
) -> Failure {
    match try_run(context, sync_link, wanted, origin).await {
        Ok(()) => Failure::internal("the validation exited unexpectedly"),
        Err(failure) => failure,
    }
}

/// Restores the stored progress, then reads the binlog, compares rows and reports concurrently. A stopped
/// validation only reports and applies verdicts.
async fn try_run(
    context: &SubtaskContext,
    sync_link: &SyncLink,
    wanted: &DesiredValidation,
    origin: &SyncOrigin,
) -> Result<(), Failure> {
    let mut store = ValidationStore::new(context);
    let mut conn = target_server::connect(&context.subtask).await?;
    configure_session(&mut conn, Scope::Downstream).await?;
    store.create_tables(&mut conn).await?;
    let stored = store.read_progress(&mut conn).await?;

    let mut report = ValidationReport {
        stage: if wanted.mode.is_some() { Stage::Running } else { Stage::Stopped }.into(),
        mode: wanted.reported_mode.as_str().to_owned(),
        ..ValidationReport::default()
    };
    if let Some(stored) = &stored {
        report.binlog = stored.mark.position.text();
        report.binlog_gtid = stored.mark.gtids.as_ref().map(ToString::to_string).unwrap_or_default();
        report.processed = Some(stored.processed);
    }
    copy_errors_to_report(&mut report, store.read_errors(&mut conn).await?);
    report.error = context.status.validation_error();
    context.status.set_validation(Some(report.clone()));

    let found = Notify::new();
    let Some(mode) = wanted.mode else {
        return report_and_apply_verdicts(context, sync_link, &store, conn, &found, None, report).await;
    };

    let (at, mut mark) = choose_start(context, wanted, stored.as_ref(), origin).await?;
    if mark.gtids.is_none() && mark.is_known() && context.gtid_mode() {
        mark.gtids = gtids_before(context, &mark).await?;
    }
    info!(mode = mode.as_str(), from = ?at, "starting the validation");

    let processed = stored.map(|s| s.processed).unwrap_or_default();
    let gtids = mark.gtids.clone();
    if mark.is_known() {
        // Store the start, so that it survives a crash of this process.
        sync_link.enqueue_progress(store.progress_sql(wanted.revision, &mark, processed));
    }

    let pending = PendingRows::new(mark, processed);
    let validator = Validator::new(context, sync_link, &store, mode, wanted.revision, pending)?;
    let stream = ValidationStream::new(&validator, &at, gtids)?;
    tokio::try_join!(
        report_and_apply_verdicts(context, sync_link, &store, conn, &found, Some(&validator), report),
        Box::pin(stream.run(at)),
        Box::pin(validator.run_comparisons(&found)),
    )?;
    Ok(())
}

/// Returns where the validator's stream starts, and the matching watermark: at a newly requested start time,
/// at the stored progress, or else at the sync unit's position.
async fn choose_start(
    context: &SubtaskContext,
    wanted: &DesiredValidation,
    stored: Option<&StoredProgress>,
    origin: &SyncOrigin,
) -> Result<(StartAt, Watermark), Failure> {
    if !wanted.start_time.is_empty() && stored.is_none_or(|s| s.revision != wanted.revision) {
        let position =
            match position_at_start_time(&context.source, &context.identity, &wanted.start_time).await {
                // Unlike replication, a validation loses no data by starting late. The command has warned the user.
                Err(failure) if failure.error.is(Code::SourceLacksTransactions) => {
                    warn!("{}; the validation starts there", failure.error.message);
                    oldest_position(&context.source, &context.identity).await?
                }
                position => position?,
            };
        return Ok((StartAt::at_or_before(position.clone()), Watermark { position, gtids: None }));
    }

    let now = context.identity.unique_id();
    match stored {
        Some(stored)
            if context.identity.has_binlog_of(&stored.server) && !stored.mark.position.file.is_empty() =>
        {
            let position = &stored.mark.position;
            Ok((StartAt::at_or_before(position.clone()), stored.mark.clone()))
        }
        // Positions are meaningless on another server, so the stream starts at the stored GTID set.
        Some(StoredProgress { mark: Watermark { gtids: Some(gtids), .. }, .. }) => {
            let mark = Watermark { gtids: Some(gtids.clone()), ..Watermark::default() };
            Ok((StartAt::Gtid(gtids.clone()), mark))
        }
        // The user has just started the validation, perhaps long after the sync unit started. So the stream starts at
        // the applied position instead of the unit's origin.
        None if wanted.revision > 0 && !context.status.sync.positions().1.file.is_empty() => {
            let position = context.status.sync.positions().1;
            let applied = context.status.sync.progress().applied_binlog_gtid;
            let gtids = GtidSet::parse(context.identity.flavor, &applied).ok().filter(|set| !set.is_empty());
            Ok((StartAt::at_or_before(position.clone()), Watermark { position, gtids }))
        }
        stored => {
            if let Some(stored) = stored {
                warn!(former = %stored.server, %now, place = %stored.mark.position.text(), "the source's address leads to a different server: changes since the stored position are \
                 not validated");
            }
            Ok((origin.at.clone(), origin.watermark()))
        }
    }
}

/// Returns the GTID set at a mark that has only a position. Without it, a cutover GTID would never be reached.
async fn gtids_before(context: &SubtaskContext, mark: &Watermark) -> Result<Option<GtidSet>, Failure> {
    let text = match gtids_at(&context.source, &context.identity, &mark.position).await {
        // Rows can be validated without the GTID set, so this error only causes a warning.
        Err(failure) if failure.error.is(Code::PositionBeyondEnd) => {
            warn!(%failure, "the validation does not know its GTID set: give the cutover as a binlog position");
            return Ok(None);
        }
        text => text?,
    };
    let set = GtidSet::parse(context.identity.flavor, &text);
    set.map(Some).map_err(|e| Failure::internal(format!("cannot parse the source's GTID set {text:?}: {e}")))
}

fn copy_errors_to_report(report: &mut ValidationReport, errors: StoredErrors) {
    [report.errors_new, report.errors_ignored, report.errors_resolved] = errors.counts;
    report.last_error = report.last_error.max(errors.last_id);
    report.rows = errors.rows;
}

/// Stores the user's requests in order, and adds the results of those that resolve errors to `report`.
async fn apply_verdicts(
    context: &SubtaskContext,
    sync_link: &SyncLink,
    store: &ValidationStore,
    conn: &mut Conn,
    verdicts: &[&RowVerdict],
    report: &mut ValidationReport,
) -> Result<(), Failure> {
    let results = &mut report.resolve_results;
    results.drain(..results.len().saturating_sub(MAX_RESOLVE_RESULTS));
    for verdict in verdicts {
        if verdict.kind() == RowVerdictKind::VerdictResolve {
            results.push(Box::pin(ErrorResolver::new(context, verdict)?.run(store, conn, sync_link)).await?);
        } else {
            sync_link.enqueue(store.verdict_sql(verdict));
        }
    }
    sync_link.wait_until_all_committed().await;
    Ok(())
}

/// Publishes the validation report periodically, and applies the user's requests to ignore, resolve or clear
/// row errors. `found` signals new row errors, and `validator` is `None` while the validation is stopped.
async fn report_and_apply_verdicts(
    context: &SubtaskContext,
    sync_link: &SyncLink,
    store: &ValidationStore,
    mut conn: Conn,
    found: &Notify,
    validator: Option<&Validator<'_>>,
    mut report: ValidationReport,
) -> Result<(), Failure> {
    let mut changes = context.desired.clone();
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut applied: BTreeSet<u64> = BTreeSet::new();
    let began = tokio::time::Instant::now();

    loop {
        if began.elapsed() >= CLEAR_ERROR_AFTER {
            report.error = None;
        }

        let desired = changes.borrow_and_update().clone();
        let requested: Vec<RowVerdict> = row_verdicts(desired.as_ref());
        applied.retain(|id| requested.iter().any(|v| v.id == *id));
        let new: Vec<&RowVerdict> = requested.iter().filter(|v| !applied.contains(&v.id)).collect();
        if !new.is_empty() {
            apply_verdicts(context, sync_link, store, &mut conn, &new, &mut report).await?;
            applied.extend(new.iter().map(|v| v.id));
            copy_errors_to_report(&mut report, store.read_errors(&mut conn).await?);
            report.verdicts_done = applied.iter().copied().collect();
            context.status.set_validation(Some(report.clone()));
        }

        report.verdicts_done = applied.iter().copied().collect();
        let cutover = desired.and_then(|d| d.validation).unwrap_or_default();
        if let Some(validator) = validator {
            validator.update_report(&mut report).await;
        }
        let (position, gtids) = pending_cutover(&cutover, &report, context.identity.flavor);
        report.cutover_binlog = position;
        report.cutover_gtid = gtids;
        context.status.update_validation_counters(&report);

        tokio::select! {
            _ = ticks.tick() => {}
            changed = changes.changed() => if changed.is_err() { return Ok(()) },
            () = found.notified() => {
                // The new errors are already queued, so wait for everything that has been queued so far.
                sync_link.wait_until_all_committed().await;
                copy_errors_to_report(&mut report, store.read_errors(&mut conn).await?);
                context.status.set_validation(Some(report.clone()));
            }
        }
    }
}
