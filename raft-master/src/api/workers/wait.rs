//! Waits until the workers' reports confirm a committed change.
use std::{collections::BTreeSet, time::Duration};

use dm_proto::{
    error::{Code, Error},
    pb::CommonWorkerResponse,
    worker::{ProcessError, Stage},
};
use dm_state::Binding;
use futures::future::join_all;
use tokio::time::Instant;

use super::source_results::{source_failure, source_result, source_success, worker_errors};
use crate::{context::LeaderContext, handler_error::HandlerError, leader::Observation};

/// How long a new leader waits for the first reports.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The report that confirms a change of one subtask.
#[derive(Clone, Debug)]
pub(crate) enum ExpectedReport {
    /// The subtask is running or has finished, after the given start and resume.
    Running {
        /// Identifies the start.
        revision: u64,
        /// Identifies the resume.
        resume_serial: u64,
    },
    /// The worker has received the resume, whether or not it succeeds.
    Received {
        /// Identifies the start.
        revision: u64,
        /// Identifies the resume.
        resume_serial: u64,
    },
    /// The subtask is paused.
    Paused {
        /// Identifies the start.
        revision: u64,
    },
    /// The owner has applied the assignment of this log index and has released the subtask.
    Stopped {
        /// Log index of the command.
        index: u64,
        /// The only process that could write when the command was committed, if that was certain. If another
        /// process confirms the stop, the previous one may still be running the task.
        writer: Option<Binding>,
    },
}

/// Waits until the subtask on each source reports as expected, fails, or exceeds `wait_timeout`. Returns one
/// result per source, in order.
pub(crate) async fn wait_for_reports(
    ctx: &LeaderContext,
    task: &str,
    expected: Vec<(String, ExpectedReport)>,
    wait_timeout: Duration,
) -> Result<Vec<CommonWorkerResponse>, HandlerError> {
    let deadline = Instant::now() + wait_timeout;
    let waits =
        expected.iter().map(|(source, expected)| wait_for_source(ctx, task, source, expected, deadline));
    join_all(waits).await.into_iter().collect()
}

/// Waits for the expected report of one subtask. Gives up at `deadline`, or when the source has had no worker
/// for one lease.
async fn wait_for_source(
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    expected: &ExpectedReport,
    deadline: Instant,
) -> Result<CommonWorkerResponse, HandlerError> {
    let mut observed = ctx.leader.workers.changes();
    let mut unbound_since: Option<Instant> = None;
    loop {
        observed.mark_unchanged();
        let now = Instant::now();
        let binding = ctx.binding(source).filter(|b| !ctx.is_dead(b));
        let worker = binding.as_ref().map_or(String::new(), |b| b.worker.clone());

        match &binding {
            None => {
                // A dead worker is replaced soon if there is another worker, so wait one lease before giving up.
                let since = *unbound_since.get_or_insert(now);
                if now.duration_since(since) > ctx.node.settings.timing.liveness.lease {
                    return Ok(source_failure(
                        format!("{source} relevant worker-client not found"),
                        source,
                        "",
                    ));
                }
            }
            Some(binding) => {
                unbound_since = None;
                if let Some(observation) = ctx.owner(binding)
                    && let Some(row) = evaluate_report(&observation, ctx, task, source, binding, expected)
                {
                    return Ok(row);
                }
            }
        }

        if now >= deadline {
            let error = Error::new(Code::StageNotReached, "fail to get expected result");
            return Ok(source_failure(error.to_string(), source, &worker));
        }

        // A lease expires without a notification, so poll as well.
        let tick = (now + Duration::from_millis(100)).min(deadline);
        let _ = tokio::time::timeout_at(tick, observed.changed()).await;
    }
}

/// Returns the result for the source if the worker's last report settles the wait, otherwise `None`.
fn evaluate_report(
    observation: &Observation,
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    binding: &Binding,
    expected: &ExpectedReport,
) -> Option<CommonWorkerResponse> {
    let report = observation.subtask(source, binding.epoch, task);
    let worker = &binding.worker;
    let success = || source_success(source, worker);
    let warning = |text: String| source_result(true, text, source, worker);

    match expected {
        ExpectedReport::Stopped { index, writer } => {
            if !observation.has_assignment(ctx.leader.term, *index) {
                return None;
            }
            if let Some(report) = report
                && !report.released
            {
                let is_in_doubt = report.stage() == Stage::Stopping && !report.errors.is_empty();
                return is_in_doubt.then(|| warning(commit_in_doubt_warning(&report.errors)));
            }
            if writer.as_ref() == Some(binding) {
                Some(success())
            } else {
                Some(warning(previous_writer_warning(writer.as_ref())))
            }
        }
        ExpectedReport::Running { revision, resume_serial } => {
            let report =
                report.filter(|r| r.task_revision == *revision && r.resume_serial >= *resume_serial)?;
            match report.stage() {
                Stage::Running | Stage::Finished if report.errors.is_empty() => Some(success()),
                Stage::Running | Stage::Finished => Some(warning(worker_errors(&report.errors).to_string())),
                Stage::Paused if !report.errors.is_empty() => {
                    Some(source_failure(worker_errors(&report.errors).to_string(), source, worker))
                }
                _ => None,
            }
        }
        ExpectedReport::Received { revision, resume_serial } => {
            let is_received =
                report.is_some_and(|r| r.task_revision == *revision && r.resume_serial >= *resume_serial);
            is_received.then(success)
        }
        ExpectedReport::Paused { revision } => {
            let report = report.filter(|r| r.task_revision == *revision)?;
            match report.stage() {
                Stage::Paused | Stage::Finished if report.errors.is_empty() => Some(success()),
                Stage::Paused | Stage::Finished => Some(warning(worker_errors(&report.errors).to_string())),
                _ => None,
            }
        }
    }
}

fn commit_in_doubt_warning(errors: &[ProcessError]) -> String {
    format!(
        "stopped, but the connection to the target was lost during a commit: the transaction may still be \
         applied until the target closes that connection. {}",
        worker_errors(errors)
    )
}

/// Returns the warning that a previous worker may not know that the task has stopped.
fn previous_writer_warning(writer: Option<&Binding>) -> String {
    let who = writer.map_or("a previous worker".to_owned(), |b| format!("the previous worker {}", b.worker));
    format!(
        "stopped, but {who} of this source could not be notified: if its process is still running, it may \
         keep writing to the target until a master reaches it or `master-loss-grace` expires"
    )
}

/// Waits briefly until the live worker of each source has sent this leader a report. A timeout is not an
/// error.
pub(crate) async fn wait_for_first_reports(
    ctx: &LeaderContext,
    sources: &BTreeSet<String>,
) -> Result<(), HandlerError> {
    let deadline = Instant::now() + FIRST_REPORT_TIMEOUT;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let lacks_report = |id: &String| {
            let binding = ctx.binding(id).filter(|b| !ctx.is_dead(b));
            binding.is_some_and(|b| ctx.owner(&b).is_none_or(|observation| observation.report.is_none()))
        };
        let is_missing = sources.iter().any(lacks_report);
        if !is_missing || tokio::time::timeout_at(deadline, observed.changed()).await.is_err() {
            return Ok(());
        }
    }
}
