//! Follows a cutover until its stage is settled.

use super::{CutoverClient, cutover_command, describe_stage, is_same_state};
use crate::failure::Failure;
use dm_proto::error::{Code, Error};
use dm_proto::error_text::has_code;
use dm_proto::pb::{Cutover, CutoverEvent, ProcessError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long the master holds a request. It responds immediately when the timeline grows.
const POLL_WAIT_MS: u32 = 500;
/// How long a stage may report errors before dmctl gives up, unless `--rpc-timeout` is shorter.
const MAX_FAILING_TIME: Duration = Duration::from_secs(60);

/// A change that the user should see immediately.
pub(crate) enum CutoverUpdate<'a> {
    Event(&'a CutoverEvent),
    /// The current stage has failed, and is being retried.
    Error(&'a ProcessError),
    UndoRequested,
    UndoFailed(Failure),
}

/// The history of a cutover since the last entry of its timeline.
struct StageWatch {
    since: Instant,
    failing_since: Option<Instant>,
    shown_error: Option<ProcessError>,
}

impl StageWatch {
    fn new() -> Self {
        Self { since: Instant::now(), failing_since: None, shown_error: None }
    }
}

impl CutoverClient {
    /// Passes the changes of switch `id` to `show` until its stage is settled. If `cancel` receives a message,
    /// requests that the switch is undone, and continues to wait.
    pub(crate) async fn follow(
        &mut self,
        id: u64,
        mut cancel: Option<oneshot::Receiver<()>>,
        show: impl Fn(CutoverUpdate<'_>),
    ) -> Result<Cutover, Failure> {
        self.report.planned_servers = None;
        let mut known_events = 0;
        let mut watch = StageWatch::new();
        loop {
            let cutover = tokio::select! {
                biased;
                Some(()) = async { cancel.as_mut()?.await.ok() } => {
                    cancel = None;
                    show(CutoverUpdate::UndoRequested);
                    if let Err(failure) = self.undo().await {
                        show(CutoverUpdate::UndoFailed(failure));
                    }
                    continue;
                }
                cutover = self.poll(known_events as u32, POLL_WAIT_MS) => cutover?,
            };
            // A receiver must not be polled again after its sender was dropped.
            if cancel.as_ref().is_some_and(oneshot::Receiver::is_terminated) {
                cancel = None;
            }
            if cutover.id != id {
                return Err(replaced_error(&self.report.task).into());
            }

            for event in cutover.timeline.iter().skip(known_events) {
                show(CutoverUpdate::Event(event));
                watch = StageWatch::new();
            }
            known_events = cutover.timeline.len();
            if cutover.stage().is_settled() {
                return Ok(cutover);
            }

            if let Some(error) = &self.report.error
                && watch.shown_error.as_ref() != Some(error)
            {
                show(CutoverUpdate::Error(error));
                watch.shown_error = Some(error.clone());
                watch.failing_since.get_or_insert_with(Instant::now);
            }
            if self.is_stalled(&cutover, &watch) {
                return Err(stalled_error(&cutover, watch.shown_error).into());
            }
        }
    }

    /// Undoes the running switch if that is still possible, and follows it until one side accepts writes.
    pub(crate) async fn settle(&mut self, show: impl Fn(CutoverUpdate<'_>)) -> Result<Cutover, Failure> {
        let cutover = self.fetch().await?;
        if cutover.stage().can_undo()
            && let Err(failure) = self.undo().await
        {
            show(CutoverUpdate::UndoFailed(failure));
        }
        self.follow(cutover.id, None, show).await
    }

    /// Waits until the task's last switch is no longer `known`, or is in another stage. Returns the new state, which is
    /// empty if the task has been removed.
    pub(crate) async fn wait_for_change(&mut self, known: &Cutover) -> Cutover {
        let mut known_events = known.timeline.len();
        loop {
            match self.poll(known_events as u32, POLL_WAIT_MS).await {
                Ok(current) if !is_same_state(&current, known) => return current,
                Ok(current) => known_events = current.timeline.len(),
                Err(failure) if has_code(&failure.text(), Code::TaskNotFound) => return Cutover::default(),
                // The request that follows the wait reports the failure if it lasts.
                Err(_) => tokio::time::sleep(Duration::from_millis(POLL_WAIT_MS.into())).await,
            }
        }
    }

    fn is_stalled(&self, cutover: &Cutover, watch: &StageWatch) -> bool {
        let switch_timeout = cutover.options.clone().unwrap_or_default().timeout();
        match watch.failing_since {
            Some(since) if self.report.error.is_some() => {
                since.elapsed() >= self.rpc_timeout.min(MAX_FAILING_TIME)
            }
            _ => watch.since.elapsed() >= self.rpc_timeout.saturating_add(switch_timeout),
        }
    }
}

fn replaced_error(task: &str) -> Error {
    let message = format!("the switch of task {task} was replaced or removed before its result was read");
    let advice = format!("`{}` shows which side is in charge.", cutover_command(task, "--status"));
    Code::CutoverFailed.error(message).with_workaround(advice)
}

fn stalled_error(cutover: &Cutover, cause: Option<ProcessError>) -> Error {
    let task = &cutover.task;
    let stage = cutover.stage().label();
    let advice = format!(
        "{} The cluster keeps retrying without dmctl. Fix the cause, and check the result with `{}`.",
        describe_stage(cutover),
        cutover_command(task, "--status")
    );
    let error = Code::CutoverFailed.error(format!("the cutover of task {task} is stalled in stage {stage}"));
    error.with_cause(cause.unwrap_or_default().message).with_workaround(advice)
}
