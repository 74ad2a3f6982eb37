//! The observed status of a source and its subtasks.
//!
//! `query-status`, `/api/v1/progress`, `validation status` and the overview read worker reports through [`ObservedSource`].
//! The other HTTP endpoints only change the encoding of the response of `query-status`.
use std::time::{Duration, Instant};

use dm_proto::{
    pb::RelayStatus,
    status::{ObservedSubtask, relay_status},
    worker::SourceReport,
};
use dm_state::{Binding, State};

use crate::{context::LeaderContext, leader::Observation};

/// A report of this age is stale. Workers report at least once per second.
const MAX_REPORT_AGE: Duration = Duration::from_secs(3);

/// What the leader knows about a bound source at one instant.
pub struct ObservedSource<'a> {
    /// The ID of the source.
    pub id: &'a str,
    /// The worker process that serves the source.
    pub binding: Binding,
    /// False once the scheduler considers the worker dead.
    pub is_alive: bool,
    /// The age of the worker's last report, or `None` if it has not reported to this leader.
    pub report_age: Option<Duration>,
    /// Whether the worker read the end position of the binlog after the status was requested. No subtask is `synced` until
    /// this is set.
    pub end_confirmed: bool,
    observation: Option<Observation>,
}

impl<'a> ObservedSource<'a> {
    /// Captures the status of source `id`. Returns `None` unless it is bound to the latest process of a worker.
    pub fn capture(ctx: &LeaderContext, state: &State, id: &'a str) -> Option<Self> {
        let binding = state.binding(id).filter(|binding| state.binding_is_current(binding))?.clone();
        let is_alive = !ctx.is_dead(&binding);
        let observation = ctx.owner(&binding);
        let report = observation.as_ref().and_then(|observation| observation.report.as_ref());
        let report_age = report.map(|(_, received)| Instant::now().saturating_duration_since(*received));
        Some(Self { id, binding, is_alive, report_age, end_confirmed: false, observation })
    }

    /// Returns true if this leader has started to monitor the worker process.
    pub fn is_monitored(&self) -> bool {
        self.observation.is_some()
    }

    /// Returns true if the worker's last report is recent enough to describe the present.
    pub fn is_fresh(&self) -> bool {
        self.report_age.is_some_and(|age| age < MAX_REPORT_AGE)
    }

    /// Returns the worker's last report on the source, if it was made in the epoch of the binding.
    pub fn report(&self) -> Option<&SourceReport> {
        self.observation.as_ref()?.source(self.id, self.binding.epoch)
    }

    /// Returns true if the worker has reported that its version does not support diffs.
    pub fn lacks_diff_support(&self) -> bool {
        self.observation.as_ref().is_some_and(|observation| observation.runs_diffs == Some(false))
    }

    /// Returns the status of the relay log, if the worker keeps one.
    pub fn relay(&self) -> Option<RelayStatus> {
        self.report()?.relay.as_ref().map(relay_status)
    }

    /// Returns the status of `task` on this source, if the worker has reported on it.
    pub fn subtask(&self, task: &str) -> Option<ObservedSubtask<'_>> {
        let report = self.report()?.subtasks.iter().find(|subtask| subtask.task == task)?;
        Some(ObservedSubtask {
            source: self.id,
            report,
            is_fresh: self.is_fresh(),
            end_confirmed: self.end_confirmed,
        })
    }
}
