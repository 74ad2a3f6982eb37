//! What the leader has observed of one worker process.
use std::{sync::Arc, time::Instant};

use dm_proto::worker::{Report, SourceReport, SubtaskReport};
use dm_state::Condition;
use tonic::transport::Channel;

use super::questions::Questions;
use crate::settings::LivenessTimeouts;

/// State of the connection to the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// There is no session, for an unknown reason.
    Down,
    /// A session is open.
    Open,
    /// The process has ended: since then connections are refused, or another process answers at the address.
    Gone(Instant),
}

/// Observed state of one worker process.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The process.
    pub incarnation: u64,
    /// When this leader began to observe it.
    pub since: Instant,
    /// When the process started; `None` where its version does not say it, or has not yet.
    pub started: Option<Instant>,
    /// The checkpoint format that it has told; 0 = none yet.
    pub checkpoint_format: u32,
    /// When its last message came.
    pub heard: Option<Instant>,
    /// Connection.
    pub link: Link,
    /// Its last report, and when that came.
    pub report: Option<(Arc<Report>, Instant)>,
    /// Connection for calls beside the session.
    pub channel: Option<Channel>,
    /// For questions where its sources' binlogs end; `None` where its version does not answer them.
    pub questions: Option<Arc<Questions>>,
    /// Log index of the state from which its assignment was last computed.
    pub computed: u64,
    /// Revision of the assignment that this leader has sent last; 0 = none.
    pub sent: u64,
}

impl Observation {
    /// A process that has not been observed yet.
    pub fn unknown(incarnation: u64, now: Instant) -> Self {
        Self {
            incarnation,
            since: now,
            started: None,
            checkpoint_format: 0,
            heard: None,
            link: Link::Down,
            report: None,
            channel: None,
            questions: None,
            computed: 0,
            sent: 0,
        }
    }

    /// Since when it has been silent.
    pub fn quiet_since(&self) -> Instant {
        self.heard.unwrap_or(self.since).max(self.since)
    }

    /// Its condition now.
    pub fn condition(&self, now: Instant, timeouts: LivenessTimeouts) -> Condition {
        if self.report.as_ref().is_some_and(|(report, _)| report.leaving) {
            return Condition::Released;
        }
        if now.duration_since(self.quiet_since()) >= timeouts.lease {
            return Condition::Dead;
        }
        match self.link {
            Link::Gone(since) if now.duration_since(since) >= timeouts.restart_grace => Condition::Dead,
            Link::Open if self.heard.is_some() => Condition::Live,
            _ => Condition::Unknown,
        }
    }

    /// The last report about a source, if the process owned it with this epoch.
    pub fn source(&self, source_id: &str, epoch: u64) -> Option<&SourceReport> {
        let (report, _) = self.report.as_ref()?;
        report.sources.iter().find(|s| s.source_id == source_id && s.epoch == epoch)
    }

    /// The last report about a subtask on that source.
    pub fn subtask(&self, source_id: &str, epoch: u64, task: &str) -> Option<&SubtaskReport> {
        self.source(source_id, epoch)?.subtasks.iter().find(|s| s.task == task)
    }

    /// Whether the process carries out the assignment that was made from the state of this log index, or a later one.
    pub fn has_assignment(&self, term: u64, index: u64) -> bool {
        let obeyed = self.report.as_ref().and_then(|(report, _)| report.obeyed.as_ref());
        self.computed >= index
            && self.sent > 0
            && obeyed.is_some_and(|a| a.term == term && a.revision >= self.sent)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TIMEOUTS: LivenessTimeouts =
        LivenessTimeouts { lease: Duration::from_secs(3), restart_grace: Duration::from_millis(300) };

    #[test]
    fn unknown_then_live_then_dead_by_silence() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut observation = Observation::unknown(1, start);
        assert_eq!(observation.condition(at(2999), TIMEOUTS), Condition::Unknown);
        assert_eq!(observation.condition(at(3000), TIMEOUTS), Condition::Dead, "one lease without a session");
        observation.link = Link::Open;
        observation.heard = Some(at(5000));
        assert_eq!(observation.condition(at(5001), TIMEOUTS), Condition::Live);
        observation.link = Link::Down;
        assert_eq!(
            observation.condition(at(6000), TIMEOUTS),
            Condition::Unknown,
            "a lost connection alone says nothing"
        );
        assert_eq!(observation.condition(at(8000), TIMEOUTS), Condition::Dead);
    }

    #[test]
    fn a_refused_connection_means_dead_after_the_restart_grace() {
        let start = Instant::now();
        let mut observation = Observation::unknown(1, start);
        observation.link = Link::Gone(start);
        assert_eq!(observation.condition(start + Duration::from_millis(299), TIMEOUTS), Condition::Unknown);
        assert_eq!(observation.condition(start + Duration::from_millis(300), TIMEOUTS), Condition::Dead);
    }
}
