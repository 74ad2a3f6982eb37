//! What the clients share.
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use parking_lot::Mutex;

use super::check::Operation;

/// What all clients share.
pub struct Shared {
    pub began: Instant,
    /// The source that they create, remove and look for; another one after an operation without an answer, since nobody knows
    /// when that has its effect.
    pub current: AtomicU64,
    pub operations: Mutex<BTreeMap<u64, Vec<Operation>>>,
}

impl Shared {
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    pub fn note(&self, number: u64, operation: Operation) {
        if operation.ended.is_none() {
            self.current.fetch_max(number + 1, Ordering::AcqRel);
        }
        self.operations.lock().entry(number).or_default().push(operation);
    }
}
