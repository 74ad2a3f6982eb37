//! Watches one fault until it has shown whether the cluster fails over.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use dm_proto::pb::GetOverviewResponse;
use futures::{StreamExt as _, stream};
use tokio::time::sleep;

use super::{
    Ledger,
    failover::{Failover, LeaderWatch, MasterProbe, OverviewPoll, OwnerWatch, RowCounts, SILENCE},
    observer::{DirectMasters, Observer},
};
use crate::run::timeline::Timeline;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A pause of replication of this length is the effect of a fault, such as a frozen database.
const STALL: Duration = Duration::from_secs(3);
/// A fault without a visible effect lasts this long, which exceeds the default leases.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(10);

enum Observation {
    Overview(Box<OverviewPoll>),
    Masters(MasterProbe),
}

/// How long a fault lasts, from the end of its command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hold {
    pub at_least: Duration,
    /// The wait for a successor. `None` if the fault is a declared outage.
    pub failover_timeout: Option<Duration>,
}

/// The observations during one fault.
pub(super) struct Observed {
    /// The first visible effect.
    pub effect: Option<String>,
    /// The time from the start of the command until another master responded as the leader.
    pub new_leader_after: Option<Duration>,
    pub leader: Failover,
    pub owners: Vec<Failover>,
}

/// The state of the observation of one fault.
pub(super) struct FaultWatch<'a> {
    observer: &'a Observer<'a>,
    ledgers: &'a [Ledger<'a>],
    timeline: &'a Timeline,
    before: &'a GetOverviewResponse,
    begun: Instant,
    effect: Option<(String, Instant)>,
    new_leader_after: Option<Duration>,
    last_overview: Instant,
    /// Whether the requests for the overview have been failing for a while.
    is_leaderless: bool,
    leader: LeaderWatch,
    owners: Vec<(&'a Ledger<'a>, OwnerWatch)>,
    /// The wait for a successor, once it has expired.
    expired: Option<Duration>,
}

impl<'a> FaultWatch<'a> {
    pub(super) fn new(
        observer: &'a Observer<'a>,
        ledgers: &'a [Ledger<'a>],
        timeline: &'a Timeline,
        before: &'a GetOverviewResponse,
        begun: Instant,
    ) -> Self {
        let watch_owner =
            |ledger: &'a Ledger<'a>| Some((ledger, OwnerWatch::new(&ledger.source.id, before, begun)?));
        Self {
            observer,
            ledgers,
            timeline,
            before,
            begun,
            effect: None,
            new_leader_after: None,
            last_overview: begun,
            is_leaderless: false,
            leader: LeaderWatch::new(before, begun),
            owners: ledgers.iter().filter_map(watch_owner).collect(),
            expired: None,
        }
    }

    /// Observes the cluster until the fault can be healed. `command_ended` returns when its command has exited.
    pub(super) async fn run(
        &mut self,
        direct: &DirectMasters,
        hold: Hold,
        command_ended: impl Fn() -> Option<Instant>,
    ) {
        let observer = self.observer;
        // The two kinds of requests run independently, because each can hang for seconds during a fault.
        let overviews = stream::repeat(()).then(|()| async move {
            sleep(POLL_INTERVAL).await;
            Observation::Overview(Box::new(observer.poll_overview(direct).await))
        });
        let max_probes = if direct.is_complete() { usize::MAX } else { 0 };
        let probes = stream::repeat(()).take(max_probes).then(|()| async move {
            sleep(POLL_INTERVAL).await;
            Observation::Masters(direct.probe().await)
        });
        let mut observations = pin!(stream::select(overviews, probes));

        while let Some(observation) = observations.next().await {
            match observation {
                Observation::Overview(poll) => self.observe_overview(&poll),
                Observation::Masters(probe) => self.observe_masters(&probe),
            }
            if command_ended().is_some_and(|ended| self.can_heal(ended, hold)) {
                return;
            }
        }
    }

    pub(super) fn finish(self) -> Observed {
        let owner_timeout = if self.can_move_sources() { self.expired } else { None };
        Observed {
            effect: self.effect.map(|(effect, _)| effect),
            new_leader_after: self.new_leader_after,
            leader: self.leader.finish(self.expired),
            owners: self.owners.into_iter().map(|(_, owner)| owner.finish(owner_timeout)).collect(),
        }
    }

    /// Only a leader can give a source to another worker.
    fn can_move_sources(&self) -> bool {
        self.leader.has_survived() && !self.is_leaderless
    }

    fn observe_overview(&mut self, poll: &OverviewPoll) {
        self.leader.observe_overview(poll);
        for (ledger, owner) in &mut self.owners {
            let gauge = ledger.probe.gauge();
            owner.observe_overview(poll, RowCounts { written: gauge.written(), arrived: gauge.seen() });
        }

        let Some(now) = &poll.overview else {
            self.is_leaderless = poll.finished - self.last_overview >= SILENCE;
            self.record_effect("no leader responds".to_owned());
            return;
        };
        self.last_overview = poll.finished;
        self.is_leaderless = false;
        if now.leader != self.before.leader {
            self.new_leader_after.get_or_insert(poll.finished - self.begun);
        }

        if let Some(effect) = self.observer.find_effect(self.before, now) {
            self.record_effect(effect);
        } else if self.effect.is_none() && longest_pause(self.ledgers, self.begun) >= STALL {
            self.record_effect("replication has paused".to_owned());
        }
    }

    fn observe_masters(&mut self, probe: &MasterProbe) {
        self.leader.observe_probe(probe);
        if !probe.responding.contains(&self.before.leader) {
            self.record_effect(format!("the leader {} does not respond", self.before.leader));
        }
    }

    fn record_effect(&mut self, effect: String) {
        if self.effect.is_none() {
            self.timeline.record(format!("effect: {effect}"));
            self.effect = Some((effect, Instant::now()));
        }
    }

    fn can_heal(&mut self, command_ended: Instant, hold: Hold) -> bool {
        let Some((_, noticed)) = &self.effect else { return command_ended.elapsed() >= EFFECT_TIMEOUT };
        if command_ended.elapsed() < hold.at_least {
            return false;
        }
        let Some(timeout) = hold.failover_timeout else { return true };

        // A command such as `kubectl delete` takes effect after it has exited.
        let since = command_ended.max(*noticed);
        let are_owners_settled =
            !self.can_move_sources() || self.owners.iter().all(|(_, owner)| owner.is_settled(since));
        if self.leader.is_settled(since) && are_owners_settled {
            return true;
        }

        if since.elapsed() >= timeout {
            self.expired = Some(timeout);
        }
        self.expired.is_some()
    }
}

/// Returns the longest time since `from` in which no new row of some source has reached the target.
pub(super) fn longest_pause(ledgers: &[Ledger<'_>], from: Instant) -> Duration {
    ledgers.iter().map(|ledger| ledger.probe.longest_gap(from, Instant::now())).max().unwrap_or_default()
}
