//! A linearizability checker for one boolean register (Wing & Gong 1993, with Lowe's memoisation).
use std::collections::HashSet;

/// A write to the register, or a read with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Set(bool),
    Saw(bool),
}

/// One operation of a client. All times come from the same clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Operation {
    pub action: Action,
    pub begun: u64,
    /// `None` if no response arrived. The operation may then take effect at any later time, or never.
    pub ended: Option<u64>,
}

/// Returns whether the operations have a valid order in which each takes effect between its start and its
/// end. The register is initially false.
pub(super) fn is_linearizable(operations: &[Operation]) -> bool {
    // A state of the search is the set of operations that have taken effect, and the register's value.
    let mut visited = HashSet::new();
    let mut to_visit = vec![(vec![false; operations.len()], false)];

    while let Some((done, register)) = to_visit.pop() {
        let waiting = || operations.iter().enumerate().filter(|(index, _)| !done[*index]);

        // Operations without a response need not take effect at all.
        let first_end = waiting().filter_map(|(_, operation)| operation.ended).min();
        let Some(first_end) = first_end else { return true };

        // An operation cannot precede one that ended before it started.
        for (index, operation) in waiting().filter(|(_, operation)| operation.begun <= first_end) {
            let after = match operation.action {
                Action::Set(value) => value,
                Action::Saw(value) if value == register => register,
                Action::Saw(_) => continue,
            };

            let mut next = done.clone();
            next[index] = true;
            if visited.insert((next.clone(), after)) {
                to_visit.push((next, after));
            }
        }
    }
    false
}

/// Returns the last `limit` operations of the shortest prefix of the history that is not linearizable,
/// ordered by response time.
pub(super) fn last_before_contradiction(operations: &[Operation], limit: usize) -> Vec<Operation> {
    let mut response_times: Vec<u64> = operations.iter().filter_map(|operation| operation.ended).collect();
    response_times.sort_unstable();

    let contradiction =
        response_times.partition_point(|moment| is_linearizable(&history_at(operations, *moment)));
    let Some(&moment) = response_times.get(contradiction) else { return Vec::new() };

    let mut history = history_at(operations, moment);
    history.sort_by_key(|operation| operation.ended.unwrap_or(u64::MAX));
    history.split_off(history.len().saturating_sub(limit))
}

/// Reconstructs the history at `moment`, when later responses were still pending.
fn history_at(operations: &[Operation], moment: u64) -> Vec<Operation> {
    let mut history = Vec::new();
    for operation in operations.iter().filter(|operation| operation.begun <= moment) {
        let ended = operation.ended.filter(|end| *end <= moment);
        // A pending write may have taken effect, but a pending read shows nothing.
        if ended.is_some() || matches!(operation.action, Action::Set(_)) {
            history.push(Operation { ended, ..*operation });
        }
    }
    history
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng, rngs::StdRng};

    use super::*;

    fn op(action: Action, begun: u64, ended: impl Into<Option<u64>>) -> Operation {
        Operation { action, begun, ended: ended.into() }
    }

    #[test]
    fn known_histories() {
        use Action::{Saw, Set};
        let cases: &[(bool, &[Operation])] = &[
            (true, &[]),
            (true, &[op(Set(true), 0, 1), op(Saw(true), 2, 3)]),
            (false, &[op(Set(true), 0, 1), op(Saw(false), 2, 3)]),
            // A read concurrent with a write may return either value.
            (true, &[op(Set(true), 0, 5), op(Saw(false), 2, 3)]),
            (true, &[op(Set(true), 0, 5), op(Saw(true), 2, 3), op(Saw(true), 4, 6)]),
            // The value reverts without a write.
            (false, &[op(Set(true), 0, 9), op(Saw(true), 2, 3), op(Saw(false), 4, 6)]),
            // A write without a response may take effect late, or never.
            (true, &[op(Set(true), 0, None), op(Saw(false), 2, 3), op(Saw(true), 4, 6)]),
            (true, &[op(Set(true), 0, None), op(Saw(false), 2, 3)]),
            // A write takes effect at most once.
            (
                false,
                &[op(Set(true), 0, None), op(Saw(true), 2, 3), op(Set(false), 4, 5), op(Saw(true), 6, 7)],
            ),
            // The value is read before it is written.
            (false, &[op(Set(true), 5, 6), op(Saw(true), 0, 1)]),
        ];
        for (expected, operations) in cases {
            assert_eq!(is_linearizable(operations), *expected, "{operations:?}");
        }
    }

    /// Generates a random linearizable history. `answered` is the probability that a write gets a response.
    fn random_history(random: &mut StdRng, answered: f64) -> Vec<Operation> {
        let mut effects = Vec::new();
        for _client in 0..4 {
            let mut now = random.random_range(0..10);
            for _ in 0..12 {
                let begun = now;
                let at = begun + random.random_range(1..20);
                let ended = at + random.random_range(1..20);
                now = ended + random.random_range(1..20);
                let set = random.random_bool(0.5).then(|| random.random_bool(0.5));
                let answered = set.is_none() || random.random_bool(answered);
                effects.push((at, set, begun, answered.then_some(ended)));
            }
        }
        effects.sort_by_key(|(at, ..)| *at);
        let mut register = false;
        let operations = effects.into_iter().map(|(_, set, begun, ended)| {
            register = set.unwrap_or(register);
            Operation { action: set.map_or(Action::Saw(register), Action::Set), begun, ended }
        });
        operations.collect()
    }

    #[test]
    fn valid_histories_are_accepted_and_stale_reads_rejected() {
        let mut random = StdRng::seed_from_u64(7);
        for _ in 0..300 {
            assert!(is_linearizable(&random_history(&mut random, 0.9)));
            let mut operations = random_history(&mut random, 1.0);
            assert!(is_linearizable(&operations), "{operations:?}");
            // Add a stale read.
            let end = operations.iter().filter_map(|o| o.ended).max().unwrap_or(0);
            operations.push(op(Action::Set(true), end + 1, end + 2));
            operations.push(op(Action::Saw(false), end + 3, end + 4));
            operations.rotate_right(1);
            assert!(!is_linearizable(&operations), "{operations:?}");
            let history = last_before_contradiction(&operations, 2);
            assert_eq!(history.last().map(|o| o.begun), Some(end + 3), "{history:?}");
        }
    }
}
