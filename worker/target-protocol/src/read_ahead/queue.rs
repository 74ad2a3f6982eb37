//! Decides which query the readers send next.
use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::batch::PageReads;

/// Smaller batches mean that the task keeps up, so their pages are not read ahead.
const MIN_BATCH_ROWS: u64 = 16;
/// Limits the window to a quarter of the buffer pool's pages. A page that was read ahead may stay in the old sublist,
/// which InnoDB evicts first and which has 3/8 of the pool.
const POOL_PAGES_PER_WINDOW_ROW: u64 = 4;
const MIN_WINDOW_ROWS: u64 = 256;
/// A lane applies a row faster than this if all pages are in memory, even if it splits one.
const MAX_CACHED_ROW_TIME: Duration = Duration::from_micros(400);

/// The state of the target's disk, according to its status variables.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    /// The target waits for its disk, or has not been sampled yet.
    #[default]
    Cold,
    /// The target waits for its disk, and many of its inserts split a page.
    Splitting,
    /// The target does not wait for its disk, so building queries would only cost CPU time.
    Warm,
}

struct PendingReads {
    rows: u64,
    reads: PageReads,
    /// The number of queries that the readers have taken.
    taken: usize,
    /// Whether the queries have been offered again. That happens only once, because a batch that is late a second time
    /// waits for something else, such as a lock.
    is_repeated: bool,
}

impl PendingReads {
    fn next_query(&self, disk: DiskState) -> Option<&Vec<u8>> {
        let neighbours = if disk == DiskState::Splitting { self.reads.neighbours.as_slice() } else { &[] };
        self.reads.pages.iter().chain(neighbours).nth(self.taken)
    }
}

#[derive(Default)]
struct QueueState {
    batches: BTreeMap<u64, PendingReads>,
    disk: DiskState,
}

/// The queries of the batches in flight.
pub(crate) struct ReadQueue {
    state: Mutex<QueueState>,
    changed: Notify,
    /// The rows whose pages may be read ahead. Further pages could leave the buffer pool before they are used.
    window_rows: Option<u64>,
}

impl ReadQueue {
    /// Creates a queue for a buffer pool of this many pages. Without a pool, the queue wants no queries.
    pub(crate) fn new(pool_pages: Option<u64>) -> Self {
        let window_rows = pool_pages.map(|pages| (pages / POOL_PAGES_PER_WINDOW_ROW).max(MIN_WINDOW_ROWS));
        Self { state: Mutex::default(), changed: Notify::new(), window_rows }
    }

    /// Returns the largest batch that leaves room in the window for the next one, unless no queries are wanted.
    pub(crate) fn max_batch_rows(&self) -> Option<u64> {
        let window_rows = self.window_rows?;
        let is_warm = self.state.lock().disk == DiskState::Warm;
        if is_warm { None } else { Some(window_rows / 2) }
    }

    pub(crate) fn wants_reads(&self, rows: u64) -> bool {
        rows >= MIN_BATCH_ROWS && self.max_batch_rows().is_some()
    }

    pub(crate) fn add_batch(&self, number: u64, rows: u64, reads: PageReads) {
        if self.window_rows.is_none() {
            return;
        }

        let mut state = self.state.lock();
        // A batch without queries keeps the sampling alive, so that a target which becomes cold is noticed.
        if !reads.pages.is_empty() || (rows >= MIN_BATCH_ROWS && state.disk == DiskState::Warm) {
            state.batches.insert(number, PendingReads { rows, reads, taken: 0, is_repeated: false });
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn remove_batch(&self, number: u64) {
        if self.state.lock().batches.remove(&number).is_some() {
            self.changed.notify_waiters();
        }
    }

    pub(super) fn set_disk_state(&self, disk: DiskState) {
        let previous = std::mem::replace(&mut self.state.lock().disk, disk);
        if previous != disk {
            self.changed.notify_waiters();
        }
    }

    pub(super) fn oldest_batch(&self) -> Option<u64> {
        self.state.lock().batches.keys().next().copied()
    }

    /// Returns the first query in the window that no reader has taken.
    pub(super) fn take_query(&self) -> Option<Vec<u8>> {
        let QueueState { batches, disk } = &mut *self.state.lock();
        let mut rows_ahead = 0;
        for batch in batches.values_mut() {
            if rows_ahead >= self.window_rows? {
                break;
            }

            if let Some(sql) = batch.next_query(*disk).cloned() {
                batch.taken += 1;
                if batch.next_query(*disk).is_none() {
                    self.changed.notify_waiters();
                }
                return Some(sql);
            }
            rows_ahead += batch.rows;
        }
        None
    }

    /// If the oldest batch has no query left and may be repeated, returns its number and the time that it should need.
    pub(super) fn prepared_batch(&self) -> Option<(u64, Duration)> {
        let state = self.state.lock();
        let (number, batch) = state.batches.first_key_value()?;
        let is_prepared = batch.next_query(state.disk).is_none() && !batch.is_repeated;
        is_prepared.then(|| (*number, MAX_CACHED_ROW_TIME.mul_f64(batch.rows as f64)))
    }

    /// Offers the queries of a batch again, unless it has committed.
    pub(super) fn repeat_batch(&self, number: u64) {
        if let Some(batch) = self.state.lock().batches.get_mut(&number) {
            batch.taken = 0;
            batch.is_repeated = true;
            self.changed.notify_waiters();
        }
    }

    pub(super) async fn wait_for<T>(&self, find: impl Fn(&Self) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = find(self) {
                return found;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a queue with a window of 256 rows. Batch `n` has the query `n` and the neighbour query `10 + n`.
    fn queue_with_batches(rows: &[u64]) -> ReadQueue {
        let queue = ReadQueue::new(Some(1024));
        for (number, rows) in (1..).zip(rows) {
            let reads = PageReads { pages: vec![vec![number]], neighbours: vec![vec![10 + number]] };
            queue.add_batch(number.into(), *rows, reads);
        }
        queue
    }

    fn take_all(queue: &ReadQueue) -> Vec<u8> {
        std::iter::from_fn(|| queue.take_query()).flatten().collect()
    }

    #[test]
    fn queries_stay_near_the_oldest_batch_and_end_with_their_batch() {
        let queue = queue_with_batches(&[20, 1000, 1000, 1000]);
        assert_eq!(take_all(&queue), [1, 2]);
        queue.remove_batch(3);
        queue.remove_batch(2);
        assert_eq!(take_all(&queue), [4]);
    }

    #[test]
    fn neighbours_are_read_only_while_pages_split() {
        let queue = queue_with_batches(&[100, 100]);
        assert_eq!(take_all(&queue), [1, 2]);
        queue.set_disk_state(DiskState::Splitting);
        assert_eq!(take_all(&queue), [11, 12]);
    }

    #[test]
    fn a_late_batch_is_repeated_once() {
        let queue = queue_with_batches(&[1000]);
        let mut queries = take_all(&queue);
        while let Some((number, _)) = queue.prepared_batch() {
            queue.repeat_batch(number);
            assert_eq!(queue.prepared_batch(), None);
            queries.extend(take_all(&queue));
        }
        assert_eq!(queries, [1, 1]);
    }

    #[test]
    fn a_warm_target_gets_no_queries_and_batches_of_any_size() {
        let queue = queue_with_batches(&[]);
        assert_eq!((queue.wants_reads(16), queue.max_batch_rows()), (true, Some(128)));
        queue.set_disk_state(DiskState::Warm);
        assert_eq!((queue.wants_reads(16), queue.max_batch_rows()), (false, None));
        assert!(!ReadQueue::new(None).wants_reads(16));
    }
}
