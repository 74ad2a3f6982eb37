//! Row changes by table of the target: counted when they are read, and again when they are applied.
use std::collections::HashMap;

use dm_binlog::RowsKind;
use dm_schema::TableName;
use dm_target::{ExecutedSet, TxnId};
use parking_lot::{Mutex, MutexGuard};
use prometheus::{IntCounter, IntCounterVec};

/// The counts of one attempt. What it has read and not applied ends with it: the next attempt reads that again.
pub struct RowMetrics {
    /// Of rows that are read, and of those that are applied.
    families: [IntCounterVec; 2],
    /// Task, source and worker.
    labels: [String; 3],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Places in `counts`, for each kind of change.
    places: HashMap<TableName, [Option<usize>; 3]>,
    counts: Vec<Count>,
    /// Places of those that have fresh rows.
    fresh: Vec<usize>,
    /// The transaction that was begun last.
    last: Option<TxnId>,
    /// Rows, by place, that are applied once everything up to this transaction is. One such mark, and none for each transaction,
    /// keeps the way of a row free of allocations.
    mark: Option<(TxnId, Vec<(usize, u64)>)>,
}

struct Count {
    read: IntCounter,
    applied: IntCounter,
    /// Rows that were read since the mark was set.
    fresh: u64,
}

impl RowMetrics {
    pub(super) fn new(families: [IntCounterVec; 2], labels: [&str; 3]) -> Self {
        Self { families, labels: labels.map(str::to_owned), state: Mutex::default() }
    }

    /// The rows that follow are of this transaction.
    pub fn begin(&self, txn: &TxnId) {
        self.lock().last = Some(txn.clone());
    }

    /// They go to the target.
    pub fn read(&self, table: &TableName, kind: RowsKind, rows: u64) {
        let (slot, kind) = match kind {
            RowsKind::Write => (0, "insert"),
            RowsKind::Update => (1, "update"),
            RowsKind::Delete => (2, "delete"),
        };
        let state = &mut *self.lock();
        let place = state.places.get(table).and_then(|places| places[slot]).unwrap_or_else(|| {
            let [task, source, worker] = self.labels.each_ref().map(String::as_str);
            let labels = [kind, task, "0", source, worker, &table.schema, &table.table];
            let [read, applied] = self.families.each_ref().map(|family| family.with_label_values(&labels));
            let place = state.counts.len();
            state.counts.push(Count { read, applied, fresh: 0 });
            state.places.entry(table.clone()).or_default()[slot] = Some(place);
            place
        });
        let count = &mut state.counts[place];
        count.read.inc_by(rows);
        if count.fresh == 0 && rows > 0 {
            state.fresh.push(place);
        }
        count.fresh += rows;
    }

    /// The target has these transactions, and none is missing before any of them.
    pub fn applied(&self, low: &ExecutedSet) {
        let state = &mut *self.lock();
        state.pass_mark(low);
        if state.mark.is_none() && !state.fresh.is_empty() {
            let rows =
                state.fresh.drain(..).map(|place| (place, std::mem::take(&mut state.counts[place].fresh)));
            state.mark = state.last.clone().zip(Some(rows.collect()));
            state.pass_mark(low);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn pass_mark(&mut self, low: &ExecutedSet) {
        if let Some((_, rows)) = self.mark.take_if(|(txn, _)| low.contains(txn)) {
            rows.into_iter().for_each(|(place, rows)| self.counts[place].applied.inc_by(rows));
        }
    }
}
