//! Whether a subtask's views, routines and accounts reflect the changes that its stream has read.
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, Notify};

/// Shared by a subtask's stream, its guards, and the loop that updates its objects.
#[derive(Default)]
pub struct ObjectChanges {
    read: AtomicU64,
    /// The value of `read` when the last finished update began, plus one. It is 0 before the first update.
    applied: AtomicU64,
    changed: Notify,
    /// Held while objects are written, and while the stream applies DDL that needs one of their names.
    pub names: Mutex<()>,
}

impl ObjectChanges {
    /// Records that the source's objects may have changed.
    pub fn count_change(&self) {
        self.read.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_one();
    }

    /// Returns the number of changes so far.
    pub fn changes(&self) -> u64 {
        self.read.load(Ordering::SeqCst)
    }

    /// Waits until there are more than `changes` changes. Only one task may wait.
    pub async fn changed_since(&self, changes: u64) {
        while self.changes() == changes {
            self.changed.notified().await;
        }
    }

    /// Records the end of an update that began after `changes` changes.
    pub fn set_applied(&self, changes: u64) {
        self.applied.store(changes + 1, Ordering::SeqCst);
    }

    /// Returns whether the objects have been copied, and updated after every change.
    pub fn is_current(&self) -> bool {
        self.applied.load(Ordering::SeqCst) > self.changes()
    }
}
