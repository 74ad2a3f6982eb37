//! Assigns each batch to a lane.

use crate::batch::{Batch, ChunkMark};
use crate::conflict_detector::BatchRef;
use crate::shared::{SplitTransaction, State};
use crate::txn::TxnId;
use crate::{lane::QueuedBatch, spec::TargetSpec};

/// A lane writes one batch of a load while the next one waits. With longer queues, some lanes would hold the bytes that
/// others need, and would still be writing when the others have drained at the end of a round.
const MAX_CHUNK_BATCHES_PER_LANE: usize = 2;

/// Registers the batch with the number `number`, and returns its lane and its queue entry.
pub(super) fn place_batch(
    state: &mut State,
    spec: &TargetSpec,
    mut batch: Batch,
    number: u64,
) -> (u32, QueuedBatch) {
    let mut lane = forced_lane(state, &batch);
    let mut mark_lane = None;
    let split = state.split_transaction.as_ref().filter(|split| concerns(&batch, &split.txn));
    let previous_part = split.map(|split| split.latest);
    match (split, batch.independent_statements) {
        // A later part with independent statements runs on another lane than the one that holds the transaction's
        // mark. It does not during a load, whose chunks could run on the mark's lane and would overwrite the mark.
        (Some(split), Some(_)) if batch.part.is_some() && spec.lanes > 2 && !spec.loads => {
            lane = state.detector.cheapest_lane(|lane| usize::from(lane == split.lane));
            mark_lane = Some(split.lane);
        }
        // An early start would lock the row to which the previous part has yet to write its mark, so this batch waits.
        (Some(_), _) => batch.independent_statements = None,
        // A batch can only start early if it is not queued behind its dependency, so it takes the least loaded lane.
        (None, Some(_)) => lane = lane.or_else(|| Some(state.detector.least_loaded())),
        (None, None) => {}
    }

    let bytes = batch.sql_bytes();
    let mut placement = state.detector.place(number, &batch.tokens, &batch.tables, bytes, lane);
    placement.waits.extend(previous_part);

    match &batch.chunk {
        Some(mark) => remember_chunk(state, mark, placement.lane),
        None => {
            let lane = mark_lane.unwrap_or(placement.lane);
            let latest = BatchRef { lane: placement.lane, number };
            state.split_transaction =
                batch.part.as_ref().map(|part| SplitTransaction { txn: part.txn.clone(), lane, latest });
        }
    }

    (placement.lane, QueuedBatch { number, batch, waits: placement.waits, bytes, mark_lane })
}

/// Returns whether `batch` is a part of `txn`, or completes it.
fn concerns(batch: &Batch, txn: &TxnId) -> bool {
    batch.part.as_ref().is_some_and(|part| part.txn == *txn) || batch.txns.contains(txn)
}

/// Returns the lane of a batch's load chunk or split transaction, or `None` if any lane will do.
pub(super) fn forced_lane(state: &State, batch: &Batch) -> Option<u32> {
    if let Some(mark) = &batch.chunk {
        return chunk_lane(state, mark.chunk);
    }
    if let Some(split) = &state.split_transaction
        && concerns(batch, &split.txn)
    {
        return Some(split.lane);
    }

    // If an earlier attachment applied a part, use the lane that holds its mark.
    let marked = state
        .lane_done
        .iter()
        .position(|done| done.part.as_ref().is_some_and(|part| concerns(batch, &part.txn)));
    if let Some(lane) = marked {
        return u32::try_from(lane).ok();
    }

    // A new large transaction must not overwrite the mark that an earlier attachment left for another transaction:
    // after a source switchover they can arrive in a different order. It therefore takes a lane without a mark, which
    // exists because a takeover opens one lane more than there are marks.
    if batch.part.is_some() && state.lane_done.iter().any(|done| done.part.is_some()) {
        let unmarked = state.lane_done.iter().position(|done| done.part.is_none())?;
        return u32::try_from(unmarked).ok();
    }
    None
}

fn chunk_lane(state: &State, chunk: u64) -> Option<u32> {
    // A new chunk takes the lane with the fewest open chunks, so that chunks do not wait for each other.
    let others = |lane: u32| state.open_chunks.values().filter(|open| **open == lane).count();
    state.open_chunks.get(&chunk).copied().or_else(|| state.detector.cheapest_lane(others))
}

/// Returns whether the lane of a chunk should take the chunk's next batch now.
pub(super) fn has_room_for_chunk(state: &State, chunk: u64) -> bool {
    let batches = chunk_lane(state, chunk).and_then(|lane| state.chunk_batches.get(&lane));
    batches.is_none_or(|batches| *batches < MAX_CHUNK_BATCHES_PER_LANE)
}

/// Records `lane` for later batches of the same chunk.
fn remember_chunk(state: &mut State, mark: &ChunkMark, lane: u32) {
    *state.chunk_batches.entry(lane).or_default() += 1;
    if mark.last {
        state.open_chunks.remove(&mark.chunk);
    } else {
        state.open_chunks.insert(mark.chunk, lane);
    }
}
