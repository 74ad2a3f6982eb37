//! Limits the connections of a port, and evicts inactive ones to admit new ones.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use tokio::{sync::Notify, time::timeout};
use tracing::warn;

use crate::{
    activity::{Activity, ConnectionState},
    log_throttle::should_log,
};

/// Bounds memory use if the file descriptor limit is high.
const MAX_CONNECTIONS: usize = 4096;
/// The minimum inactivity before eviction. A request may have arrived and not been read yet.
const MIN_EVICTION_AGE: Duration = Duration::from_millis(100);

/// The connections of one port.
pub(crate) struct Slots {
    capacity: usize,
    open: Mutex<BTreeMap<u64, Arc<Activity>>>,
    freed: Notify,
}

/// One connection's share of the limit. Dropping it frees the slot.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    id: u64,
    pub activity: Arc<Activity>,
}

impl Slots {
    /// Limits a port to a quarter of the process's file descriptors. A master has two ports, so at least half
    /// remain for the log, snapshots and outgoing connections.
    pub(crate) fn by_descriptor_limit() -> Arc<Self> {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let capacity = (limit.unwrap_or(usize::MAX) / 4).clamp(1, MAX_CONNECTIONS);
        Arc::new(Self { capacity, open: Mutex::default(), freed: Notify::new() })
    }

    fn lock_connections(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Activity>>> {
        self.open.lock()
    }

    /// Acquires a slot for a new connection. If the port is full, evicts an inactive connection or waits
    /// until there is one. This method is cancel-safe.
    pub(crate) async fn acquire(self: &Arc<Self>) -> Slot {
        loop {
            if let Some(slot) = self.try_acquire() {
                return slot;
            }
            if should_log("", "full") {
                warn!(
                    connections = self.capacity,
                    "a port has reached its connection limit; closing inactive connections. The limit is \
                     a quarter of the open file limit (`ulimit -Hn`, LimitNOFILE), up to \
                     {MAX_CONNECTIONS}"
                );
            }
            self.evict_one().await;
        }
    }

    fn try_acquire(self: &Arc<Self>) -> Option<Slot> {
        let mut open = self.lock_connections();
        if open.len() >= self.capacity {
            return None;
        }

        let id = open.last_key_value().map_or(0, |(id, _)| id + 1);
        let activity = Activity::new();
        open.insert(id, Arc::clone(&activity));
        Some(Slot { slots: Arc::clone(self), id, activity })
    }

    /// Evicts an inactive connection if there is one, and waits briefly for a slot to be freed.
    pub(crate) async fn evict_one(&self) {
        let freed = self.freed.notified();
        if let Some(activity) = self.eviction_candidate() {
            activity.evicted.cancel();
        }
        // The caller has to poll, because there is no notification when a connection becomes idle.
        let _ = timeout(MIN_EVICTION_AGE / 4, freed).await;
    }

    /// Returns the oldest silent connection. If fewer than a quarter are silent, prefers the oldest idle one,
    /// or new connections would only evict each other. Returns `None` if the candidate was active too
    /// recently.
    fn eviction_candidate(&self) -> Option<Arc<Activity>> {
        let open = self.lock_connections();
        let states: Vec<_> = open.values().map(|activity| (activity.last_state(), activity)).collect();
        let in_state = |wanted| states.iter().filter(move |(last, _)| last.state == wanted);
        let oldest = |wanted| in_state(wanted).min_by_key(|(last, _)| last.since);

        let are_many_silent = in_state(ConnectionState::Silent).count() * 4 >= open.len();
        let (last, activity) = if are_many_silent {
            oldest(ConnectionState::Silent)?
        } else {
            oldest(ConnectionState::Idle).or_else(|| oldest(ConnectionState::Silent))?
        };

        if last.since.elapsed() < MIN_EVICTION_AGE {
            return None;
        }
        Some(Arc::clone(activity))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.lock_connections().remove(&self.id);
        self.slots.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn evicts_silent_then_idle_but_never_active_connections() {
        let slots = Arc::new(Slots { capacity: 8, open: Mutex::default(), freed: Notify::new() });
        let mut taken = Vec::new();
        for _ in 0..8 {
            taken.push(slots.acquire().await);
            advance(Duration::from_millis(1)).await;
        }
        assert!(slots.try_acquire().is_none());
        assert!(slots.eviction_candidate().is_none(), "all are new");
        let activity = |n: usize| &taken[n].activity;
        let next = async || {
            advance(MIN_EVICTION_AGE).await;
            let chosen = slots.eviction_candidate()?;
            taken.iter().position(|slot| Arc::ptr_eq(&slot.activity, &chosen))
        };
        activity(0).set_member();
        let mut served = vec![activity(1).begin_request()];
        drop(activity(2).begin_request());
        assert_eq!(next().await, Some(3));
        served.extend((3..7).map(|n| activity(n).begin_request()));
        assert_eq!(next().await, Some(2), "one newcomer is left");
        served.extend([2, 7].map(|n| activity(n).begin_request()));
        assert_eq!(next().await, None);
        let _stalled = activity(5).begin_body_wait();
        assert_eq!(next().await, Some(5));
    }
}
