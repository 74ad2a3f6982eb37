//! What the leader has observed of one worker process.
use std::{sync::Arc, time::Instant};

use dm_proto::worker::{Report, SourceReport, SubtaskReport};
use dm_state::Condition;
use tonic::transport::Channel;

use super::binlog_end_requests::BinlogEndRequests;
use crate::settings::LivenessTimeouts;

/// State of the connection to the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// There is no session, for an unknown reason.
    Down,
    /// A session is open.
    Open,
    /// The process has exited. Since this time, connections are refused or another process responds at the
    /// address.
    Gone(Instant),
}

/// Observed state of one worker process.
#[derive(Clone, Debug)]
pub struct Observation {
    /// Identifies the worker process.
    pub incarnation: u64,
    /// When this leader began to observe the process.
    pub since: Instant,
    /// When the process started. `None` before its hello, and for versions that do not report their uptime.
    pub started: Option<Instant>,
    /// The checkpoint format that the process has reported, or 0 if it has not reported one yet.
    pub checkpoint_format: u32,
    /// Whether the process supports diffs. `None` before its hello.
    pub runs_diffs: Option<bool>,
    /// Whether the process supports cutovers and `objects`. `None` before its hello.
    pub runs_cutovers: Option<bool>,
    /// When the last message arrived.
    pub last_heard: Option<Instant>,
    /// The state of the connection.
    pub link: LinkState,
    /// The last report and its arrival time.
    pub report: Option<(Arc<Report>, Instant)>,
    /// The channel for RPCs outside the session stream.
    pub channel: Option<Channel>,
    /// The queue of requests for binlog end positions. `None` if the worker has no session or its version
    /// does not support them.
    pub end_requests: Option<Arc<BinlogEndRequests>>,
    /// Log index of the state from which its assignment was last computed.
    pub computed_index: u64,
    /// Revision of the assignment that this leader has sent last; 0 = none.
    pub sent_revision: u64,
}

impl Observation {
    /// Creates the observation of a process from which no message has arrived yet.
    pub fn unknown(incarnation: u64, now: Instant) -> Self {
        Self {
            incarnation,
            since: now,
            started: None,
            checkpoint_format: 0,
            runs_diffs: None,
            runs_cutovers: None,
            last_heard: None,
            link: LinkState::Down,
            report: None,
            channel: None,
            end_requests: None,
            computed_index: 0,
            sent_revision: 0,
        }
    }

    /// Returns the start of the current lease: the last message or the start of the observation, whichever is
    /// later.
    pub fn lease_start(&self) -> Instant {
        self.last_heard.unwrap_or(self.since).max(self.since)
    }

    /// Returns whether the process counts as live, dead, released or unknown at `now`.
    pub fn condition(&self, now: Instant, timeouts: LivenessTimeouts) -> Condition {
        if self.report.as_ref().is_some_and(|(report, _)| report.leaving) {
            return Condition::Released;
        }
        if now.duration_since(self.lease_start()) >= timeouts.lease {
            return Condition::Dead;
        }
        match self.link {
            LinkState::Gone(since) if now.duration_since(since) >= timeouts.restart_grace => Condition::Dead,
            LinkState::Open if self.last_heard.is_some() => Condition::Live,
            _ => Condition::Unknown,
        }
    }

    /// Returns the last report on a source, if the process made it as the owner in `epoch`.
    pub fn source(&self, source_id: &str, epoch: u64) -> Option<&SourceReport> {
        let (report, _) = self.report.as_ref()?;
        report.sources.iter().find(|s| s.source_id == source_id && s.epoch == epoch)
    }

    /// Returns the last report on a subtask, if the process made it as the owner of the source in `epoch`.
    pub fn subtask(&self, source_id: &str, epoch: u64, task: &str) -> Option<&SubtaskReport> {
        self.source(source_id, epoch)?.subtasks.iter().find(|s| s.task == task)
    }

    /// Returns true if the process has accepted the latest assignment from the leader of `term`, and that
    /// assignment reflects log index `index` or a later one.
    pub fn has_assignment(&self, term: u64, index: u64) -> bool {
        let obeyed = self.report.as_ref().and_then(|(report, _)| report.obeyed.as_ref());
        self.computed_index >= index
            && self.sent_revision > 0
            && obeyed.is_some_and(|a| a.term == term && a.revision >= self.sent_revision)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TIMEOUTS: LivenessTimeouts =
        LivenessTimeouts { lease: Duration::from_secs(3), restart_grace: Duration::from_millis(300) };

    #[test]
    fn a_worker_is_dead_when_its_lease_expires() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut observation = Observation::unknown(1, start);
        assert_eq!(observation.condition(at(2999), TIMEOUTS), Condition::Unknown);
        assert_eq!(observation.condition(at(3000), TIMEOUTS), Condition::Dead, "one lease without a session");
        observation.link = LinkState::Open;
        observation.last_heard = Some(at(5000));
        assert_eq!(observation.condition(at(5001), TIMEOUTS), Condition::Live);
        observation.link = LinkState::Down;
        assert_eq!(
            observation.condition(at(6000), TIMEOUTS),
            Condition::Unknown,
            "a lost connection does not prove a failure"
        );
        assert_eq!(observation.condition(at(8000), TIMEOUTS), Condition::Dead);
    }

    #[test]
    fn a_refused_connection_means_dead_after_the_restart_grace() {
        let start = Instant::now();
        let mut observation = Observation::unknown(1, start);
        observation.link = LinkState::Gone(start);
        assert_eq!(observation.condition(start + Duration::from_millis(299), TIMEOUTS), Condition::Unknown);
        assert_eq!(observation.condition(start + Duration::from_millis(300), TIMEOUTS), Condition::Dead);
    }
}
