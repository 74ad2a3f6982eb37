//! The observed conditions of all masters, including this one. `master_monitor` updates them every second.

mod comparison;
mod links;
mod tolerance;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_consensus::Member;
use dm_proto::{
    error::{Code, Error},
    peer::{HelloResponse, MasterHealth},
};

pub use self::links::Link;
use self::{comparison::StateComparisons, links::FailingLinks, tolerance::Voter};

/// A master is behind if it has not applied an entry this long after the leader.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The last known condition of one master.
#[derive(Clone, Debug)]
pub struct ObservedMaster {
    /// The master's entry in the membership.
    pub member: Member,
    /// Whether the master has responded to the last probe.
    pub is_online: bool,
    /// The last response, or the default value if there was none.
    pub response: HelloResponse,
    /// The number of entries that the leader has applied and this master has not.
    pub lag_entries: u64,
    /// Whether the master responds, but has not kept up with the leader for [`APPLY_TIMEOUT`].
    pub is_behind: bool,
    /// The index that the master has to reach, and since when.
    awaited: Option<(u64, Instant)>,
}

impl ObservedMaster {
    /// Returns what the master has reported about itself. Earlier versions report nothing.
    pub fn health(&self) -> Option<&MasterHealth> {
        self.response.health.as_ref()
    }

    /// Returns how many of this master's probes of member `id` have failed in a row, if it has reported that.
    fn failed_probes(&self, id: u64) -> Option<u64> {
        self.health()?.probes.as_ref()?.failed.get(&id).copied()
    }

    fn can_lead(&self) -> bool {
        self.health().is_none_or(|health| health.key_error.is_none() && !health.in_minority)
    }

    fn update(&mut self, response: Option<HelloResponse>, leader_index: u64, now: Instant) {
        self.is_online = response.is_some();
        if let Some(response) = response {
            self.response = response;
        }
        let applied = if self.health().is_some() { self.response.applied_index } else { leader_index };
        self.lag_entries = leader_index.saturating_sub(applied);
        self.awaited = match self.awaited {
            _ if !self.is_online || self.lag_entries == 0 => None,
            Some((index, since)) if applied < index => Some((index, since)),
            _ => Some((leader_index, now)),
        };
        self.is_behind = self.awaited.is_some_and(|(_, since)| now.duration_since(since) >= APPLY_TIMEOUT);
    }
}

/// The conditions of all masters.
#[derive(Clone, Debug, Default)]
pub struct ObservedMasters {
    masters: Vec<ObservedMaster>,
    comparisons: StateComparisons,
    links: FailingLinks,
}

impl ObservedMasters {
    /// Records a probe of every member. The leader had applied `leader_index` before the probes were sent.
    pub fn update(&mut self, probes: Vec<(Member, Option<HelloResponse>)>, leader_index: u64, now: Instant) {
        let mut masters = Vec::new();
        for (member, response) in probes {
            let previous = self.get(member.id);
            let mut master = ObservedMaster {
                member,
                is_online: false,
                response: previous.map(|master| master.response.clone()).unwrap_or_default(),
                lag_entries: 0,
                is_behind: false,
                awaited: previous.and_then(|master| master.awaited),
            };
            master.update(response, leader_index, now);
            masters.push(master);
        }
        masters.sort_by(|a, b| a.member.name.cmp(&b.member.name));
        let reports: Vec<_> =
            masters.iter().filter_map(|master| Some((master.member.id, master.health()?))).collect();
        self.comparisons.update(&reports);
        self.links.update(&masters);
        self.masters = masters;
    }

    /// Returns the masters, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &ObservedMaster> {
        self.masters.iter()
    }

    /// Returns the masters that count towards a majority.
    pub fn voters(&self) -> impl Iterator<Item = &ObservedMaster> {
        self.iter().filter(|master| master.member.voter)
    }

    /// Returns the master with this member id.
    pub fn get(&self, id: u64) -> Option<&ObservedMaster> {
        self.iter().find(|master| master.member.id == id)
    }

    /// Returns whether `master` applies entries and has the state of member `reference`.
    pub fn is_in_step(&self, master: &ObservedMaster, reference: u64) -> bool {
        !master.is_behind && !self.comparisons.differ(master.member.id, reference)
    }

    /// Returns the links on which a master cannot reach another running master. The links from a master of an earlier
    /// release are unknown, and count as working.
    pub fn broken_links(&self) -> &BTreeSet<Link> {
        self.links.broken()
    }

    /// Returns how many more of `members` can fail, whichever they are, before the others cannot elect a leader. The
    /// result is negative if the healthy voters are no majority.
    pub fn failure_tolerance(&self, members: &[Member], is_healthy: impl Fn(&Member) -> bool) -> i64 {
        tolerance::failure_tolerance(&self.describe_voters(members, is_healthy), self.broken_links())
    }

    /// Returns whether broken links are what could keep a cluster of `members` from electing a leader.
    pub fn do_links_prevent_election(&self, members: &[Member]) -> bool {
        let voters =
            self.describe_voters(members, |member| self.get(member.id).is_none_or(|master| master.is_online));
        tolerance::can_elect(&voters, &BTreeSet::new()) && !tolerance::can_elect(&voters, self.broken_links())
    }

    fn describe_voters(&self, members: &[Member], is_healthy: impl Fn(&Member) -> bool) -> Vec<Voter> {
        let describe = |member: &Member| Voter {
            id: member.id,
            is_healthy: is_healthy(member),
            can_lead: self.get(member.id).is_none_or(ObservedMaster::can_lead),
        };
        members.iter().filter(|member| member.voter).map(describe).collect()
    }

    /// Returns whether a majority of the voters agrees on another state than that of member `id`.
    pub fn is_in_minority(&self, id: u64) -> bool {
        let voters: Vec<u64> = self.voters().map(|master| master.member.id).collect();
        self.comparisons.is_in_minority(id, &voters)
    }

    /// Returns an error that names the masters whose state differs from that of member `id`, if there are any.
    pub fn mismatch_error(&self, id: u64) -> Option<Error> {
        let differing = self.iter().filter(|master| self.comparisons.differ(master.member.id, id));
        let names: Vec<&str> = differing.map(|master| master.member.name.as_str()).collect();
        let own = &self.get(id)?.member.name;
        (!names.is_empty()).then(|| {
            Code::StateMismatch.error(format!(
                "the state of master {} differs from that of {own}, probably because a disk was restored from an \
                 earlier copy. The minority does not lead, but it may be right",
                names.join(", ")
            ))
        })
    }
}
