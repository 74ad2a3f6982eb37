//! Waits until workers report that they do what has been committed.
use std::time::Duration;

use dm_proto::{
    error::{Code, Error},
    pb::CommonWorkerResponse,
    worker::{ProcessError, Stage},
};
use dm_state::Binding;
use futures::future::join_all;
use tokio::time::Instant;

use super::rows::{bad, good, row, worker_errors};
use crate::{context::LeaderContext, leader::Observation, problem::Problem};

/// What a worker is expected to report of one subtask.
#[derive(Clone, Debug)]
pub enum Expected {
    /// This start, and this resume of it, runs or has finished.
    Running {
        /// Start that is meant.
        revision: u64,
        /// Resume that is meant.
        resume_serial: u64,
    },
    /// Its worker has got this resume, whether it succeeds or not.
    Received {
        /// Start that is meant.
        revision: u64,
        /// Resume that is meant.
        resume_serial: u64,
    },
    /// It is paused.
    Paused {
        /// Start that is meant.
        revision: u64,
    },
    /// The owner has carried out the assignment of this log index and has no such subtask any more.
    Stopped {
        /// Log index of the command.
        index: u64,
        /// The only process that could write when the command was given; `None` when that was not certain. When another process answers, the
        /// former one may not have learned that the task is stopped.
        writer: Option<Binding>,
    },
}

/// One row per source, in order; each waits until it is as expected, has failed, or the deadline has passed.
pub async fn wait_for(
    ctx: &LeaderContext,
    task: &str,
    expected: Vec<(String, Expected)>,
    deadline: Duration,
) -> Result<Vec<CommonWorkerResponse>, Problem> {
    let until = Instant::now() + deadline;
    let waits = expected.iter().map(|(source, expected)| wait_for_one(ctx, task, source, expected, until));
    join_all(waits).await.into_iter().collect()
}

async fn wait_for_one(
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    expected: &Expected,
    until: Instant,
) -> Result<CommonWorkerResponse, Problem> {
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
                    return Ok(bad(format!("{source} relevant worker-client not found"), source, ""));
                }
            }
            Some(binding) => {
                unbound_since = None;
                if let Some(row) = ctx
                    .owner(binding)
                    .and_then(|observation| judge(&observation, ctx, task, source, binding, expected))
                {
                    return Ok(row);
                }
            }
        }
        if now >= until {
            let error = Error::new(Code::StageNotReached, "fail to get expected result");
            return Ok(bad(error.to_string(), source, &worker));
        }
        // Time changes the worker's condition without an observation, so it is checked at each tick.
        let tick = (now + Duration::from_millis(100)).min(until);
        let _ = tokio::time::timeout_at(tick, observed.changed()).await;
    }
}

fn judge(
    observation: &Observation,
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    binding: &Binding,
    expected: &Expected,
) -> Option<CommonWorkerResponse> {
    let report = observation.subtask(source, binding.epoch, task);
    let worker = &binding.worker;
    match expected {
        Expected::Stopped { index, writer } => {
            if !observation.has_assignment(ctx.leader.term, *index) {
                return None;
            }
            if let Some(report) = report.filter(|r| !r.released) {
                let unsettled = report.stage() == Stage::Stopping && !report.errors.is_empty();
                return unsettled.then(|| row(true, may_arrive(&report.errors), source, worker));
            }
            Some(match writer.as_ref() == Some(binding) {
                true => good(source, worker),
                false => row(true, not_told(writer.as_ref()), source, worker),
            })
        }
        Expected::Running { revision, resume_serial } => {
            let report =
                report.filter(|r| r.task_revision == *revision && r.resume_serial >= *resume_serial)?;
            match report.stage() {
                Stage::Running | Stage::Finished if report.errors.is_empty() => Some(good(source, worker)),
                Stage::Running | Stage::Finished => {
                    Some(row(true, worker_errors(&report.errors).to_string(), source, worker))
                }
                Stage::Paused if !report.errors.is_empty() => {
                    Some(bad(worker_errors(&report.errors).to_string(), source, worker))
                }
                _ => None,
            }
        }
        Expected::Received { revision, resume_serial } => {
            let taken = report.filter(|r| r.task_revision == *revision && r.resume_serial >= *resume_serial);
            taken.map(|_| good(source, worker))
        }
        Expected::Paused { revision } => {
            let report = report.filter(|r| r.task_revision == *revision)?;
            let paused = matches!(report.stage(), Stage::Paused | Stage::Finished);
            paused.then(|| match report.errors.is_empty() {
                true => good(source, worker),
                false => row(true, worker_errors(&report.errors).to_string(), source, worker),
            })
        }
    }
}

fn may_arrive(errors: &[ProcessError]) -> String {
    format!(
        "stopped, but the target was lost while a transaction was being committed: it may still arrive there, until the \
         target has ended the connection. {}",
        worker_errors(errors)
    )
}

fn not_told(writer: Option<&Binding>) -> String {
    let who = writer.map_or("a former worker".to_owned(), |b| format!("the former worker {}", b.worker));
    format!(
        "stopped, but {who} of this source could not be told: unless its process has ended, it may go on writing to the \
         target until a master reaches it again, or `master-loss-grace` is over"
    )
}
