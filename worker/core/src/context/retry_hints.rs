//! Hints from a failed attempt for the next attempts of its subtask.
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use dm_proto::worker::StopPoint;
use dm_schema::TableName;
use parking_lot::Mutex;

/// Failed row changes of a table within this time are taken to have the same cause.
const REBUILD_MEMORY: Duration = Duration::from_secs(24 * 3600);

/// How long a subtask retries after an error whose cause the server does not reveal.
const UNCLASSIFIED_RETRY_TIME: Duration = Duration::from_secs(60);

/// Consecutive unclassified errors.
struct UnclassifiedErrors {
    first_at: Instant,
    last_at: Instant,
    /// The transaction at which the last error occurred, if it is known.
    last_stop: Option<StopPoint>,
}

/// The ways to build the deferred indexes of a table, in the order in which they are tried.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexMethod {
    #[default]
    Online,
    /// The stream waits at the table's first change.
    WithoutWrites,
    /// `ALGORITHM=COPY` needs no space in `tmpdir`, and blocks writes too.
    TableCopy,
}

/// Adjustments for retries. The subtask's actor keeps them across attempts, and they are not reported.
#[derive(Default)]
pub struct RetryHints {
    send_one_by_one: AtomicBool,
    send_usual_batches: AtomicBool,
    /// The epoch in which the target rejected a DDL statement without executing any of it, or 0.
    rejected_ddl_epoch: AtomicU64,
    load_with_statements: AtomicBool,
    /// The target tables whose index build has failed, in lower case.
    index_methods: Mutex<BTreeMap<TableName, IndexMethod>>,
    online_ddl_overflowed: AtomicBool,
    /// The number of times that the batch size was reduced.
    smaller_batches: AtomicU32,
    /// The recent rebuilds that failed row changes have caused.
    rebuilds: Mutex<Vec<(TableName, Instant)>>,
    unclassified: Mutex<Option<UnclassifiedErrors>>,
}

impl RetryHints {
    /// Records an unclassified error at the time `now`, and returns whether the subtask should retry.
    pub fn retries_unclassified_error(&self, stop: Option<&StopPoint>, now: Instant) -> bool {
        let mut errors = self.unclassified.lock();

        // A statement that fails only after a long time must not be repeated for ever, so an error at the same
        // transaction continues the series, however long ago the last error was.
        let earlier = errors.take().filter(|earlier| {
            now - earlier.last_at < UNCLASSIFIED_RETRY_TIME
                || (stop.is_some() && earlier.last_stop.as_ref() == stop)
        });

        let first_at = earlier.map_or(now, |earlier| earlier.first_at);
        if now - first_at < UNCLASSIFIED_RETRY_TIME {
            *errors = Some(UnclassifiedErrors { first_at, last_at: now, last_stop: stop.cloned() });
        }
        errors.is_some()
    }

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
            .try_update(Ordering::AcqRel, Ordering::Acquire, |n| (n < 4).then_some(n + 1))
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

    /// Selects a later method for the deferred indexes of a target table. Returns false if it has been tried.
    pub fn switch_index_method(&self, table: &TableName, method: IndexMethod) -> bool {
        let mut methods = self.index_methods.lock();
        let current = methods.entry(table.folded()).or_default();
        if method <= *current {
            return false;
        }
        *current = method;
        true
    }

    pub fn index_method(&self, table: &TableName) -> IndexMethod {
        self.index_methods.lock().get(&table.folded()).copied().unwrap_or_default()
    }

    /// Makes rows wait for the replicated index builds of their tables. Returns false if they do so already.
    pub fn stop_writes_during_ddl(&self) -> bool {
        !self.online_ddl_overflowed.swap(true, Ordering::AcqRel)
    }

    pub fn allows_writes_during_ddl(&self) -> bool {
        !self.online_ddl_overflowed.load(Ordering::Acquire)
    }

    pub fn record_rebuild(&self, table: &TableName) {
        self.rebuilds.lock().push((table.clone(), Instant::now()));
    }

    pub fn recent_rebuilds(&self, table: &TableName) -> usize {
        let mut rebuilds = self.rebuilds.lock();
        rebuilds.retain(|(_, at)| at.elapsed() < REBUILD_MEMORY);
        rebuilds.iter().filter(|(name, _)| name == table).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unclassified_errors_are_retried_for_a_limited_time() {
        let start = Instant::now();
        let stop = StopPoint::default();
        let retries = |seconds: &[u64], stop: Option<&StopPoint>| {
            let hints = RetryHints::default();
            let at = |seconds: &u64| start + Duration::from_secs(*seconds);
            Vec::from_iter(seconds.iter().map(|seconds| hints.retries_unclassified_error(stop, at(seconds))))
        };
        assert_eq!(retries(&[0, 30, 61, 62], None), [true, true, false, true]);
        assert_eq!(retries(&[0, 600], None), [true, true]);
        assert_eq!(retries(&[0, 600], Some(&stop)), [true, false]);
    }
}
