//! Plans the moves that distribute the sources evenly over the workers.
use std::collections::BTreeMap;

use crate::pb::PlannedMove;

/// Given the sources of each worker, plans moves from the busiest to the least busy worker until their counts
/// differ by at most one.
pub fn plan_even_distribution(mut sources: BTreeMap<&str, Vec<&str>>) -> Vec<PlannedMove> {
    let mut moves = Vec::new();
    loop {
        let counts = sources.iter().map(|(worker, bound)| (*worker, bound.len()));
        let Some((from, most)) = counts.clone().max_by_key(|(_, count)| *count) else { return moves };
        let Some((to, least)) = counts.min_by_key(|(_, count)| *count) else { return moves };
        if most < least + 2 {
            return moves;
        }

        let Some(source) = sources.get_mut(from).and_then(Vec::pop) else { return moves };
        sources.entry(to).or_default().push(source);
        moves.push(PlannedMove { source: source.to_owned(), from: from.to_owned(), to: to.to_owned() });
    }
}
