//! The observed conditions of all masters, including this one. `master_monitor` updates them every second.

mod comparison;
mod links;
mod master;
mod tolerance;

use std::{collections::BTreeSet, time::Instant};

use dm_consensus::Member;
use dm_proto::{
    error::{Code, Error},
    peer::HelloResponse,
};

use self::{comparison::StateComparisons, links::FailingLinks, tolerance::Voter};
pub(crate) use self::{links::Link, master::ObservedMaster};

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
        if names.is_empty() {
            return None;
        }

        let own = &self.get(id)?.member.name;
        Some(Code::StateMismatch.error(format!(
            "the state of master {} differs from that of {own}, probably because a disk was restored from an \
             earlier copy. The minority does not lead, but it may be right",
            names.join(", ")
        )))
    }
}
