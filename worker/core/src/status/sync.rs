//! Progress of one sync unit. This file records what the unit has read, submitted and applied, and its submodules
//! draw the conclusions.
mod binlog_end;
mod lag;
mod progress;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use dm_binlog::BinlogPosition;
use dm_target::{ExecutedSet, TableCost, TxnId};
use dm_worker_db::source::SourceEnd;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::{ReplicaLag, rate::Rate, slow_tables::SlowTables};

/// Further entries are merged into the last one, which bounds memory but makes the lag coarser.
const MAX_IN_FLIGHT_ENTRIES: usize = 4096;

/// A submitted batch or concurrent DDL that is not acknowledged yet.
#[derive(Debug)]
struct InFlight {
    /// Any of its transactions, since they commit together.
    txn: TxnId,
    /// Source time of its oldest transaction.
    timestamp: u32,
    rows: u64,
}

#[derive(Debug, Default)]
struct State {
    source: BinlogPosition,
    applied: BinlogPosition,
    /// The transactions that precede the first unapplied one, if known.
    low: Option<ExecutedSet>,
    /// The identity of the server that the positions belong to.
    server: String,
    /// The end of the source's binlog at the last poll.
    end: Option<Arc<SourceEnd>>,
    polls: u64,
    /// `synced` needs a guard check that began after the end of the binlog was applied.
    needs_guard_check: bool,
    /// The last end of the binlog that has had such a check.
    guarded_end: Option<Arc<SourceEnd>>,
    /// The target may have wrong rows, so the task is never `synced`.
    synced_withheld: bool,
    replica_lag: ReplicaLag,
    /// The last time that the subtask was known to be caught up.
    caught_up_at: Option<Instant>,
    events: u64,
    rows: u64,
    /// The rows in the batch that is being built.
    batch_rows: u64,
    rows_applied: u64,
    rows_missed: u64,
    rows_missed_by_table: BTreeMap<String, u64>,
    rows_filtered: u64,
    slow_tables: SlowTables,
    /// Transactions committed in this attachment.
    transactions: u64,
    received_timestamp: u32,
    /// Entries are in source order but complete in any order: DDL can take hours while other tables continue.
    in_flight: VecDeque<InFlight>,
    /// The source timestamp of the oldest transaction in the batch that is being built.
    batch_timestamp: Option<u32>,
    /// The source timestamp of the transaction that is being processed.
    current_timestamp: Option<u32>,
    /// The reader has no buffered events.
    drained: bool,
    /// Whether `applied` was set in this attempt. An older value may belong to another server.
    applied_is_current: bool,
    /// Whether `source` was set in this attempt.
    source_is_current: bool,
    blocking_ddl: String,
    prepared_xa: String,
    started: Option<Instant>,
    transaction_rate: Rate,
    row_rate: Rate,
}

/// The progress of a sync unit, which reports and metrics read. The lag is computed on demand.
#[derive(Debug, Default)]
pub struct SyncStats {
    state: Mutex<State>,
    relayed: AtomicBool,
    progress_requested: Notify,
    spool_bytes: Arc<AtomicU64>,
}

impl SyncStats {
    /// Records whether events are read from the relay log.
    pub fn set_relayed(&self, relayed: bool) {
        self.relayed.store(relayed, Ordering::Relaxed);
    }

    pub fn is_relayed(&self) -> bool {
        self.relayed.load(Ordering::Relaxed)
    }

    /// Returns the shared counter of bytes spooled to disk for transactions whose commit has not been read.
    pub fn spool_counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.spool_bytes)
    }

    pub fn spool_bytes(&self) -> u64 {
        self.spool_bytes.load(Ordering::Relaxed)
    }

    /// Resets the in-flight state for a new attempt that reads from `server`. The event and row totals are
    /// kept.
    pub fn restart(&self, server: String) {
        let mut s = self.lock();
        s.server = server;
        s.low = None;
        s.in_flight.clear();
        s.batch_timestamp = None;
        s.batch_rows = 0;
        s.transactions = 0;
        s.current_timestamp = None;
        s.drained = false;
        s.applied_is_current = false;
        s.source_is_current = false;
        s.blocking_ddl.clear();
        s.prepared_xa.clear();
        s.started.get_or_insert_with(Instant::now);
    }

    /// Records a received binlog event and the position after it.
    pub fn record_event(&self, timestamp: u32, position: &BinlogPosition) {
        let mut s = self.lock();
        s.source_is_current = true;
        s.events += 1;
        if timestamp > 0 {
            s.received_timestamp = timestamp;
        }
        if s.source != *position {
            s.source.clone_from(position);
        }
    }

    /// Records that a completely read transaction with this source `timestamp` is being processed.
    pub fn begin_transaction(&self, timestamp: u32) {
        self.lock().current_timestamp = Some(timestamp);
    }

    /// Records that the current transaction and its `rows` were added to the batch that is being built.
    pub fn add_to_batch(&self, rows: u64) {
        let mut s = self.lock();
        s.rows += rows;
        s.batch_rows += rows;
        let open = s.current_timestamp.take();
        s.batch_timestamp = s.batch_timestamp.or(open);
    }

    /// Records that the batch that contains `txn` was submitted to the target.
    pub fn record_batch_submitted(&self, txn: &TxnId) {
        let mut s = self.lock();
        let timestamp = s.batch_timestamp.take();
        let rows = std::mem::take(&mut s.batch_rows);
        s.push_in_flight(txn, timestamp, rows);
    }

    /// Records that the current transaction, `txn`, has started as a concurrent DDL.
    pub fn record_concurrent_ddl(&self, txn: &TxnId) {
        let mut s = self.lock();
        let open = s.current_timestamp.take();
        s.push_in_flight(txn, open, 0);
    }

    /// Ends the processing of the current transaction. It still counts as lag while its batch or DDL is
    /// pending.
    pub fn end_transaction(&self) {
        self.lock().current_timestamp = None;
    }

    /// Counts the pending batches and DDL statements that `executed` contains as applied. `transactions` and
    /// `rows_missed` are totals that replace the stored ones.
    pub fn record_acknowledged(&self, executed: &ExecutedSet, transactions: u64, rows_missed: u64) {
        let mut s = self.lock();
        let mut rows = 0;
        s.in_flight.retain(|entry| {
            let applied = executed.contains(&entry.txn);
            if applied {
                rows += entry.rows;
            }
            !applied
        });

        s.rows_applied += rows;
        s.transactions = transactions;
        s.rows_missed = rows_missed;
    }

    /// Replaces the counts of missed rows by target table.
    pub fn set_rows_missed_by_table(&self, counts: &BTreeMap<String, u64>) {
        self.lock().rows_missed_by_table.clone_from(counts);
    }

    /// Records the time that the target has spent on each table since the last call.
    pub fn record_table_times(&self, times: HashMap<TableCost, Duration>) {
        self.lock().slow_tables.add(times);
    }

    /// Records that everything up to `position` is applied. An empty position is ignored.
    pub fn set_applied_position(&self, position: BinlogPosition) {
        if !position.file.is_empty() {
            let mut s = self.lock();
            s.applied = position;
            s.applied_is_current = true;
        }
    }

    /// Counts rows that event filters or expression filters skipped.
    pub fn count_filtered(&self, rows: u64) {
        self.lock().rows_filtered += rows;
    }

    /// Returns the number of rows that filters have skipped.
    pub fn rows_filtered(&self) -> u64 {
        self.lock().rows_filtered
    }

    /// Records the low watermark: the transactions that precede the first unapplied one.
    pub fn set_low(&self, low: ExecutedSet) {
        self.lock().low = Some(low);
    }

    /// Records whether all received events have been processed.
    pub fn set_drained(&self, drained: bool) {
        let mut s = self.lock();
        s.drained = drained;
        if s.is_idle() {
            s.caught_up_at = Some(Instant::now());
        }
    }

    /// Asks the sync unit to record its progress now.
    pub fn request_progress(&self) {
        self.progress_requested.notify_one();
    }

    /// Waits for a call of [`Self::request_progress`].
    pub async fn progress_requested(&self) {
        self.progress_requested.notified().await;
    }

    pub fn set_replica_lag(&self, lag: ReplicaLag) {
        self.lock().replica_lag = lag;
    }

    /// Returns the number of row changes that the stream has read for the target.
    pub fn rows_read(&self) -> u64 {
        self.lock().rows
    }

    /// Returns the number of row changes read, or `None` while some are not applied.
    pub fn rows_read_if_idle(&self) -> Option<u64> {
        let s = self.lock();
        if s.has_pending_transactions() { None } else { Some(s.rows) }
    }

    /// Returns whether the stream has applied all that it has received.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().is_idle()
    }

    pub fn is_running_ddl(&self) -> bool {
        !self.lock().blocking_ddl.is_empty()
    }

    pub fn set_blocking_ddl(&self, sql: &str) {
        self.lock().blocking_ddl = sql.to_owned();
    }

    pub fn clear_blocking_ddl(&self) {
        self.set_blocking_ddl("");
    }

    /// Sets the description of the XA transactions that are still prepared on the source.
    pub fn set_prepared_xa(&self, text: String) {
        self.lock().prepared_xa = text;
    }

    /// Returns the age in seconds of the oldest unapplied transaction, or 0 if there is none. For
    /// transactions that have not been read yet, the result is an upper bound.
    pub fn lag_seconds(&self) -> u64 {
        self.lock().seconds_behind()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Adds an in-flight entry, or merges it into the last one at the limit. Does nothing without a
    /// `timestamp`.
    fn push_in_flight(&mut self, txn: &TxnId, timestamp: Option<u32>, rows: u64) {
        let Some(timestamp) = timestamp else { return };
        let txn = txn.clone();
        if self.in_flight.len() < MAX_IN_FLIGHT_ENTRIES {
            self.in_flight.push_back(InFlight { txn, timestamp, rows });
        } else if let Some(last) = self.in_flight.back_mut() {
            // Keep the older timestamp, because it determines the lag.
            last.txn = txn;
            last.rows += rows;
        }
    }

    /// Returns whether every received event is applied.
    fn is_idle(&self) -> bool {
        self.drained && !self.has_pending_transactions()
    }

    /// Returns whether a transaction has been read but is not applied.
    fn has_pending_transactions(&self) -> bool {
        !self.in_flight.is_empty() || self.batch_timestamp.is_some() || self.current_timestamp.is_some()
    }
}

#[cfg(test)]
mod tests;
