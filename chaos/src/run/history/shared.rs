//! The history that all clients record into.
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use parking_lot::Mutex;

use super::linearizability::Operation;

pub(super) struct HistoryRecorder {
    pub began: Instant,
    /// The number of the source in use. The clients switch to a new source after a request without a
    /// response, which may take effect at any time.
    pub current: AtomicU64,
    pub operations: Mutex<BTreeMap<u64, Vec<Operation>>>,
}

impl HistoryRecorder {
    /// Returns the nanoseconds since the clients started.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records an operation on source `number`, and switches to the next source if it had no response.
    pub(super) fn record(&self, number: u64, operation: Operation) {
        if operation.ended.is_none() {
            self.current.fetch_max(number + 1, Ordering::AcqRel);
        }
        self.operations.lock().entry(number).or_default().push(operation);
    }
}
