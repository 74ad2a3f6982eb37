//! Waits until the workers' reports confirm a committed change.
use std::time::Duration;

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

/// The report that confirms a change of one subtask.
#[derive(Clone, Debug)]
pub enum ExpectedReport {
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
pub async fn wait_for_reports(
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
                // A dead worker is replaced soon, if there is another one.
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
                if let Some(row) = ctx.owner(binding).and_then(|observation| {
                    evaluate_report(&observation, ctx, task, source, binding, expected)
                }) {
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
    match expected {
        ExpectedReport::Stopped { index, writer } => {
            if !observation.has_assignment(ctx.leader.term, *index) {
                return None;
            }
            if let Some(report) = report.filter(|r| !r.released) {
                let unsettled = report.stage() == Stage::Stopping && !report.errors.is_empty();
                return unsettled
                    .then(|| source_result(true, commit_in_doubt_warning(&report.errors), source, worker));
            }
            Some(match writer.as_ref() == Some(binding) {
                true => source_success(source, worker),
                false => source_result(true, previous_writer_warning(writer.as_ref()), source, worker),
            })
        }
        ExpectedReport::Running { revision, resume_serial } => {
            let report =
                report.filter(|r| r.task_revision == *revision && r.resume_serial >= *resume_serial)?;
            match report.stage() {
                Stage::Running | Stage::Finished if report.errors.is_empty() => {
                    Some(source_success(source, worker))
                }
                Stage::Running | Stage::Finished => {
                    Some(source_result(true, worker_errors(&report.errors).to_string(), source, worker))
                }
                Stage::Paused if !report.errors.is_empty() => {
                    Some(source_failure(worker_errors(&report.errors).to_string(), source, worker))
                }
                _ => None,
            }
        }
        ExpectedReport::Received { revision, resume_serial } => {
            let taken = report.filter(|r| r.task_revision == *revision && r.resume_serial >= *resume_serial);
            taken.map(|_| source_success(source, worker))
        }
        ExpectedReport::Paused { revision } => {
            let report = report.filter(|r| r.task_revision == *revision)?;
            let paused = matches!(report.stage(), Stage::Paused | Stage::Finished);
            paused.then(|| match report.errors.is_empty() {
                true => source_success(source, worker),
                false => source_result(true, worker_errors(&report.errors).to_string(), source, worker),
            })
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
