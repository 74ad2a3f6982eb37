//! How many more masters can fail, given which of them reach each other.
//!
//! A candidate needs the votes of a majority, which it requests over its own connections. A voter rejects a candidate
//! whose log is shorter than its own, and any survivor may have the longest log after a failure. One well-connected
//! survivor is therefore not enough: the election must succeed for every order of the logs.

use std::collections::BTreeSet;

use dm_failpoints::Safeguard;

use super::links::Link;

/// A master that counts towards a majority.
#[derive(Clone, Copy, Debug)]
pub(super) struct Voter {
    pub id: u64,
    /// Whether the master is online, applies entries and has the leader's state. Any other counts as failed.
    pub is_healthy: bool,
    /// Whether the master can do the work of a leader. If not, it can still vote, and pass its log to a successor.
    pub can_lead: bool,
}

/// Returns the largest number such that, whichever voters of that number fail, the others elect a leader. The result is
/// negative if the healthy voters are no majority.
pub(super) fn failure_tolerance(voters: &[Voter], broken: &BTreeSet<Link>) -> i64 {
    let election = Election::new(voters, broken);
    let healthy = healthy_voters(voters);
    let spare = healthy.len() as i64 - election.majority as i64;

    let are_interchangeable = broken.is_empty() && healthy.iter().all(|voter| voter.can_lead);
    if spare <= 0 || are_interchangeable || !Safeguard::AllPairs.is_enabled() {
        return spare;
    }
    (1..=spare).take_while(|failures| election.survives(&healthy, *failures, 0)).last().unwrap_or(0)
}

/// Returns whether the healthy voters are certain to elect a leader.
pub(super) fn can_elect(voters: &[Voter], broken: &BTreeSet<Link>) -> bool {
    Election::new(voters, broken).succeeds(&healthy_voters(voters))
}

fn healthy_voters(voters: &[Voter]) -> Vec<Voter> {
    voters.iter().copied().filter(|voter| voter.is_healthy).collect()
}

struct Election<'a> {
    majority: usize,
    broken: &'a BTreeSet<Link>,
}

impl<'a> Election<'a> {
    fn new(voters: &[Voter], broken: &'a BTreeSet<Link>) -> Self {
        Self { majority: voters.len() / 2 + 1, broken }
    }

    /// Returns whether an election succeeds after the failure of any `failures` of `voters[first..]`.
    fn survives(&self, voters: &[Voter], failures: i64, first: usize) -> bool {
        if failures == 0 {
            return self.succeeds(voters);
        }
        (first..voters.len()).all(|failed| {
            let mut survivors = voters.to_vec();
            survivors.remove(failed);
            self.survives(&survivors, failures - 1, failed)
        })
    }

    /// Returns whether `survivors` elect a leader, whatever the order of their logs.
    fn succeeds(&self, survivors: &[Voter]) -> bool {
        // In the worst order, a voter that cannot win has the longest log, so it votes for none of the others either.
        let mut remaining = survivors.to_vec();
        while let Some(loser) = remaining.iter().position(|voter| !self.can_win(voter, &remaining)) {
            remaining.remove(loser);
        }
        !remaining.is_empty()
    }

    /// Returns whether `candidate` reaches a majority among `voters`, and can lead or hand over to one of them.
    fn can_win(&self, candidate: &Voter, voters: &[Voter]) -> bool {
        let is_reached = |voter: &&Voter| !self.broken.contains(&Link { from: candidate.id, to: voter.id });
        let mut reached = voters.iter().filter(is_reached);
        reached.clone().count() >= self.majority && reached.any(|voter| voter.can_lead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds voters from letters: `h` is healthy, `k` lacks the secret key, and `-` is offline or out of step.
    fn voters(letters: &str) -> Vec<Voter> {
        let voter = |(id, letter)| Voter { id, is_healthy: letter != '-', can_lead: letter != 'k' };
        (0..).zip(letters.chars()).map(voter).collect()
    }

    fn both_ways(pairs: &[(u64, u64)]) -> BTreeSet<Link> {
        pairs.iter().flat_map(|&(from, to)| [Link { from, to }, Link { from: to, to: from }]).collect()
    }

    #[test]
    fn connected_masters_are_counted() {
        for (letters, expected) in [
            ("h", 0),
            ("hh", 0),
            ("hhh", 1),
            ("hh-", 0),
            ("h--", -1),
            ("hhhh", 1),
            ("hhhhh", 2),
            ("hhhh-", 1),
        ] {
            assert_eq!(failure_tolerance(&voters(letters), &BTreeSet::new()), expected, "{letters}");
        }
    }

    #[test]
    fn a_survivor_must_be_able_to_lead() {
        for (letters, expected) in [("hhk", 1), ("hkk", 0), ("hhhkk", 2), ("hhkkk", 1)] {
            assert_eq!(failure_tolerance(&voters(letters), &BTreeSet::new()), expected, "{letters}");
        }
    }

    #[test]
    fn broken_pairs_lower_the_tolerance() {
        let cases = [
            ("hhh", &[(1, 2)][..], 0),
            ("hhhh", &[(1, 2)], 0),
            // Master 2 reaches both 0 and 1, but either may have a longer log.
            ("hhhhh", &[(0, 1)], 1),
            ("hhhhh", &[(0, 1), (2, 3)], 1),
            // Two sites that only master 4 connects.
            ("hhhhh", &[(0, 2), (0, 3), (1, 2), (1, 3)], 0),
            ("hhhh-", &[(0, 4), (1, 4)], 1),
            ("hhhh-", &[(0, 1)], 0),
        ];
        for (letters, pairs, expected) in cases {
            assert_eq!(
                failure_tolerance(&voters(letters), &both_ways(pairs)),
                expected,
                "{letters} {pairs:?}"
            );
        }
    }

    #[test]
    fn a_break_in_one_direction_is_enough() {
        assert_eq!(failure_tolerance(&voters("hhh"), &[Link { from: 1, to: 2 }].into()), 0);
    }

    /// Tries every order of the logs, for every set of broken links between four of five voters.
    #[test]
    fn an_election_is_promised_exactly_if_every_order_of_logs_has_a_winner() {
        let all = (0..4).flat_map(|from| (0..4).map(move |to| Link { from, to }));
        let links: Vec<Link> = all.filter(|link| link.from != link.to).collect();
        let orders: Vec<[u64; 4]> = (0..256).map(|n| [n % 4, n / 4 % 4, n / 16 % 4, n / 64]).collect();

        for bits in 0..1u32 << links.len() {
            let chosen = links.iter().enumerate().filter(|(n, _)| bits >> n & 1 == 1);
            let broken: BTreeSet<Link> = chosen.map(|(_, link)| *link).collect();
            let wins = |from: u64, lengths: &[u64; 4]| {
                let grants = |&to: &u64| {
                    lengths[to as usize] <= lengths[from as usize] && !broken.contains(&Link { from, to })
                };
                (0..4).filter(grants).count() >= 3
            };
            let expected = orders.iter().all(|lengths| (0..4).any(|candidate| wins(candidate, lengths)));
            assert_eq!(can_elect(&voters("hhhh-"), &broken), expected, "{broken:?}");
        }
    }
}
