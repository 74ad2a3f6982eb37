//! Counts row changes per target table, once when they are read and again when they are applied.
use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use dm_binlog::RowsKind;
use dm_schema::TableName;
use dm_target::{ExecutedSet, TxnId};
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec};

/// The values of the label `type`.
const KINDS: [&str; 3] = ["insert", "update", "delete"];

/// The series of one subtask's target tables. They outlast its attempts, and are removed with their tables.
pub(super) struct TableSeries {
    /// The families for read rows and for applied rows.
    families: [IntCounterVec; 2],
    /// Task, source and worker.
    labels: [String; 3],
    by_source: Mutex<HashMap<TableName, TableCounts>>,
    created_at_ms: u64,
}

/// The row changes that this worker has applied for one subtask.
#[derive(Default)]
pub(crate) struct AppliedChanges {
    /// The Unix time at which the counts began, or 0 if the subtask has not replicated on this worker.
    pub since_ms: u64,
    /// The inserts, updates and deletes.
    pub by_target: HashMap<TableName, [u64; KINDS.len()]>,
}

/// The counters to which one source table adds its rows. The shards of a merged table share their series.
struct TableCounts {
    target: TableName,
    /// The counters in the order of [`KINDS`]. A kind has none until its first row.
    by_kind: [Option<Arc<Count>>; KINDS.len()],
}

struct Count {
    read: IntCounter,
    applied: IntCounter,
    /// The rows that the current attempt has read since it set its mark.
    fresh: AtomicU64,
}

impl TableSeries {
    pub(super) fn new(families: [IntCounterVec; 2], labels: [&str; 3]) -> Self {
        let created_at_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Self { families, labels: labels.map(str::to_owned), by_source: Mutex::default(), created_at_ms }
    }

    pub(super) fn applied_changes(&self) -> AppliedChanges {
        let mut changes = AppliedChanges { since_ms: self.created_at_ms, ..AppliedChanges::default() };
        for TableCounts { target, by_kind } in self.by_source.lock().values() {
            let totals = changes.by_target.entry(target.clone()).or_default();
            for (total, count) in totals.iter_mut().zip(by_kind) {
                // The shards of a merged table share their series, so a sum would count their rows repeatedly.
                if let Some(count) = count {
                    *total = count.applied.get();
                }
            }
        }
        changes
    }

    /// Forgets the source tables for which `exists` returns false, and removes the series of each target table that has
    /// no source table left.
    pub(super) fn retain(&self, exists: impl Fn(&TableName) -> bool) {
        let mut by_source = self.by_source.lock();
        let removed = by_source.extract_if(|source, _| !exists(source));
        let mut unused: HashSet<TableName> = removed.map(|(_, counts)| counts.target).collect();
        if unused.is_empty() {
            return;
        }

        for counts in by_source.values() {
            unused.remove(&counts.target);
        }
        for target in &unused {
            self.remove_series(target);
        }
    }

    fn remove_series(&self, target: &TableName) {
        for family in &self.families {
            for kind in KINDS {
                // The series does not exist if the table has had no row of this kind.
                let _ = family.remove_label_values(&self.label_values(kind, target));
            }
        }
    }

    /// Returns the counters for a kind of change, and creates them at its first row.
    fn count_of(&self, source: &TableName, target: &TableName, kind: RowsKind) -> Arc<Count> {
        let slot = match kind {
            RowsKind::Write => 0,
            RowsKind::Update => 1,
            RowsKind::Delete => 2,
        };

        let is_rerouted = match self.by_source.lock().get(source) {
            Some(counts) if counts.target != *target => true,
            Some(TableCounts { by_kind, .. }) => match &by_kind[slot] {
                Some(count) => return Arc::clone(count),
                None => false,
            },
            None => false,
        };
        if is_rerouted {
            self.retain(|other| other != source);
        }

        let labels = self.label_values(KINDS[slot], target);
        let [read, applied] = self.families.each_ref().map(|family| family.with_label_values(&labels));
        let count = Arc::new(Count { read, applied, fresh: AtomicU64::new(0) });

        let empty = || TableCounts { target: target.clone(), by_kind: Default::default() };
        self.by_source.lock().entry(source.clone()).or_insert_with(empty).by_kind[slot] =
            Some(Arc::clone(&count));
        count
    }

    fn label_values<'a>(&'a self, kind: &'a str, target: &'a TableName) -> [&'a str; 7] {
        let [task, source, worker] = self.labels.each_ref().map(String::as_str);
        [kind, task, "0", source, worker, &target.schema, &target.table]
    }
}

/// The row counters of one attempt. Rows that it read but did not apply are dropped, because the next attempt
/// reads them again.
pub struct RowMetrics {
    series: Arc<TableSeries>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The counters with rows read since the mark.
    fresh: Vec<Arc<Count>>,
    /// The current transaction.
    last: Option<TxnId>,
    /// The rows that wait to be counted as applied. Keeping one mark instead of one per transaction avoids allocations
    /// on the hot path.
    mark: Option<Mark>,
}

/// The rows that are applied once the watermark contains `txn`.
struct Mark {
    txn: TxnId,
    rows: Vec<(IntCounter, u64)>,
}

impl RowMetrics {
    pub(super) fn new(series: Arc<TableSeries>) -> Self {
        Self { series, state: Mutex::default() }
    }

    /// Attributes the following rows to `txn`.
    pub fn begin(&self, txn: &TxnId) {
        self.state.lock().last = Some(txn.clone());
    }

    /// Counts row changes of `source` that were read from the binlog and will be applied to `target`.
    pub fn count_read(&self, source: &TableName, target: &TableName, kind: RowsKind, rows: u64) {
        let count = self.series.count_of(source, target, kind);
        count.read.inc_by(rows);

        let mut state = self.state.lock();
        if rows > 0 && count.fresh.fetch_add(rows, Ordering::Relaxed) == 0 {
            state.fresh.push(count);
        }
    }

    /// Adds rows to the applied counters once the executed set `low` contains their transactions. Rows are
    /// counted in groups, so the counters can lag behind `low`.
    pub fn count_applied(&self, low: &ExecutedSet) {
        let state = &mut *self.state.lock();
        state.pass_mark(low);
        if state.mark.is_none() && !state.fresh.is_empty() {
            let take = |count: Arc<Count>| (count.applied.clone(), count.fresh.swap(0, Ordering::Relaxed));
            let rows = state.fresh.drain(..).map(take).collect();
            state.mark = state.last.clone().map(|txn| Mark { txn, rows });
            state.pass_mark(low);
        }
    }
}

impl Drop for RowMetrics {
    fn drop(&mut self) {
        for count in &self.state.get_mut().fresh {
            count.fresh.store(0, Ordering::Relaxed);
        }
    }
}

impl State {
    /// Counts the mark's rows as applied and clears the mark, if `low` contains its transaction.
    fn pass_mark(&mut self, low: &ExecutedSet) {
        if let Some(mark) = self.mark.take_if(|mark| low.contains(&mark.txn)) {
            for (applied, rows) in mark.rows {
                applied.inc_by(rows);
            }
        }
    }
}
