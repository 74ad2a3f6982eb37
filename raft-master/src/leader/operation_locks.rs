//! Serialises the operations on each task and source.
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// Named locks that are created on demand.
#[derive(Default)]
pub struct OperationLocks {
    locks: Mutex<BTreeMap<String, Weak<AsyncMutex<()>>>>,
}

/// Holds the lock until dropped.
pub struct OperationLock {
    _guard: OwnedMutexGuard<()>,
}

impl OperationLocks {
    /// Acquires the lock `name`. Returns `None` if another operation still holds it after `wait_timeout`.
    pub async fn lock(&self, name: &str, wait_timeout: Duration) -> Option<OperationLock> {
        let lock = self.get_or_create(name);
        let guard = tokio::time::timeout(wait_timeout, lock.lock_owned()).await.ok()?;
        Some(OperationLock { _guard: guard })
    }

    fn get_or_create(&self, name: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(name).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(AsyncMutex::new(()));
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_holder_per_name() {
        let operations = OperationLocks::default();
        let held = operations.lock("a", Duration::ZERO).await;
        assert!(held.is_some());
        assert!(operations.lock("a", Duration::from_millis(10)).await.is_none());
        assert!(operations.lock("b", Duration::from_millis(10)).await.is_some());
        drop(held);
        assert!(operations.lock("a", Duration::from_millis(10)).await.is_some());
    }
}
