//! Starts, retries and stops the diffs of one subtask, independently of its attempts.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{
    config::SourceConfig,
    error::{Code, with_task},
    pb::{DiffMode, DiffProgress, DiffStage},
    worker::{DesiredDiff, Stage},
};
use dm_worker_core::{
    context::{Backoff, SubtaskContext, target_spec},
    desired::DesiredSubtask,
    status::SubtaskStatus,
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tracing::{info, warn};

use super::{loaded_subtask::LoadedSubtask, repair_record::prune_periodically, run::run_diff};

/// A diff fails after this many errors without progress, or if a server stays unreachable for this long.
const MAX_FAILURES: u32 = 10;
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a diff that waits for the load checks that the task is still running.
const STAGE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the diffs that the leader assigns to a subtask. Returns when the subtask's desired state is no longer published.
pub fn supervise_diffs(
    source_id: String,
    status: Arc<SubtaskStatus>,
    mut desired: watch::Receiver<Option<DesiredSubtask>>,
    loaded: watch::Receiver<Option<Arc<LoadedSubtask>>>,
) -> BoxFuture<'static, ()> {
    let pruning = prune_periodically(loaded.clone());
    let supervising = Box::pin(async move {
        let diff_of =
            |desired: &Option<DesiredSubtask>| desired.as_ref().and_then(|desired| desired.diff.clone());
        let mut supervisor = Supervisor { status, desired: desired.clone(), loaded };
        loop {
            let diff = diff_of(&desired.borrow_and_update());
            let id = diff.as_ref().map(|diff| diff.id);
            let running = |id| DiffProgress {
                id,
                source: source_id.clone(),
                stage: DiffStage::DiffRunning.into(),
                ..DiffProgress::default()
            };
            supervisor.status.diff.reset(id.map(running));

            if let Some(diff) = &diff {
                let is_replaced_or_stopped = |now: &Option<DesiredSubtask>| {
                    diff_of(now).is_none_or(|now| now.id != diff.id || now.stopped != diff.stopped)
                };
                let changed = async { drop(desired.wait_for(is_replaced_or_stopped).await) };
                let outcome = tokio::select! {
                    outcome = Box::pin(supervisor.run_with_retries(diff)) => outcome,
                    () = changed => Ok(None),
                };
                supervisor.report_end(outcome);
            }

            if desired.wait_for(|now| diff_of(now).map(|now| now.id) != id).await.is_err() {
                return;
            }
        }
    });
    Box::pin(async move {
        tokio::select! {
            () = supervising => {}
            never = Box::pin(pruning) => never,
        }
    })
}

struct Supervisor {
    status: Arc<SubtaskStatus>,
    desired: watch::Receiver<Option<DesiredSubtask>>,
    loaded: watch::Receiver<Option<Arc<LoadedSubtask>>>,
}

impl Supervisor {
    /// Runs a diff until it has finished, and returns that time. Returns `None` for a diff that was stopped earlier.
    async fn run_with_retries(&mut self, diff: &DesiredDiff) -> Result<Option<u64>, Failure> {
        let mut backoff = Backoff::default();
        let mut failures = 0;
        let mut most_rows = 0;
        let mut failing_since = None;
        loop {
            let (context, desired) = self.wait_for_load(diff).await?;
            info!(id = diff.id, mode = ?diff.mode(), stopped = diff.stopped, "diff starts or resumes");
            let started = Instant::now();

            let needs_new_attempt = |now: &Option<DesiredSubtask>| {
                now.as_ref().is_none_or(|now| !now.allows_same_attempt(&desired))
            };
            let outdated = async { drop(self.desired.wait_for(needs_new_attempt).await) };
            let outcome = tokio::select! {
                outcome = Box::pin(run_diff(&context, diff, &desired.other_sources)) => outcome,
                () = outdated => continue,
                // The task has started to load added tables, so wait for that load before resuming the diff.
                () = async { drop(self.loaded.wait_for(Option::is_none).await) } => continue,
            };

            let failure = match outcome {
                Err(failure) => failure,
                Ok(finished_at_ms) => {
                    if finished_at_ms.is_some() && diff.mode() == DiffMode::DiffFixSql {
                        self.status.diff.set_script_location(target_spec(&context));
                    }
                    return Ok(finished_at_ms);
                }
            };

            // Only the failures since the last progress count.
            let rows = self.status.diff.progress().map_or(0, |progress| progress.rows + progress.repaired);
            if rows > most_rows {
                most_rows = rows;
                failures = 0;
                failing_since = None;
            }

            // An attempt clears the previous error once it has reached the servers, so no error means that it has
            // connected.
            let has_connected = self.status.diff.progress().is_some_and(|progress| progress.error.is_none());
            if has_connected {
                failing_since = None;
            }
            if has_connected || failure.retry_policy == RetryPolicy::Retry {
                failures += 1;
            }

            let is_hopeless = failures > MAX_FAILURES
                || failing_since.get_or_insert_with(Instant::now).elapsed() > UNREACHABLE_TIMEOUT;
            if is_hopeless || failure.retry_policy == RetryPolicy::Manual {
                return Err(failure);
            }

            warn!(error = %failure, "the diff was interrupted and will resume; replication continues");
            self.report_error(&failure);
            tokio::time::sleep(backoff.next_delay(started.elapsed())).await;
        }
    }

    /// Waits until the subtask's tables can be compared, and returns its context and its current desired state. Fails
    /// if the subtask is paused before that.
    async fn wait_for_load(
        &mut self,
        diff: &DesiredDiff,
    ) -> Result<(SubtaskContext, DesiredSubtask), Failure> {
        let mut was_paused = false;
        loop {
            let current = self.loaded.borrow_and_update().clone().zip(self.desired.borrow().clone());
            if let Some((loaded, desired)) = current
                && loaded.is_valid_for(&desired)
            {
                self.status.diff.update(|summary| summary.waiting.clear());
                let source = Arc::new(SourceConfig::parse(&desired.source_config)?);
                return Ok((SubtaskContext { source, ..loaded.context.with_own_connection() }, desired));
            }

            // The stage may still be that of the previous assignment, so the diff fails only if two polls in a row find
            // the task paused.
            let is_paused = self.status.stage() == Stage::Paused
                && !self.status.report().waits_for_server
                && !diff.stopped;
            if is_paused && was_paused {
                let message = "cannot compare the tables: the task is paused, and has not finished its load or cannot start";
                return Err(Failure::new(Code::DiffRejected, message)
                    .workaround("See `query-status` for the cause, and run `resume-task`."));
            }
            was_paused = is_paused;

            let reason =
                if self.status.is_loading() { "the load has not finished" } else { "the task is starting" };
            self.status.diff.update(|summary| summary.waiting = reason.to_owned());
            if let Ok(Err(_)) = tokio::time::timeout(STAGE_POLL_INTERVAL, self.loaded.changed()).await {
                return Err(Failure::internal("the subtask has ended before its diff"));
            }
        }
    }

    /// Shows an error in the diff's report. Advice about the task does not apply to a diff, so it is replaced.
    fn report_error(&self, failure: &Failure) {
        let mut error = failure.error.clone();
        if !error.is(Code::DiffFailed) && !error.is(Code::DiffRejected) {
            error = error.with_workaround(Code::DiffFailed.entry().workaround);
        }
        let workaround = with_task(&error.workaround, self.status.task());
        self.status.diff.update(|summary| summary.error = Some(error.with_workaround(workaround).into()));
    }

    fn report_end(&self, outcome: Result<Option<u64>, Failure>) {
        let stage = match &outcome {
            Ok(Some(_)) => DiffStage::DiffFinished,
            Ok(None) => DiffStage::DiffStopped,
            Err(failure) => {
                warn!(error = %failure, "the diff has failed; replication continues");
                self.report_error(failure);
                DiffStage::DiffFailed
            }
        };

        self.status.diff.update(|summary| {
            summary.set_stage(stage);
            summary.waiting.clear();
            if outcome.is_ok() {
                summary.error = None;
            }
            summary.finished_at_ms =
                outcome.ok().flatten().unwrap_or_else(dm_worker_core::verification::unix_time_ms);
        });

        if let Some(DiffProgress {
            id,
            tables,
            tables_equal,
            rows,
            missing,
            extra,
            different,
            repaired,
            ..
        }) = self.status.diff.progress()
        {
            info!(id, ?stage, tables, tables_equal, rows, missing, extra, different, repaired, "diff ends");
        }
    }
}
