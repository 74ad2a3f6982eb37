//! Which sources have to move so that all workers have equally many.
use std::collections::BTreeMap;

use crate::pb::PlannedMove;

/// Moves from the worker with the most sources to the one with the fewest, until they differ by one at most.
pub fn even_moves(mut sources: BTreeMap<&str, Vec<&str>>) -> Vec<PlannedMove> {
    let mut moves = Vec::new();
    loop {
        let count = |of: &(&&str, &Vec<&str>)| of.1.len();
        let (Some(most), Some(least)) = (sources.iter().max_by_key(count), sources.iter().min_by_key(count))
        else {
            return moves;
        };
        if most.1.len() < least.1.len() + 2 {
            return moves;
        }
        let (from, to) = (*most.0, *least.0);
        let Some(source) = sources.get_mut(from).and_then(Vec::pop) else { return moves };
        sources.entry(to).or_default().push(source);
        moves.push(PlannedMove { source: source.to_owned(), from: from.to_owned(), to: to.to_owned() });
    }
}
