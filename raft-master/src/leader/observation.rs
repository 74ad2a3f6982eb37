//! What the leader has observed of one worker process.
use std::{collections::BTreeMap, sync::Arc, time::Instant};

use dm_proto::{
    UnitKind,
    worker::{Report, SourceReport, Stage, SubtaskReport},
};
use dm_state::Condition;
use tonic::transport::Channel;

use super::{binlog_end_requests::BinlogEndRequests, lease::Lease};

/// State of the connection to the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// There is no session, for an unknown reason.
    Down,
    /// A session is open.
    Open,
    /// The process has exited: connections are refused, or another process responds at the address.
    Gone,
}

/// How a message of the worker relates to the leader's pings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PingState {
    /// No ping is waiting for a response.
    Idle,
    /// The ping that was sent at this time is still unacknowledged.
    Pending(Instant),
    /// The message acknowledges the ping that was sent at this time.
    Acknowledged(Instant),
}

/// Observed state of one worker process.
#[derive(Clone, Debug)]
pub struct Observation {
    /// Identifies the worker process.
    pub incarnation: u64,
    /// The process counts as dead while this lease is expired.
    pub lease: Lease,
    /// When the process started. `None` before its hello, and for versions that do not report their uptime.
    pub started: Option<Instant>,
    /// The checkpoint format that the process has reported, or 0 if it has not reported one yet.
    pub checkpoint_format: u32,
    /// Whether the process supports diffs. `None` before its hello.
    pub runs_diffs: Option<bool>,
    /// Whether the process supports cutovers and `objects`. `None` before its hello.
    pub runs_cutovers: Option<bool>,
    /// The latest format of a cutover's plan that the worker can read, once its session has opened.
    pub cutover_format: Option<u32>,
    /// Whether the process has presented a worker-only certificate. It is true until a connection shows otherwise.
    pub is_worker_only: bool,
    /// The `user@host:port` of each credential in the configuration of the process, by name. Empty before its hello.
    pub credentials: Arc<BTreeMap<String, String>>,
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
    pub fn unknown(incarnation: u64, lease: Lease) -> Self {
        Self {
            incarnation,
            lease,
            started: None,
            checkpoint_format: 0,
            runs_diffs: None,
            runs_cutovers: None,
            cutover_format: None,
            is_worker_only: true,
            credentials: Arc::default(),
            last_heard: None,
            link: LinkState::Down,
            report: None,
            channel: None,
            end_requests: None,
            computed_index: 0,
            sent_revision: 0,
        }
    }

    /// Renews the lease for a message that arrives `now`, and stores the report if the message has one.
    pub fn record_message(&mut self, report: Option<Report>, ping: PingState, now: Instant) {
        // A worker that does not respond to pings receives nothing, so its reports must not renew the lease.
        let alive_at = if let PingState::Pending(sent) = ping { sent } else { now };
        self.last_heard = Some(alive_at);
        if let Some(report) = report {
            self.report = Some((Arc::new(report), alive_at));
        }

        self.lease.renew(alive_at, now);
        if let PingState::Acknowledged(sent) = ping {
            self.lease.record_round_trip(sent, now);
        }

        // A pending ping may be slower than all recorded round trips, so the lease is not adapted until it returns.
        if !matches!(ping, PingState::Pending(_)) {
            self.lease.adapt();
        }
        if self.needs_full_lease() {
            self.lease.extend_to_full(now);
        }
    }

    /// Returns whether the worker is still receiving or persisting an assignment, which delays its pings, or is doing
    /// work that a needless move would discard.
    fn needs_full_lease(&self) -> bool {
        let Some((report, _)) = &self.report else { return true };
        report.obeyed.as_ref().is_none_or(|obeyed| obeyed.revision < self.sent_revision)
            || report.sources.iter().flat_map(|source| &source.subtasks).any(is_costly_to_move)
    }

    /// Returns whether the process counts as live, dead, released or unknown at `now`.
    pub fn condition(&self, now: Instant) -> Condition {
        if self.report.as_ref().is_some_and(|(report, _)| report.leaving) {
            return Condition::Released;
        }
        if self.lease.is_expired(now) {
            return Condition::Dead;
        }
        match self.link {
            LinkState::Gone => Condition::Dead,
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

/// Returns whether a move would lose the snapshot of a full load, or kill a running DDL statement.
fn is_costly_to_move(subtask: &SubtaskReport) -> bool {
    subtask.stage() == Stage::Running
        && (subtask.unit().is_some_and(UnitKind::copies_tables)
            || subtask.sync.as_ref().is_some_and(|sync| !sync.blocking_ddl.is_empty()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dm_proto::worker::{Authority, SyncProgress};

    use super::*;
    use crate::settings::LivenessTimeouts;

    fn observation(start: Instant) -> Observation {
        Observation::unknown(1, Lease::new(LivenessTimeouts::default(), start))
    }

    #[test]
    fn a_worker_is_dead_when_its_lease_expires() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut observation = observation(start);
        assert_eq!(observation.condition(at(2999)), Condition::Unknown);
        assert_eq!(observation.condition(at(3000)), Condition::Dead, "one lease without a session");
        observation.link = LinkState::Open;
        observation.record_message(None, PingState::Idle, at(5000));
        assert_eq!(observation.condition(at(5001)), Condition::Live);
        observation.link = LinkState::Down;
        assert_eq!(
            observation.condition(at(6000)),
            Condition::Unknown,
            "a lost connection does not prove a failure"
        );
        assert_eq!(observation.condition(at(8000)), Condition::Dead);
    }

    #[test]
    fn a_refused_connection_means_dead_at_once() {
        let start = Instant::now();
        let observation = Observation { link: LinkState::Gone, ..observation(start) };
        assert_eq!(observation.condition(start), Condition::Dead);
    }

    #[test]
    fn a_load_a_ddl_statement_and_a_new_assignment_keep_the_full_lease() {
        let lease_ms = |unit: UnitKind, ddl: &str, sent_revision| {
            let subtask = SubtaskReport {
                stage: Stage::Running.into(),
                unit: unit.as_str().into(),
                sync: Some(SyncProgress { blocking_ddl: ddl.into(), ..Default::default() }),
                ..Default::default()
            };
            let report = Report {
                obeyed: Some(Authority { revision: 7, ..Default::default() }),
                sources: vec![SourceReport { subtasks: vec![subtask], ..Default::default() }],
                ..Default::default()
            };
            let now = Instant::now();
            let mut observation = Observation { sent_revision, ..observation(now) };
            observation.record_message(None, PingState::Acknowledged(now), now);
            observation.record_message(Some(report), PingState::Idle, now);
            observation.lease.duration().as_millis()
        };
        assert_eq!(lease_ms(UnitKind::Sync, "", 7), 1000);
        assert_eq!(lease_ms(UnitKind::Load, "", 7), 3000);
        assert_eq!(lease_ms(UnitKind::Sync, "ALTER TABLE t FORCE", 7), 3000);
        assert_eq!(lease_ms(UnitKind::Sync, "", 8), 3000);
    }
}
