//! Pins the batches of a split transaction or a load chunk to one lane.

use std::collections::VecDeque;

use crate::batch::Batch;
use crate::shared::{OpenChunk, State};
use crate::txn::TxnId;

pub(super) const MAX_IN_FLIGHT_PER_CHUNK: usize = 3;

/// Returns the lane that `batch` must use, or `None` if any lane will do. The parts of a transaction and the
/// batches of a chunk run serially on one lane.
pub(super) fn forced_lane(state: &State, batch: &Batch) -> Option<u32> {
    if let Some(mark) = &batch.chunk {
        let open = state.open_chunks.get(&mark.chunk).map(|open| open.lane);
        // A new chunk takes the lane with the fewest open chunks, so that chunks do not wait for each other.
        let others = |lane: u32| state.open_chunks.values().filter(|open| open.lane == lane).count();
        return open.or_else(|| state.detector.cheapest_lane(others));
    }
    let concerns =
        |txn: &TxnId| batch.part.as_ref().is_some_and(|p| p.txn == *txn) || batch.txns.contains(txn);
    if let Some((open, lane)) = &state.part_lane
        && concerns(open)
    {
        return Some(*lane);
    }
    // If an earlier attachment applied a part, use the lane that holds its mark.
    let marked = state.lane_done.iter().position(|d| d.part.as_ref().is_some_and(|p| concerns(&p.txn)));
    // A new large transaction must not overwrite the mark that an earlier attachment left for another one:
    // after a source switchover they can arrive in a different order. A takeover opens one lane more than
    // there are marks.
    let free = || state.lane_done.iter().position(|d| d.part.is_none());
    let lane = match marked {
        None if batch.part.is_some() && state.lane_done.iter().any(|d| d.part.is_some()) => free(),
        marked => marked,
    };
    u32::try_from(lane?).ok()
}

/// Records `lane` for later batches of the same transaction or chunk.
pub(super) fn remember_lane(state: &mut State, batch: &Batch, lane: u32, number: u64) {
    if let Some(mark) = &batch.chunk {
        if mark.last {
            state.open_chunks.remove(&mark.chunk);
        } else {
            let open = state.open_chunks.entry(mark.chunk);
            let open = open.or_insert_with(|| OpenChunk { lane, last: VecDeque::new() });
            open.last.push_back(number);
            if open.last.len() > MAX_IN_FLIGHT_PER_CHUNK {
                open.last.pop_front();
            }
        }
    } else {
        state.part_lane = batch.part.as_ref().map(|p| (p.txn.clone(), lane));
    }
}
