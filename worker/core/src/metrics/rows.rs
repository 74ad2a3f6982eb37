//! Counts row changes per target table, once when they are read and again when they are applied.
use std::collections::HashMap;

use dm_binlog::RowsKind;
use dm_schema::TableName;
use dm_target::{ExecutedSet, TxnId};
use parking_lot::{Mutex, MutexGuard};
use prometheus::{IntCounter, IntCounterVec};

/// The row counters of one attempt. Rows that it read but did not apply are dropped, because the next attempt
/// reads them again.
pub struct RowMetrics {
    /// The families for read rows and for applied rows.
    families: [IntCounterVec; 2],
    /// Task, source and worker.
    labels: [String; 3],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each table's indices into `counts`, for inserts, updates and deletes.
    indices: HashMap<TableName, [Option<usize>; 3]>,
    counts: Vec<Count>,
    /// The indices of the counts with rows read since the mark.
    fresh: Vec<usize>,
    /// The current transaction.
    last: Option<TxnId>,
    /// A transaction, and the rows per index that are applied once the watermark contains it. Keeping one
    /// mark instead of one per transaction avoids allocations on the hot path.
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

    /// Attributes the following rows to `txn`.
    pub fn begin(&self, txn: &TxnId) {
        self.lock().last = Some(txn.clone());
    }

    /// Counts row changes that were read from the binlog and will be applied to `table`.
    pub fn count_read(&self, table: &TableName, kind: RowsKind, rows: u64) {
        let (slot, kind) = match kind {
            RowsKind::Write => (0, "insert"),
            RowsKind::Update => (1, "update"),
            RowsKind::Delete => (2, "delete"),
        };
        let state = &mut *self.lock();
        let index = state.indices.get(table).and_then(|indices| indices[slot]).unwrap_or_else(|| {
            let [task, source, worker] = self.labels.each_ref().map(String::as_str);
            let labels = [kind, task, "0", source, worker, &table.schema, &table.table];
            let [read, applied] = self.families.each_ref().map(|family| family.with_label_values(&labels));
            let index = state.counts.len();
            state.counts.push(Count { read, applied, fresh: 0 });
            state.indices.entry(table.clone()).or_default()[slot] = Some(index);
            index
        });
        let count = &mut state.counts[index];
        count.read.inc_by(rows);
        if count.fresh == 0 && rows > 0 {
            state.fresh.push(index);
        }
        count.fresh += rows;
    }

    /// Adds rows to the applied counters once the executed set `low` contains their transactions. Rows are
    /// counted in groups, so the counters can lag behind `low`.
    pub fn count_applied(&self, low: &ExecutedSet) {
        let state = &mut *self.lock();
        state.pass_mark(low);
        if state.mark.is_none() && !state.fresh.is_empty() {
            let rows =
                state.fresh.drain(..).map(|index| (index, std::mem::take(&mut state.counts[index].fresh)));
            state.mark = state.last.clone().zip(Some(rows.collect()));
            state.pass_mark(low);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Counts the mark's rows as applied and clears the mark, if `low` contains its transaction.
    fn pass_mark(&mut self, low: &ExecutedSet) {
        if let Some((_, rows)) = self.mark.take_if(|(txn, _)| low.contains(txn)) {
            rows.into_iter().for_each(|(index, rows)| self.counts[index].applied.inc_by(rows));
        }
    }
}
