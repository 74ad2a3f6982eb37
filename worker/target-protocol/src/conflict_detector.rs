//! Detects conflicts between batches and assigns batches to lanes.

use nohash_hasher::IntMap;
use smallvec::SmallVec;

/// A batch that has been assigned to a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchRef {
    pub(crate) lane: u32,
    /// The batch's number in source order.
    pub(crate) number: u64,
}

/// The lane and the dependencies of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) lane: u32,
    /// The batches on other lanes that must commit first. A lane commits in order, so its last conflicting batch is
    /// enough.
    pub(crate) waits: Vec<BatchRef>,
}

#[derive(Debug, Default, Clone)]
struct LaneLoad {
    batches: usize,
    bytes: usize,
}

/// Maps a token or table id to unacknowledged batches.
type OpenBatches = IntMap<u64, SmallVec<BatchRef, 1>>;

/// Chooses each batch's lane and its dependencies: the earlier unacknowledged batches on other lanes that
/// share a conflict token with it. Dependencies only point backwards, so they cannot form a cycle.
#[derive(Debug)]
pub(crate) struct ConflictDetector {
    /// The last open batch of each lane, by token. Tokens are already hashes, and nearly all have a single
    /// batch.
    tokens: OpenBatches,
    /// The last open batch of each lane, by table. Batches of a table do not wait for each other, but DDL
    /// waits for all of them.
    tables: OpenBatches,
    loads: Vec<LaneLoad>,
    next: usize,
}

impl ConflictDetector {
    pub(crate) fn new(lanes: u32) -> Self {
        Self {
            tokens: OpenBatches::default(),
            tables: OpenBatches::default(),
            loads: vec![LaneLoad::default(); lanes as usize],
            next: 0,
        }
    }

    /// Returns each lane's last unacknowledged batch that changes one of `tables`.
    pub(crate) fn open_batches_for_tables(&self, tables: &[u64]) -> Vec<BatchRef> {
        last_batch_per_lane(&self.tables, tables)
    }

    pub(crate) fn holds_token(&self, token: u64) -> bool {
        self.tokens.contains_key(&token)
    }

    /// Registers batch `number` and returns its lane and dependencies. `lane` overrides the choice for split
    /// transactions and load chunks.
    pub(crate) fn place(
        &mut self,
        number: u64,
        tokens: &[u64],
        tables: &[u64],
        bytes: usize,
        lane: Option<u32>,
    ) -> Placement {
        let mut conflicts = last_batch_per_lane(&self.tokens, tokens);

        // Prefer the lane of the last conflicting batch, which saves a wait. Without a conflict, take the
        // least loaded lane.
        let lane = lane
            .or_else(|| conflicts.iter().max_by_key(|batch| batch.number).map(|batch| batch.lane))
            .unwrap_or_else(|| self.least_loaded());
        conflicts.retain(|batch| batch.lane != lane);

        let batch = BatchRef { lane, number };
        register_batch(&mut self.tokens, tokens, batch);
        register_batch(&mut self.tables, tables, batch);
        if let Some(load) = self.loads.get_mut(lane as usize) {
            load.batches += 1;
            load.bytes += bytes;
        }

        Placement { lane, waits: conflicts }
    }

    /// Returns the lane with the fewest open batches, then bytes. Ties are broken round-robin.
    pub(crate) fn least_loaded(&mut self) -> u32 {
        let count = self.loads.len().max(1);
        let best = (0..self.loads.len())
            .map(|i| (self.next + i) % count)
            .min_by_key(|&i| self.loads.get(i).map_or((usize::MAX, 0), |l| (l.batches, l.bytes)))
            .unwrap_or(0);
        self.next = (best + 1) % count;
        u32::try_from(best).unwrap_or(0)
    }

    /// Returns the lane with the lowest `cost`. Ties go to the lane with fewer queued bytes.
    pub(crate) fn cheapest_lane(&self, cost: impl Fn(u32) -> usize) -> Option<u32> {
        let lanes = (0..).zip(&self.loads);
        lanes.min_by_key(|(lane, load)| (cost(*lane), load.bytes)).map(|(lane, _)| lane)
    }

    /// Releases the tokens, tables and bytes of an acknowledged batch.
    pub(crate) fn release(&mut self, batch: BatchRef, tokens: &[u64], tables: &[u64], bytes: usize) {
        unregister_batch(&mut self.tokens, tokens, batch);
        unregister_batch(&mut self.tables, tables, batch);
        if let Some(load) = self.loads.get_mut(batch.lane as usize) {
            load.batches = load.batches.saturating_sub(1);
            load.bytes = load.bytes.saturating_sub(bytes);
        }
    }

    /// Returns the number of tokens and tables that open batches hold.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.tokens.len() + self.tables.len()
    }
}

/// Returns each lane's last unacknowledged batch that holds one of `keys`.
fn last_batch_per_lane(open: &OpenBatches, keys: &[u64]) -> Vec<BatchRef> {
    let mut last_batches: Vec<BatchRef> = Vec::new();
    for &batch in keys.iter().filter_map(|key| open.get(key)).flatten() {
        match last_batches.iter_mut().find(|last| last.lane == batch.lane) {
            Some(last) => last.number = last.number.max(batch.number),
            None => last_batches.push(batch),
        }
    }
    last_batches
}

/// Records the batch as its lane's last holder of each key.
fn register_batch(open: &mut OpenBatches, keys: &[u64], batch: BatchRef) {
    for key in keys {
        let holders = open.entry(*key).or_default();
        match holders.iter_mut().find(|holder| holder.lane == batch.lane) {
            Some(holder) => holder.number = batch.number,
            None => holders.push(batch),
        }
    }
}

fn unregister_batch(open: &mut OpenBatches, keys: &[u64], batch: BatchRef) {
    for key in keys {
        if let Some(entries) = open.get_mut(key) {
            entries.retain(|entry| *entry != batch);
            if entries.is_empty() {
                open.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{BatchRef, ConflictDetector};

    proptest! {
        /// In every execution order that lanes and dependencies allow, batches that share a token keep their
        /// source order, and some batch can always run.
        #[test]
        fn conflicting_batches_keep_their_order(
            batches in prop::collection::vec(prop::collection::vec(0_u64..6, 0..4), 1..60),
            lanes in 1_u32..5,
            choices in prop::collection::vec(any::<prop::sample::Index>(), 200),
        ) {
            let mut detector = ConflictDetector::new(lanes);
            let mut queues = vec![std::collections::VecDeque::new(); lanes as usize];
            let mut acked = vec![0_u64; lanes as usize];
            let mut order = Vec::new();
            let mut choices = choices.iter().cycle();
            let (mut next, mut open) = (0, 0);
            while next < batches.len() || open > 0 {
                let runnable: Vec<usize> = (0..lanes as usize)
                    .filter(|&l| {
                        queues[l].front().is_some_and(|(_, waits): &(u64, Vec<BatchRef>)| {
                            waits.iter().all(|batch| acked[batch.lane as usize] > batch.number)
                        })
                    })
                    .collect();
                prop_assert!(open == 0 || !runnable.is_empty(), "dependency cycle");
                let choice = choices.next().unwrap();
                let cut = next < batches.len();
                let pick = choice.index(runnable.len() + usize::from(cut));
                if pick == runnable.len() {
                    let number = next as u64;
                    let placed = detector.place(number, &batches[next], &batches[next], 1, None);
                    let mut last = detector.open_batches_for_tables(&batches[next]);
                    last.retain(|batch| batch.lane == placed.lane);
                    prop_assert_eq!(last.len(), usize::from(!batches[next].is_empty()));
                    prop_assert!(last.iter().all(|batch| batch.number == number), "a DDL would not wait for it");
                    queues[placed.lane as usize].push_back((number, placed.waits));
                    next += 1;
                    open += 1;
                } else {
                    let lane = runnable[pick];
                    let (number, _) = queues[lane].pop_front().unwrap();
                    let keys = &batches[number as usize];
                    detector.release(BatchRef { lane: lane as u32, number }, keys, keys, 1);
                    acked[lane] = number + 1;
                    order.push(number as usize);
                    open -= 1;
                }
            }
            prop_assert_eq!(detector.held(), 0);
            for (i, &a) in order.iter().enumerate() {
                for &b in &order[i + 1..] {
                    let shared = batches[a].iter().any(|t| batches[b].contains(t));
                    prop_assert!(!shared || a < b, "{} ran before {}", a, b);
                }
            }
        }
    }
}
