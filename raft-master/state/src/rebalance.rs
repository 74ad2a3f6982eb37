//! Rebalances sources that restarts have concentrated on a few workers.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::state::State;

/// A transfer of a source to a less loaded worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The source.
    pub source_id: String,
    /// The source's current worker.
    pub from: String,
    /// A worker with at least two sources fewer.
    pub to: String,
}

/// Returns the next transfer, or `None` if no transfer improves the balance. Only `receivers` get sources,
/// and only if they support the checkpoint format. Sources in `pinned` do not move. Each transfer narrows the
/// gap between two workers, so none is ever undone.
pub fn next_move(state: &State, receivers: &BTreeSet<String>, pinned: &BTreeSet<String>) -> Option<Move> {
    let mut sources_by_worker: BTreeMap<&String, Vec<(u64, &String)>> = state
        .workers
        .iter()
        .filter(|(_, w)| w.incarnation != 0)
        .map(|(name, _)| (name, Vec::new()))
        .collect();
    for (id, source) in &state.sources {
        if let Some(binding) = &source.binding
            && let Some(sources) = sources_by_worker.get_mut(&binding.worker)
        {
            sources.push((binding.epoch, id));
        }
    }

    let counted = sources_by_worker.iter().map(|(name, sources)| (sources.len(), *name));
    let emptiest_first: BTreeSet<(usize, &String)> =
        counted.filter(|(_, name)| receivers.contains(*name)).collect();
    let formats = state.checkpoint_formats();

    for (least, to) in emptiest_first {
        let can_move = |id: &String| {
            !pinned.contains(id) && state.worker_supports_format(to, formats.get(id).copied().unwrap_or(0))
        };
        let fuller = sources_by_worker.iter().filter(|(_, sources)| sources.len() >= least + 2);
        let candidates = fuller.filter_map(|(from, sources)| {
            // Pick the most recently bound source, which probably failed over from the worker that is now idle.
            let (_epoch, source_id) = sources.iter().filter(|(_, id)| can_move(id)).max()?;
            Some((Reverse(sources.len()), *from, *source_id))
        });

        // The fullest worker gives up a source, and the name breaks a tie.
        if let Some((_, from, source_id)) = candidates.min() {
            return Some(Move { source_id: source_id.clone(), from: from.clone(), to: to.clone() });
        }
    }
    None
}
