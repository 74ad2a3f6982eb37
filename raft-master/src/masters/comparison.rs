//! Decides which masters have different states.

use std::collections::BTreeMap;

use dm_failpoints::Safeguard;
use dm_proto::peer::MasterHealth;

/// The latest evidence about each pair of members. It outlives the digests, because two masters are not always at
/// the same index.
#[derive(Clone, Debug, Default)]
pub(super) struct StateComparisons {
    /// By the two member ids, the lower one first.
    pairs: BTreeMap<(u64, u64), Comparison>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Comparison {
    histories_conflict: bool,
    /// The highest index for which both members have reported a digest.
    digest_index: u64,
    digests_differ: bool,
}

impl StateComparisons {
    /// Compares the last reports of all members, and forgets members without a report.
    pub(super) fn update(&mut self, reports: &[(u64, &MasterHealth)]) {
        let previous = std::mem::take(&mut self.pairs);
        if !Safeguard::CompareStates.is_enabled() {
            return;
        }
        for (id, health) in reports {
            for (other_id, other) in reports.iter().filter(|(other_id, _)| other_id > id) {
                let mut comparison = previous.get(&(*id, *other_id)).copied().unwrap_or_default();
                comparison.update(health, other);
                self.pairs.insert((*id, *other_id), comparison);
            }
        }
    }

    /// Returns whether two members are known to have different states.
    pub(super) fn differ(&self, a: u64, b: u64) -> bool {
        self.pairs
            .get(&(a.min(b), a.max(b)))
            .is_some_and(|pair| pair.histories_conflict || pair.digests_differ)
    }

    /// Returns whether a majority of `voters` differs from `id` and agrees among itself. If no majority agrees, no
    /// master is in the minority and all may lead, because an alarm must not leave the cluster without a leader.
    pub(super) fn is_in_minority(&self, id: u64, voters: &[u64]) -> bool {
        let differing: Vec<u64> = voters.iter().copied().filter(|voter| self.differ(id, *voter)).collect();
        differing.iter().any(|one| {
            differing.iter().filter(|other| !self.differ(*one, **other)).count() > voters.len() / 2
        })
    }
}

impl Comparison {
    fn update(&mut self, a: &MasterHealth, b: &MasterHealth) {
        self.histories_conflict =
            a.history.as_ref().zip(b.history.as_ref()).is_some_and(|(a, b)| a.conflicts_with(b));
        for digest in &a.digests {
            let counterpart =
                b.digests.iter().find(|other| (other.version, other.index) == (digest.version, digest.index));
            if let Some(other) = counterpart
                && digest.index >= self.digest_index
            {
                self.digest_index = digest.index;
                self.digests_differ = digest.hash != other.hash;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::peer::StateDigest;

    use super::*;

    /// Reports a digest of (version, index, hash) for each of the members 1 to 3, and returns the minority.
    fn minority(comparisons: &mut StateComparisons, digests: [(u32, u64, u64); 3]) -> Vec<u64> {
        let healths = digests.map(|(version, index, hash)| MasterHealth {
            digests: vec![StateDigest { version, index, hash }],
            ..MasterHealth::default()
        });
        comparisons.update(&(1..).zip(&healths).collect::<Vec<_>>());
        (1..=3).filter(|id| comparisons.is_in_minority(*id, &[1, 2, 3])).collect()
    }

    #[test]
    fn only_digests_of_one_version_and_index_are_compared() {
        let mut comparisons = StateComparisons::default();
        minority(&mut comparisons, [(1, 5, 7), (2, 5, 8), (1, 6, 9)]);
        assert!(!comparisons.differ(1, 2) && !comparisons.differ(1, 3) && !comparisons.differ(2, 3));
    }

    #[test]
    fn a_mismatch_lasts_until_a_later_comparison() {
        let mut comparisons = StateComparisons::default();
        assert_eq!(minority(&mut comparisons, [(1, 5, 7), (1, 5, 8), (1, 5, 7)]), [2]);
        assert_eq!(minority(&mut comparisons, [(1, 6, 1), (1, 7, 2), (1, 8, 3)]), [2]);
        assert_eq!(minority(&mut comparisons, [(1, 4, 1); 3]), [2]);
        assert!(minority(&mut comparisons, [(1, 9, 1); 3]).is_empty());
    }

    #[test]
    fn three_different_states_have_no_minority() {
        let mut comparisons = StateComparisons::default();
        assert!(minority(&mut comparisons, [(1, 5, 1), (1, 5, 2), (1, 5, 3)]).is_empty());
        assert!(comparisons.differ(3, 1));
    }
}
