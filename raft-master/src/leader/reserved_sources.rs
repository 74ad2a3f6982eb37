//! Sources whose binding an operation is changing.
use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};

/// Sources that the scheduler must not bind, because an operation is about to bind them.
#[derive(Default)]
pub struct ReservedSources {
    sources: Mutex<BTreeSet<String>>,
}

/// Ends the reservation when dropped, also after a failed operation.
pub struct Reservation<'a> {
    reserved: &'a ReservedSources,
    source_id: String,
}

impl ReservedSources {
    /// Hides the source from the scheduler until the result is dropped. The caller must hold the operation
    /// lock of the source.
    pub fn reserve(&self, source_id: &str) -> Reservation<'_> {
        self.lock().insert(source_id.to_owned());
        Reservation { reserved: self, source_id: source_id.to_owned() }
    }

    /// Returns the IDs of the reserved sources.
    pub fn sources(&self) -> BTreeSet<String> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.sources.lock()
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.reserved.lock().remove(&self.source_id);
    }
}
