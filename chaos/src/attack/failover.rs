//! Decides whether a successor has taken over while the leader or a source's owner did not respond.
//!
//! Rows that arrive after a fault has ended prove nothing about failover, because the member itself may have returned.
//! These types therefore follow each role while the fault lasts. They use no clock or socket.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_proto::{
    MasterRole,
    pb::{GetOverviewResponse, MasterView, SubtaskState, WorkerView},
};

/// A member that is silent for this long does not respond. Workers report every second.
pub(super) const SILENCE: Duration = Duration::from_secs(3);
/// A worker's start time is derived from its uptime, so it varies slightly.
const START_TIME_TOLERANCE_MS: u64 = 1000;
/// A single probe may fail by chance, so a lost majority must show in this many.
const PROBES_FOR_LOST_MAJORITY: u32 = 2;

/// The result of the failover of one role during a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failover {
    /// The member has kept responding.
    NotNeeded,
    /// The fault has taken the majority of the masters, or all workers, so no successor was expected.
    Outage(String),
    /// A successor has taken over while the member did not respond.
    Succeeded(String),
    Unconfirmed(String),
    Failed(String),
}

/// The result of one request for the overview.
pub(super) struct OverviewPoll {
    pub requested: Instant,
    pub finished: Instant,
    /// `None` if no master has a leader, or none responds.
    pub overview: Option<GetOverviewResponse>,
}

/// The result of one direct request to each master.
pub(super) struct MasterProbe {
    pub requested: Instant,
    pub finished: Instant,
    pub responding: BTreeSet<String>,
}

/// How many probe rows of a source were written, and how many have reached the target.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowCounts {
    pub written: u64,
    pub arrived: u64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum LeaderState {
    /// The last overview was requested at this time, and has shown a leader.
    Leading(Instant),
    /// Since this time, the leader does not respond to direct requests.
    Down(Instant),
    /// Since this time, no overview shows a leader, but the leader is not known to be down.
    Missing(Instant),
}

/// Follows the leader through one fault.
pub(super) struct LeaderWatch {
    leader: String,
    term: u64,
    voters: usize,
    /// The voters that were online before the fault.
    online: BTreeSet<String>,
    state: LeaderState,
    /// The voters that responded to the last probe. `None` if the masters cannot be probed one by one.
    responding: Option<BTreeSet<String>>,
    probes_without_majority: u32,
    result: Option<Failover>,
}

impl LeaderWatch {
    pub(super) fn new(before: &GetOverviewResponse, begun: Instant) -> Self {
        Self {
            leader: before.leader.clone(),
            term: highest_term(before),
            voters: voters(before).count(),
            online: voters(before).filter(|master| master.online).map(|master| master.name.clone()).collect(),
            state: LeaderState::Leading(begun),
            responding: None,
            probes_without_majority: 0,
            result: None,
        }
    }

    pub(super) fn observe_probe(&mut self, probe: &MasterProbe) {
        if self.result.is_some() {
            return;
        }
        let responding: BTreeSet<String> = probe.responding.intersection(&self.online).cloned().collect();

        if responding.contains(&self.leader) {
            if matches!(self.state, LeaderState::Down(since) if probe.requested >= since) {
                self.result = Some(self.returned());
            }
        } else {
            if !matches!(self.state, LeaderState::Down(_)) {
                self.state = LeaderState::Down(probe.finished);
            }
            if responding.len() < self.quorum() {
                self.probes_without_majority += 1;
            }
            if self.probes_without_majority >= PROBES_FOR_LOST_MAJORITY {
                self.result = Some(self.lost_majority(responding.len()));
            }
        }
        self.responding = Some(responding);
    }

    pub(super) fn observe_overview(&mut self, poll: &OverviewPoll) {
        if self.result.is_some() {
            return;
        }
        let Some(now) = &poll.overview else {
            // A load balancer may lose single requests when any master exits.
            if matches!(self.state, LeaderState::Leading(seen) if poll.finished - seen >= SILENCE) {
                self.state = LeaderState::Missing(poll.finished);
            }
            return;
        };

        let is_replaced = now.leader != self.leader;
        let is_online = voters(now).any(|master| master.name == self.leader && master.online);
        // A successor that needs the previous leader for its majority has replaced nobody.
        let others = voters(now).filter(|master| master.online && master.name != self.leader).count();
        let is_down = !is_online || matches!(self.state, LeaderState::Down(_));
        if is_replaced && is_down && others >= self.quorum() {
            let text = format!("{} led while {} did not respond", now.leader, self.leader);
            self.result = Some(Failover::Succeeded(text));
            return;
        }

        match self.state {
            // Without probes, only the term shows that the leader has restarted between two responses.
            LeaderState::Leading(_)
                if !is_replaced && self.responding.is_none() && highest_term(now) > self.term =>
            {
                self.result = Some(self.returned());
            }
            // After a handover, the previous leader may be about to exit, and to take the majority with it.
            LeaderState::Leading(_) if is_online && (!is_replaced || others >= self.quorum()) => {
                self.state = LeaderState::Leading(poll.requested)
            }
            LeaderState::Missing(since) if is_online && poll.requested >= since => {
                self.result = Some(self.returned());
            }
            // The probes show when a leader that is down returns.
            _ => {}
        }
    }

    /// Returns whether the result is known, or the leader has still responded after `since`.
    pub(super) fn is_settled(&self, since: Instant) -> bool {
        self.result.is_some() || matches!(self.state, LeaderState::Leading(seen) if seen >= since)
    }

    /// Returns whether the leader has stayed, or has a successor.
    pub(super) fn has_survived(&self) -> bool {
        match &self.result {
            Some(result) => matches!(result, Failover::Succeeded(_)),
            None => matches!(self.state, LeaderState::Leading(_)),
        }
    }

    /// Returns the result at the end of the fault. `timeout` is the wait for a successor, if it has expired.
    pub(super) fn finish(self, timeout: Option<Duration>) -> Failover {
        let quorum = self.quorum();
        let leader = self.leader;
        if let Some(result) = self.result {
            return result;
        }

        let responding = self.responding.unwrap_or_default();
        match (self.state, timeout) {
            (LeaderState::Leading(_), _) => Failover::NotNeeded,
            (_, None) => {
                Failover::Unconfirmed(format!("the fault was ended before a successor of {leader} led"))
            }
            (LeaderState::Down(_), Some(timeout)) if responding.len() >= quorum => Failover::Failed(format!(
                "no master replaced the leader {leader} within {} s, although a majority was running ({}). Check \
                 that these masters reach each other's peer port, and run `dmctl doctor`",
                timeout.as_secs(),
                Vec::from_iter(responding).join(", ")
            )),
            (_, Some(timeout)) => Failover::Unconfirmed(format!(
                "no master replaced the leader {leader} within {} s, and a majority may have been unavailable. If \
                 the fault is meant to take the majority away, list it in `outages`",
                timeout.as_secs()
            )),
        }
    }

    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    fn returned(&self) -> Failover {
        Failover::Unconfirmed(format!(
            "the leader {} responded again before another master led. Use a command that keeps it down until the \
             command in [heal] runs",
            self.leader
        ))
    }

    fn lost_majority(&self, responding: usize) -> Failover {
        let taken = self.online.len() - responding;
        let is_too_much_for_any_cluster = taken > 1 && self.voters - taken < self.quorum();
        if is_too_much_for_any_cluster {
            return Failover::Outage(format!("the fault took {taken} of {} masters away", self.voters));
        }
        Failover::Unconfirmed(format!(
            "no master could replace the leader {}, because only {responding} of {} were left",
            self.leader, self.voters
        ))
    }
}

/// Follows the owner of one source through one fault.
pub(super) struct OwnerWatch {
    source: String,
    owner: WorkerView,
    /// The workers that were online before the fault.
    online_workers: usize,
    /// The owner is known to have responded at this time, or to have handed the source over.
    responded: Instant,
    /// Set once the owner is down. A successor must deliver a probe row with a higher number.
    rows_before_successor: Option<u64>,
    successor: Option<String>,
    result: Option<Failover>,
}

impl OwnerWatch {
    /// Returns `None` if the source has no owner.
    pub(super) fn new(source: &str, before: &GetOverviewResponse, begun: Instant) -> Option<Self> {
        let owner = before.workers.iter().find(|worker| worker.sources.iter().any(|id| id == source))?;
        Some(Self {
            source: source.to_owned(),
            owner: owner.clone(),
            online_workers: before.workers.iter().filter(|worker| worker.online).count(),
            responded: begun,
            rows_before_successor: None,
            successor: None,
            result: None,
        })
    }

    /// `rows` are the counts when the response arrived.
    pub(super) fn observe_overview(&mut self, poll: &OverviewPoll, rows: RowCounts) {
        if self.result.is_some() {
            return;
        }
        let Some(now) = &poll.overview else { return };
        let Some(subtask) = now.subtasks.iter().find(|subtask| subtask.source == self.source) else { return };

        let worker = now.workers.iter().find(|worker| worker.name == self.owner.name && worker.online);
        let is_owner = subtask.worker == self.owner.name;
        let report_age = Duration::from_millis(subtask.report_age_ms);
        let has_report = subtask.state() != SubtaskState::StateUnknown;

        // A long lease keeps a frozen worker online, so the age of its report counts too.
        let is_down = worker.is_none() || (is_owner && report_age >= SILENCE);
        if !is_down {
            // A new leader lists workers as online before it has heard from them.
            let is_heard = worker.is_some_and(|worker| worker.started_ms > 0 || self.owner.started_ms == 0);
            let has_returned = self.rows_before_successor.is_some() && is_heard;
            if has_returned || worker.is_some_and(|worker| has_restarted(&self.owner, worker)) {
                self.result = Some(Failover::Unconfirmed(format!(
                    "worker {} responded again before another worker delivered rows of {}. Use a command that keeps \
                     it down until the command in [heal] runs",
                    self.owner.name, self.source
                )));
            } else if has_report && !subtask.worker.is_empty() {
                self.responded = poll.requested.checked_sub(report_age).unwrap_or(self.responded);
            }
            return;
        }

        if self.online_workers > 1 && now.workers.iter().all(|worker| !worker.online) {
            self.result = Some(Failover::Outage("the fault took all workers away".to_owned()));
            return;
        }

        let threshold = self.rows_before_successor.get_or_insert(rows.written);
        let is_running = matches!(subtask.state(), SubtaskState::Replicating | SubtaskState::Loading);
        let is_taken_over = !is_owner && !subtask.worker.is_empty() && is_running;
        if self.successor.is_none() && is_taken_over {
            // An owner that has lost only the masters delivers rows until the takeover.
            *threshold = rows.arrived.max(*threshold);
            self.successor = Some(subtask.worker.clone());
        }

        if let Some(successor) = &self.successor
            && rows.arrived > *threshold
        {
            self.result = Some(Failover::Succeeded(format!(
                "{successor} delivered rows of {} while {} did not respond",
                self.source, self.owner.name
            )));
        }
    }

    /// Returns whether the result is known, or the owner has still responded after `since`.
    pub(super) fn is_settled(&self, since: Instant) -> bool {
        self.result.is_some() || (self.rows_before_successor.is_none() && self.responded >= since)
    }

    /// Returns the result at the end of the fault. `timeout` is the wait for a successor, if it has expired under a
    /// leader.
    pub(super) fn finish(self, timeout: Option<Duration>) -> Failover {
        if let Some(result) = self.result {
            return result;
        }
        if self.rows_before_successor.is_none() {
            return Failover::NotNeeded;
        }

        let source = self.source;
        let owner = self.owner.name;
        let Some(timeout) = timeout else {
            return Failover::Unconfirmed(format!(
                "the fault was ended before a successor of worker {owner} delivered rows of {source}"
            ));
        };
        let advice = if self.online_workers > 1 {
            "Run `dmctl doctor`, and check that the other workers reach the source and the target"
        } else {
            "The cluster has no other worker: start a dm-worker on another host"
        };
        Failover::Failed(format!(
            "no other worker delivered rows of {source} within {} s while {owner} did not respond. {advice}",
            timeout.as_secs()
        ))
    }
}

/// Returns whether `now` is a later process of the worker than `before`.
pub(super) fn has_restarted(before: &WorkerView, now: &WorkerView) -> bool {
    before.started_ms > 0 && now.started_ms > before.started_ms + START_TIME_TOLERANCE_MS
}

/// Returns the masters that count for the majority.
pub(super) fn voters(overview: &GetOverviewResponse) -> impl Iterator<Item = &MasterView> {
    overview.masters.iter().filter(|master| master.role != MasterRole::Learner.as_str())
}

fn highest_term(overview: &GetOverviewResponse) -> u64 {
    overview.masters.iter().map(|master| master.term).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::SubtaskView;

    use super::*;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(30));

    fn masters(leader: &str, online: &[&str], term: u64) -> GetOverviewResponse {
        let master = |name: &str| MasterView {
            name: name.to_owned(),
            online: online.contains(&name),
            term,
            ..Default::default()
        };
        let masters = ["m1", "m2", "m3"].map(master).to_vec();
        GetOverviewResponse { leader: leader.to_owned(), masters, ..Default::default() }
    }

    fn poll(at: Instant, overview: Option<GetOverviewResponse>) -> OverviewPoll {
        OverviewPoll { requested: at, finished: at, overview }
    }

    fn probe(at: Instant, names: &[&str]) -> MasterProbe {
        let responding = names.iter().map(|name| (*name).to_owned()).collect();
        MasterProbe { requested: at, finished: at, responding }
    }

    #[test]
    fn a_successor_that_needs_the_previous_leader_does_not_count() {
        let now = Instant::now();
        let mut watch = LeaderWatch::new(&masters("m1", &["m1", "m2", "m3"], 1), now);
        watch.observe_probe(&probe(now, &["m2", "m3"]));
        watch.observe_overview(&poll(now, Some(masters("m2", &["m1", "m2"], 2))));
        assert!(matches!(watch.finish(TIMEOUT), Failover::Failed(_)));
    }

    #[test]
    fn a_cluster_without_a_spare_master_has_no_expected_outage() {
        let now = Instant::now();
        let result = |online: &[&str]| {
            let mut watch = LeaderWatch::new(&masters("m1", online, 1), now);
            watch.observe_probe(&probe(now, &["m3"]));
            watch.observe_probe(&probe(now, &["m3"]));
            watch.finish(None)
        };
        assert!(matches!(result(&["m1", "m3"]), Failover::Unconfirmed(_)));
        assert!(matches!(result(&["m1", "m2", "m3"]), Failover::Outage(_)));
    }

    #[test]
    fn behind_a_load_balancer_a_missing_or_reelected_leader_is_unconfirmed() {
        let now = Instant::now();
        let all = ["m1", "m2", "m3"];
        let result = |polls: &[OverviewPoll]| {
            let mut watch = LeaderWatch::new(&masters("m1", &all, 1), now);
            polls.iter().for_each(|poll| watch.observe_overview(poll));
            watch.finish(TIMEOUT)
        };
        assert!(matches!(result(&[poll(now + SILENCE, None)]), Failover::Unconfirmed(_)));
        assert!(matches!(result(&[poll(now, Some(masters("m1", &all, 2)))]), Failover::Unconfirmed(_)));
        assert_eq!(result(&[poll(now, None), poll(now, Some(masters("m1", &all, 1)))]), Failover::NotNeeded);
        let replaced = poll(now + SILENCE, Some(masters("m2", &["m2", "m3"], 2)));
        assert!(matches!(result(&[poll(now + SILENCE, None), replaced]), Failover::Succeeded(_)));
    }

    #[test]
    fn only_rows_after_the_takeover_and_before_the_owners_return_count() {
        let now = Instant::now();
        let workers = |owner: &str, is_first_online: bool| {
            let worker = |name: &str, online| WorkerView {
                name: name.to_owned(),
                online,
                sources: if name == owner { vec!["s".to_owned()] } else { Vec::new() },
                ..Default::default()
            };
            let subtask = SubtaskView {
                source: "s".to_owned(),
                worker: owner.to_owned(),
                state: SubtaskState::Replicating.into(),
                ..Default::default()
            };
            GetOverviewResponse {
                workers: vec![worker("w1", is_first_online), worker("w2", true)],
                subtasks: vec![subtask],
                ..Default::default()
            }
        };
        let result = |steps: &[(&str, bool, u64)]| {
            let mut watch = OwnerWatch::new("s", &workers("w1", true), now).unwrap();
            for (owner, is_online, rows) in steps {
                let rows = RowCounts { written: *rows, arrived: *rows };
                watch.observe_overview(&poll(now, Some(workers(owner, *is_online))), rows);
            }
            watch.finish(TIMEOUT)
        };
        assert!(matches!(result(&[("", false, 1), ("w2", false, 5)]), Failover::Failed(_)));
        assert!(matches!(result(&[("w2", false, 5), ("w2", true, 6)]), Failover::Unconfirmed(_)));
        assert!(matches!(result(&[("w2", false, 5), ("w2", false, 6)]), Failover::Succeeded(_)));
        assert_eq!(result(&[("w2", true, 6)]), Failover::NotNeeded);
    }
}
