//! Hints from a failed attempt for the next attempts of its subtask.
use std::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use dm_schema::TableName;
use parking_lot::Mutex;

/// Failed row changes of a table within this time are taken to have the same cause.
const REBUILD_MEMORY: Duration = Duration::from_secs(24 * 3600);

/// Adjustments for retries. The subtask's actor keeps them across attempts, and they are not reported.
#[derive(Default)]
pub struct RetryHints {
    send_one_by_one: AtomicBool,
    send_usual_batches: AtomicBool,
    /// The epoch in which the target rejected a DDL statement without executing any of it, or 0.
    rejected_ddl_epoch: AtomicU64,
    load_with_statements: AtomicBool,
    keys_by_copy: AtomicBool,
    /// The number of times that the batch size was reduced.
    smaller_batches: AtomicU32,
    /// The recent rebuilds that failed row changes have caused.
    rebuilds: Mutex<Vec<(TableName, Instant)>>,
}

impl RetryHints {
    /// Makes the next attempt send one transaction per batch, to find the one that the target rejects.
    pub fn send_one_by_one(&self) {
        self.send_one_by_one.store(true, Ordering::Relaxed);
    }

    /// Returns and clears the hint of [`Self::send_one_by_one`].
    pub fn take_one_by_one(&self) -> bool {
        self.send_one_by_one.swap(false, Ordering::Relaxed)
    }

    /// Makes the next attempt use the usual batch size, to narrow down a rejected batch that was enlarged for
    /// a distant target. Sending its transactions one by one would take minutes.
    pub fn send_usual_batches(&self) {
        self.send_usual_batches.store(true, Ordering::Relaxed);
    }

    /// Returns and clears the hint of [`Self::send_usual_batches`].
    pub fn take_usual_batches(&self) -> bool {
        self.send_usual_batches.swap(false, Ordering::Relaxed)
    }

    /// Divides the batch size by four after the target rejected a transaction as too large. Returns false if
    /// the size is already at its minimum.
    pub fn shrink_batches(&self) -> bool {
        self.smaller_batches
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |n| (n < 4).then_some(n + 1))
            .is_ok()
    }

    /// Returns the `usual` batch size after the reductions of [`Self::shrink_batches`].
    pub fn batch_bytes(&self, usual: usize) -> usize {
        usual >> (2 * self.smaller_batches.load(Ordering::Acquire))
    }

    /// Remembers for the next attempt in `epoch` that the target rejected the pending DDL statement without
    /// executing any of it. The DDL intent record on the target cannot show this.
    pub fn record_rejected_ddl(&self, epoch: u64) {
        self.rejected_ddl_epoch.store(epoch, Ordering::Relaxed);
    }

    /// Returns whether [`Self::record_rejected_ddl`] was called in `epoch`, and clears the hint.
    pub fn take_rejected_ddl(&self, epoch: u64) -> bool {
        self.rejected_ddl_epoch.swap(0, Ordering::Relaxed) == epoch
    }

    /// Switches the load from `LOAD DATA`, which only warns about bad rows, to INSERT, whose errors name
    /// them. Returns false if it has already switched.
    pub fn switch_load_to_inserts(&self) -> bool {
        !self.load_with_statements.swap(true, Ordering::AcqRel)
    }

    pub fn loads_with_inserts(&self) -> bool {
        self.load_with_statements.load(Ordering::Acquire)
    }

    /// Makes the load build secondary indexes by copying the table, after the target failed to sort them.
    /// Returns false if it has already switched.
    pub fn switch_indexes_to_table_copy(&self) -> bool {
        !self.keys_by_copy.swap(true, Ordering::AcqRel)
    }

    pub fn record_rebuild(&self, table: &TableName) {
        self.rebuilds.lock().push((table.clone(), Instant::now()));
    }

    pub fn recent_rebuilds(&self, table: &TableName) -> usize {
        let mut rebuilds = self.rebuilds.lock();
        rebuilds.retain(|(_, at)| at.elapsed() < REBUILD_MEMORY);
        rebuilds.iter().filter(|(name, _)| name == table).count()
    }

    pub fn builds_indexes_by_table_copy(&self) -> bool {
        self.keys_by_copy.load(Ordering::Acquire)
    }
}
