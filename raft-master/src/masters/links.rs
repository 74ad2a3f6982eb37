//! Finds the running masters that cannot reach each other, from the probes that each master reports.
//!
//! A report is some seconds old, so it can describe a master that has since returned or exited. A link therefore counts
//! as broken only if further probes fail while both masters are known to run. Counting probes instead of seconds keeps
//! this true on a slow host.

use std::collections::{BTreeMap, BTreeSet};

use super::master::ObservedMaster;

/// The number of further probes that must fail. The first may have been sent before its receiver returned.
const CONFIRMING_PROBES: u64 = 2;

/// The connections that one master opens to another's peer address. The values are member ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    pub from: u64,
    pub to: u64,
}

/// The links whose last probe has failed.
#[derive(Clone, Debug, Default)]
pub(super) struct FailingLinks {
    /// The number of failed probes at which each suspected link counts as broken.
    thresholds: BTreeMap<Link, u64>,
    /// The links that have not worked since they were found broken. A restart of either master does not repair them.
    confirmed: BTreeSet<Link>,
    /// The confirmed links between running masters.
    broken: BTreeSet<Link>,
}

impl FailingLinks {
    /// Evaluates the masters' latest reports.
    pub(super) fn update(&mut self, masters: &[ObservedMaster]) {
        let previous = std::mem::take(self);
        let online = || masters.iter().filter(|master| master.is_online);

        for receiver in masters {
            let to = receiver.member.id;
            let is_running = receiver.is_online || online().any(|other| other.failed_probes(to) == Some(0));

            for sender in masters {
                let link = Link { from: sender.member.id, to };
                let failures = sender.failed_probes(to);
                if failures == Some(0) {
                    continue;
                }
                if previous.confirmed.contains(&link) {
                    self.confirmed.insert(link);
                }

                let Some(failures) = failures else { continue };
                if !sender.is_online || !is_running {
                    continue;
                }
                let from_now = failures.saturating_add(CONFIRMING_PROBES);
                let threshold = previous.thresholds.get(&link).map_or(from_now, |known| from_now.min(*known));
                self.thresholds.insert(link, threshold);
                if failures >= threshold || self.confirmed.contains(&link) {
                    self.confirmed.insert(link);
                    self.broken.insert(link);
                }
            }
        }
    }

    /// Returns the broken links between running masters.
    pub(super) fn broken(&self) -> &BTreeSet<Link> {
        &self.broken
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use dm_consensus::Member;
    use dm_proto::peer::{HelloResponse, MasterHealth, PeerProbes};

    use super::*;
    use crate::masters::ObservedMasters;

    /// Records one round in which the masters 0 to 2 respond, unless they are `offline`. `failures` has the sender, the
    /// receiver and the number of failed probes. Returns the broken links.
    fn observe(
        masters: &mut ObservedMasters,
        offline: &[u64],
        failures: &[(u64, u64, u64)],
    ) -> Vec<(u64, u64)> {
        let probe = |id: u64| {
            let mut failed: BTreeMap<u64, u64> = (0..3).filter(|to| *to != id).map(|to| (to, 0)).collect();
            failed
                .extend(failures.iter().filter(|(from, ..)| *from == id).map(|(_, to, count)| (*to, *count)));
            let health = MasterHealth { probes: Some(PeerProbes { failed }), ..Default::default() };
            let response = HelloResponse { health: Some(health), ..Default::default() };
            let member = Member {
                id,
                name: format!("m{id}"),
                peer_addr: String::new(),
                client_addr: String::new(),
                voter: true,
            };
            (member, (!offline.contains(&id)).then_some(response))
        };
        masters.update((0..3).map(probe).collect(), 0, Instant::now());
        masters.broken_links().iter().map(|Link { from, to }| (*from, *to)).collect()
    }

    #[test]
    fn a_lasting_break_is_confirmed_and_outlives_a_restart() {
        let masters = &mut ObservedMasters::default();
        assert_eq!(observe(masters, &[], &[(1, 2, 1)]), []);
        assert_eq!(observe(masters, &[], &[(1, 2, 2)]), []);
        assert_eq!(observe(masters, &[], &[(1, 2, 3)]), [(1, 2)]);
        assert_eq!(observe(masters, &[2], &[(1, 2, 4), (0, 2, 1)]), []);
        assert_eq!(observe(masters, &[], &[(1, 2, 5)]), [(1, 2)]);
        assert_eq!(observe(masters, &[], &[]), []);
        assert_eq!(observe(masters, &[], &[(1, 2, 1)]), []);
    }

    #[test]
    fn an_outage_and_the_outdated_reports_around_it_break_no_link() {
        let masters = &mut ObservedMasters::default();
        assert_eq!(observe(masters, &[2], &[(0, 2, 1)]), []);
        for count in 2..9 {
            assert_eq!(observe(masters, &[2], &[(0, 2, count), (1, 2, count)]), []);
        }
        for count in [9, 9, 9, 10, 10, 0] {
            assert_eq!(observe(masters, &[], &[(1, 2, count)]), []);
        }
    }

    #[test]
    fn a_master_that_only_another_reaches_is_running() {
        let masters = &mut ObservedMasters::default();
        assert_eq!(observe(masters, &[2], &[(0, 2, 1)]), []);
        assert_eq!(observe(masters, &[2], &[(0, 2, 3)]), [(0, 2)]);
    }
}
