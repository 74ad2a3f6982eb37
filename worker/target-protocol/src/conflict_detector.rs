//! Detects conflicts between batches and assigns batches to lanes.

use nohash_hasher::IntMap;
use smallvec::SmallVec;

/// The lane and the dependencies of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) lane: u32,
    /// The batches on other lanes that must commit first, as (lane, batch number). A lane commits in order,
    /// so its last conflicting batch is enough.
    pub(crate) waits: Vec<(u32, u64)>,
}

#[derive(Debug, Default, Clone)]
struct LaneLoad {
    batches: usize,
    bytes: usize,
}

/// Maps a token or table id to unacknowledged batches, as (lane, batch number).
type OpenBatches = IntMap<u64, SmallVec<[(u32, u64); 1]>>;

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

    /// Returns each lane's last unacknowledged batch that changes one of `tables`, as (lane, batch number).
    pub(crate) fn open_batches_for_tables(&self, tables: &[u64]) -> Vec<(u32, u64)> {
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
        (tokens, tables): (&[u64], &[u64]),
        bytes: usize,
        lane: Option<u32>,
    ) -> Placement {
        let mut last_on = last_batch_per_lane(&self.tokens, tokens);
        // Prefer the lane of the last conflicting batch, which saves a wait. Without a conflict, take the
        // least loaded lane.
        let lane = lane
            .or_else(|| last_on.iter().max_by_key(|(_, n)| *n).map(|(l, _)| *l))
            .unwrap_or_else(|| self.least_loaded());
        last_on.retain(|(l, _)| *l != lane);
        register_batch(&mut self.tokens, tokens, (lane, number));
        register_batch(&mut self.tables, tables, (lane, number));
        if let Some(load) = self.loads.get_mut(lane as usize) {
            load.batches += 1;
            load.bytes += bytes;
        }
        Placement { lane, waits: last_on }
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
    pub(crate) fn release(
        &mut self,
        number: u64,
        lane: u32,
        (tokens, tables): (&[u64], &[u64]),
        bytes: usize,
    ) {
        unregister_batch(&mut self.tokens, tokens, (lane, number));
        unregister_batch(&mut self.tables, tables, (lane, number));
        if let Some(load) = self.loads.get_mut(lane as usize) {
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

/// Returns each lane's last unacknowledged batch that holds one of `keys`, as (lane, batch number).
fn last_batch_per_lane(open: &OpenBatches, keys: &[u64]) -> Vec<(u32, u64)> {
    let mut last_on: Vec<(u32, u64)> = Vec::new();
    for &(lane, number) in keys.iter().filter_map(|key| open.get(key)).flatten() {
        match last_on.iter_mut().find(|(l, _)| *l == lane) {
            Some((_, n)) => *n = (*n).max(number),
            None => last_on.push((lane, number)),
        }
    }
    last_on
}

/// Records the batch as its lane's last holder of each key.
fn register_batch(open: &mut OpenBatches, keys: &[u64], (lane, number): (u32, u64)) {
    for key in keys {
        let open = open.entry(*key).or_default();
        match open.iter_mut().find(|(l, _)| *l == lane) {
            Some((_, n)) => *n = number,
            None => open.push((lane, number)),
        }
    }
}

fn unregister_batch(open: &mut OpenBatches, keys: &[u64], batch: (u32, u64)) {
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

    use super::ConflictDetector;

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
                        queues[l].front().is_some_and(|(_, waits): &(u64, Vec<(u32, u64)>)| {
                            waits.iter().all(|(lane, n)| acked[*lane as usize] > *n)
                        })
                    })
                    .collect();
                prop_assert!(open == 0 || !runnable.is_empty(), "dependency cycle");
                let choice = choices.next().unwrap();
                let cut = next < batches.len();
                let pick = choice.index(runnable.len() + usize::from(cut));
                if pick == runnable.len() {
                    let number = next as u64;
                    let placed = detector.place(number, (&batches[next], &batches[next]), 1, None);
                    let mut last = detector.open_batches_for_tables(&batches[next]);
                    last.retain(|(lane, _)| *lane == placed.lane);
                    prop_assert_eq!(last.len(), usize::from(!batches[next].is_empty()));
                    prop_assert!(last.iter().all(|(_, n)| *n == number), "a DDL would not wait for it");
                    queues[placed.lane as usize].push_back((number, placed.waits));
                    next += 1;
                    open += 1;
                } else {
                    let lane = runnable[pick];
                    let (number, _) = queues[lane].pop_front().unwrap();
                    detector.release(number, lane as u32, (&batches[number as usize], &batches[number as usize]), 1);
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
