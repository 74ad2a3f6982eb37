//! Spreads sources that restarts have piled up on a few workers.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::state::State;

/// A source that has a better place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The source.
    pub source_id: String,
    /// Its worker.
    pub from: String,
    /// A worker with at least two sources fewer.
    pub to: String,
}

/// The next source to move; `None` when no move makes the load more even. Only `receivers` get sources, whose checkpoints they
/// read, and those in `stays` don't move. Each move brings two workers closer to each other, so none is ever taken back.
pub fn next_move(state: &State, receivers: &BTreeSet<String>, stays: &BTreeSet<String>) -> Option<Move> {
    let mut of_worker: BTreeMap<&String, Vec<(u64, &String)>> = state
        .workers
        .iter()
        .filter(|(_, w)| w.incarnation != 0)
        .map(|(name, _)| (name, Vec::new()))
        .collect();
    for (id, source) in &state.sources {
        if let Some(binding) = &source.binding
            && let Some(sources) = of_worker.get_mut(&binding.worker)
        {
            sources.push((binding.epoch, id));
        }
    }
    let counted = of_worker.iter().map(|(name, sources)| (sources.len(), *name));
    let emptiest_first: BTreeSet<(usize, &String)> =
        counted.filter(|(_, name)| receivers.contains(*name)).collect();
    let formats = state.checkpoint_formats();
    emptiest_first.into_iter().find_map(|(least, to)| {
        let fuller = of_worker.iter().filter(|(_, sources)| sources.len() >= least + 2);
        let movable = fuller.filter_map(|(from, sources)| {
            let may_go =
                |id: &String| !stays.contains(id) && state.reads(to, formats.get(id).copied().unwrap_or(0));
            // The one that came last: most likely it fled from the worker that is empty now.
            let last = sources.iter().filter(|(_, id)| may_go(id)).max()?;
            Some((Reverse(sources.len()), *from, last.1))
        });
        let (_, from, source) = movable.min()?;
        Some(Move { source_id: source.clone(), from: from.clone(), to: to.clone() })
    })
}
