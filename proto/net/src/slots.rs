//! The bound on a port's connections, and which of them makes room for a new one.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use tokio::{sync::Notify, time::timeout};
use tracing::warn;

use crate::{
    activity::{Activity, Standing},
    throttle::is_due,
};

/// Bounds the memory where the descriptor limit is high.
const MAX_CONNECTIONS: usize = 4096;
/// A connection is not shed sooner after its last sign of life: its request may have arrived, and not been read yet.
const MIN_AGE: Duration = Duration::from_millis(100);

/// The connections of one port.
pub struct Slots {
    capacity: usize,
    open: Mutex<BTreeMap<u64, Arc<Activity>>>,
    freed: Notify,
}

/// The place of one connection; free again when dropped.
pub struct Slot {
    slots: Arc<Slots>,
    id: u64,
    pub activity: Arc<Activity>,
}

impl Slots {
    /// A quarter of the descriptors that the process may have. A master has two ports, so at least half are left for the log, snapshots,
    /// and connections to members and databases.
    pub fn by_descriptor_limit() -> Arc<Self> {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let capacity = (limit.unwrap_or(usize::MAX) / 4).clamp(1, MAX_CONNECTIONS);
        Arc::new(Self { capacity, open: Mutex::default(), freed: Notify::new() })
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Activity>>> {
        self.open.lock()
    }

    /// A place for a new connection. Where all are needed it waits until one is not. Cancel-safe.
    pub async fn take(self: &Arc<Self>) -> Slot {
        loop {
            if let Some(slot) = self.try_take() {
                return slot;
            }
            if is_due("", "full") {
                warn!(
                    connections = self.capacity,
                    "a port has as many connections as it takes: silent and idle ones are closed to make room. It takes a quarter of \
                     the limit of open files (`ulimit -Hn`, LimitNOFILE), and at most {MAX_CONNECTIONS}"
                );
            }
            self.make_room().await;
        }
    }

    fn try_take(self: &Arc<Self>) -> Option<Slot> {
        let mut open = self.open();
        if open.len() >= self.capacity {
            return None;
        }
        let (id, activity) = (open.last_key_value().map_or(0, |(id, _)| id + 1), Activity::new());
        open.insert(id, Arc::clone(&activity));
        Some(Slot { slots: Arc::clone(self), id, activity })
    }

    /// Sheds a connection if one can be spared, and waits a moment for one to close.
    pub async fn make_room(&self) {
        let freed = self.freed.notified();
        if let Some(activity) = self.most_dispensable() {
            activity.shed.cancel();
        }
        // Without one the caller looks again: standings change without notice.
        let _ = timeout(MIN_AGE / 4, freed).await;
    }

    /// The oldest silent one. While those are few it is the oldest idle one, or newcomers would only displace each other.
    fn most_dispensable(&self) -> Option<Arc<Activity>> {
        let open = self.open();
        let standings: Vec<_> = open.values().map(|activity| (activity.standing(), activity)).collect();
        let those = |wanted| standings.iter().filter(move |((standing, _), _)| *standing == wanted);
        let oldest = |wanted| those(wanted).min_by_key(|((_, since), _)| *since);
        let ((_, since), activity) = match those(Standing::Silent).count() * 4 >= open.len() {
            true => oldest(Standing::Silent),
            false => oldest(Standing::Idle).or_else(|| oldest(Standing::Silent)),
        }?;
        (since.elapsed() >= MIN_AGE).then(|| Arc::clone(activity))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.open().remove(&self.id);
        self.slots.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_silent_go_first_then_the_idle_and_never_the_needed() {
        let slots = Arc::new(Slots { capacity: 8, open: Mutex::default(), freed: Notify::new() });
        let mut taken = Vec::new();
        for _ in 0..8 {
            taken.push(slots.take().await);
            advance(Duration::from_millis(1)).await;
        }
        assert!(slots.try_take().is_none());
        assert!(slots.most_dispensable().is_none(), "all are new");
        let activity = |n: usize| &taken[n].activity;
        let next = async || {
            advance(MIN_AGE).await;
            let chosen = slots.most_dispensable()?;
            taken.iter().position(|slot| Arc::ptr_eq(&slot.activity, &chosen))
        };
        activity(0).set_member();
        let mut served = vec![activity(1).request()];
        drop(activity(2).request());
        assert_eq!(next().await, Some(3));
        served.extend((3..7).map(|n| activity(n).request()));
        assert_eq!(next().await, Some(2), "one newcomer is left");
        served.extend([2, 7].map(|n| activity(n).request()));
        assert_eq!(next().await, None);
        let _stalled = activity(5).awaited_body();
        assert_eq!(next().await, Some(5));
    }
}
