//! The memory of one class of requests: a queue for bodies that arrive or wait, and permits for requests that run.
use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

/// The longest wait for the memory of other requests.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// A body that has been arriving for this long is the first to be evicted from a full queue.
const SLOW_BODY: Duration = Duration::from_secs(5);
/// Requests whose sizes differ by less count as equally large, so that the older one is evicted.
const SIZE_STEP: usize = 4 << 10;

/// Which request leaves a full queue that has no slow sender.
#[derive(Clone, Copy)]
pub(super) enum Eviction {
    /// Ordinary requests are tiny, so they survive a flood.
    Largest,
    /// The earlier bodies can complete, however many follow.
    Newest,
}

/// A request is charged only for the bytes that have arrived, so a sender cannot reserve memory by announcing a length.
/// It waits only with a complete body, because an unread body would block the other streams of its HTTP/2 connection.
pub(super) struct Pool {
    queue_bytes: usize,
    running_bytes: usize,
    eviction: Eviction,
    queue: Mutex<Queue>,
    running: Semaphore,
}

#[derive(Default)]
struct Queue {
    next_id: u64,
    bytes: usize,
    /// The requests in the order of their arrival.
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    bytes: usize,
    /// `None` once the body is complete.
    arriving_since: Option<Instant>,
    evicted: CancellationToken,
}

/// A request's place in a queue. Dropping it frees the request's bytes.
pub(super) struct Ticket<'a> {
    pool: &'a Pool,
    id: u64,
    /// Cancelled when the request must free its memory.
    pub evicted: CancellationToken,
}

impl Pool {
    pub(super) fn new(queue_bytes: usize, running_bytes: usize, eviction: Eviction) -> Self {
        let running = Semaphore::new(running_bytes);
        Self { queue_bytes, running_bytes, eviction, queue: Mutex::default(), running }
    }

    /// Adds a request that holds `bytes` to the queue.
    pub(super) fn enter(&self, bytes: usize) -> Ticket<'_> {
        let evicted = CancellationToken::new();
        let entry = Entry { bytes: 0, arriving_since: Some(Instant::now()), evicted: evicted.clone() };

        let mut queue = self.queue.lock();
        let id = queue.next_id;
        queue.next_id += 1;
        queue.entries.insert(id, entry);
        drop(queue);

        let ticket = Ticket { pool: self, id, evicted };
        ticket.grow(bytes);
        ticket
    }
}

impl Queue {
    fn eviction_candidate(&self, eviction: Eviction) -> Option<u64> {
        let is_slow = |entry: &Entry| entry.arriving_since.is_some_and(|since| since.elapsed() >= SLOW_BODY);
        let slow = self.entries.iter().find(|(_, entry)| is_slow(entry));

        let mut newest_first = self.entries.iter().rev();
        let candidate = slow.or_else(|| match eviction {
            // Of equal entries, `max_by_key` returns the last.
            Eviction::Largest => newest_first.max_by_key(|(_, entry)| entry.bytes / SIZE_STEP),
            Eviction::Newest => newest_first.find(|(_, entry)| entry.arriving_since.is_some()),
        });
        candidate.map(|(id, _)| *id)
    }

    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.bytes -= entry.bytes;
            entry.evicted.cancel();
        }
    }
}

impl<'a> Ticket<'a> {
    /// Charges further bytes. If the queue overflows, evicts requests, possibly this one.
    pub(super) fn grow(&self, bytes: usize) {
        let mut queue = self.pool.queue.lock();
        let Some(entry) = queue.entries.get_mut(&self.id) else { return };
        entry.bytes += bytes;
        queue.bytes += bytes;

        while queue.bytes > self.pool.queue_bytes
            && let Some(id) = queue.eviction_candidate(self.pool.eviction)
        {
            queue.remove(id);
        }
    }

    /// Waits until the request may run with `cost` bytes, and leaves the queue. A request that costs more than the pool has
    /// runs alone. Returns `None` after an eviction or a timeout.
    pub(super) async fn start(self, cost: usize) -> Option<SemaphorePermit<'a>> {
        let pool = self.pool;
        pool.queue.lock().entries.get_mut(&self.id)?.arriving_since = None;

        let permits = u32::try_from(cost.min(pool.running_bytes)).ok()?;
        let acquiring = timeout(WAIT_TIMEOUT, pool.running.acquire_many(permits));
        self.evicted.run_until_cancelled(acquiring).await?.ok()?.ok()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.pool.queue.lock().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_evicts_slow_senders_first_and_waits_end() {
        let pool = Pool::new(10 * SIZE_STEP, 100, Eviction::Newest);
        let first = pool.enter(4 * SIZE_STEP);
        let second = pool.enter(4 * SIZE_STEP);
        first.grow(3 * SIZE_STEP);
        assert!(second.evicted.is_cancelled() && !first.evicted.is_cancelled());

        tokio::time::advance(SLOW_BODY).await;
        let third = pool.enter(4 * SIZE_STEP);
        assert!(first.start(1).await.is_none());

        let running = third.start(1000).await.unwrap();
        assert!(pool.enter(1).start(1).await.is_none());
        drop(running);
        assert!(pool.enter(1).start(1).await.is_some());
        assert_eq!(pool.queue.lock().bytes, 0);
    }

    #[test]
    fn the_oldest_of_the_largest_requests_gives_way() {
        let pool = Pool::new(10 * SIZE_STEP, 100, Eviction::Largest);
        let tickets = [1, 4, 4, 2].map(|steps| pool.enter(steps * SIZE_STEP));
        assert_eq!(
            tickets.each_ref().map(|ticket| ticket.evicted.is_cancelled()),
            [false, true, false, false]
        );
    }
}
