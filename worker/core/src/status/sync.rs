//! Progress of one sync unit.
mod lag;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use dm_binlog::{BinlogPosition, GtidSet};
use dm_proto::worker::SyncProgress;
use dm_target::{ExecutedSet, TableCost, TxnId};
use dm_worker_db::source::SourceEnd;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::lag::seconds_since;
use super::{ReplicaLag, Unsynced, rate::Rate, slow_tables::SlowTables};

/// Further entries are merged into the last one, which bounds memory but makes the lag coarser.
const MAX_IN_FLIGHT_ENTRIES: usize = 4096;
/// The lag from which the status names the tables that take the most time.
const SLOW_TABLES_LAG_SECONDS: u64 = 10;

/// A position on `server`, with the equivalent `gtids`.
pub struct BinlogGoal<'a> {
    pub server: &'a str,
    pub position: &'a BinlogPosition,
    pub gtids: Option<&'a GtidSet>,
}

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
        (s.batch_timestamp, s.batch_rows) = (None, 0);
        s.transactions = 0;
        s.current_timestamp = None;
        s.drained = false;
        (s.applied_is_current, s.source_is_current) = (false, false);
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
        let (batch, rows) = (s.batch_timestamp.take(), std::mem::take(&mut s.batch_rows));
        s.push_in_flight(txn, batch, rows);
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
        s.in_flight.retain(|mark| {
            let applied = executed.contains(&mark.txn);
            rows += if applied { mark.rows } else { 0 };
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
            (s.applied, s.applied_is_current) = (position, true);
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

    /// Records the polled end of the source's binlog.
    pub fn set_end(&self, end: Arc<SourceEnd>) {
        let mut s = self.lock();
        // A busy source is always a little ahead, so the subtask only ever reaches the end of the previous poll.
        if s.has_reached_end() {
            s.caught_up_at = s.caught_up_at.max(s.end.as_ref().map(|previous| previous.read_at));
        }
        s.end = Some(end);
        s.polls += 1;
        if s.has_reached_end() {
            s.caught_up_at = Some(Instant::now());
        }
    }

    /// Returns the number and the result of the last poll.
    pub(super) fn last_poll(&self) -> Option<(u64, Arc<SourceEnd>)> {
        let s = self.lock();
        Some((s.polls, s.end.clone()?))
    }

    /// Returns whether everything up to the last polled end of the binlog is applied.
    pub fn has_reached_end(&self) -> bool {
        self.lock().has_reached_end()
    }

    /// Returns the stream's part of the reasons why the subtask is not synced up to `goal`, or up to the last polled end
    /// of the binlog.
    pub(super) fn unsynced_reasons(&self, goal: Option<&BinlogGoal<'_>>) -> Vec<Unsynced> {
        let s = self.lock();
        let has_arrived = match goal {
            Some(goal) => s.has_reached(goal.server, goal.position, goal.gtids),
            None => s.has_reached_end(),
        };
        let reasons = [
            (s.synced_withheld, Unsynced::DamagedRows),
            (!has_arrived, Unsynced::Behind),
            (s.replica_lag.is_behind(), Unsynced::SourceLags),
            (!s.is_end_guarded(), Unsynced::GuardCheck),
        ];
        reasons.into_iter().filter_map(|(applies, reason)| applies.then_some(reason)).collect()
    }

    /// Asks the sync unit to record its progress now.
    pub fn request_progress(&self) {
        self.progress_requested.notify_one();
    }

    /// Waits for a call of [`Self::request_progress`].
    pub async fn progress_requested(&self) {
        self.progress_requested.notified().await;
    }

    /// Returns whether the guards have found no hazard after the last row of a unit that has ended.
    pub fn has_passed_final_check(&self) -> bool {
        let s = self.lock();
        !s.needs_guard_check && !s.synced_withheld
    }

    /// Returns the source's last known end of the binlog if everything up to it is applied.
    pub fn reached_end(&self) -> Option<Arc<SourceEnd>> {
        let s = self.lock();
        s.end.clone().filter(|_| s.has_reached_end())
    }

    /// Sets whether `synced` requires a guard check after the end of the binlog is applied.
    pub fn require_guard_checks(&self, required: bool) {
        self.lock().needs_guard_check = required;
    }

    /// Records that the guards found no hazard after the binlog was applied up to `end`, which permits
    /// `synced` at that position. `None` changes nothing.
    pub fn set_guarded_end(&self, end: Option<Arc<SourceEnd>>) {
        if end.is_some() {
            self.lock().guarded_end = end;
        }
    }

    /// Returns whether the last polled end of the binlog is applied but still lacks the guard check that
    /// `synced` requires.
    pub fn awaits_guard_check(&self) -> bool {
        let s = self.lock();
        s.has_reached_end() && !s.is_end_guarded()
    }

    /// Sets whether the task must not report `synced` because the target may have wrong rows.
    pub fn set_synced_withheld(&self, withheld: bool) {
        self.lock().synced_withheld = withheld;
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
        (s.in_flight.is_empty() && s.batch_timestamp.is_none() && s.current_timestamp.is_none())
            .then_some(s.rows)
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

    /// Sets the description of the XA transactions that are still prepared on the source.
    pub fn set_prepared_xa(&self, text: String) {
        self.lock().prepared_xa = text;
    }

    /// Returns the age in seconds of the oldest unapplied transaction, or 0 if there is none. For
    /// transactions that have not been read yet, the result is an upper bound.
    pub fn lag_seconds(&self) -> u64 {
        self.lock().seconds_behind()
    }

    /// Returns whether everything up to `position` in the source's binlog is applied. While the unit is idle,
    /// the read position counts too, because events outside transactions do not move the applied position.
    pub fn has_applied(&self, position: &BinlogPosition) -> bool {
        self.lock().has_applied(position)
    }

    /// Returns the source's latest known position and the applied position.
    pub fn positions(&self) -> (BinlogPosition, BinlogPosition) {
        let s = self.lock();
        (s.source_end().clone(), s.applied.clone())
    }

    /// Builds the sync progress for a report. The subtask adds whether it is `synced`.
    pub fn progress(&self) -> SyncProgress {
        let mut s = self.lock();
        let (now, transactions, rows) = (Instant::now(), s.transactions, s.rows_applied);
        let recent_tps = s.transaction_rate.per_second(now, transactions);
        let recent_rps = s.row_rate.per_second(now, rows);
        let reached_end = s.has_reached_end();
        let is_idle = s.is_idle() && (s.end.is_none() || reached_end);
        let uptime = s.started.map_or(1, |at| at.elapsed().as_secs().max(1));
        let applied_gtids = s.low.as_ref().map(format_gtids).unwrap_or_default();
        let source = s.source_end();
        SyncProgress {
            source_binlog: source.text(),
            source_binlog_gtid: match &s.end {
                // In position mode, the applied GTIDs are unknown.
                _ if is_idle && !applied_gtids.is_empty() => applied_gtids.clone(),
                Some(end) => end.gtids.to_string(),
                None => String::new(),
            },
            // Events that need no action may follow the last transaction.
            applied_binlog: match &s.end {
                Some(end) if reached_end && end.server == s.server && s.applied < end.position => {
                    end.position.text()
                }
                _ => s.applied.text(),
            },
            applied_binlog_gtid: applied_gtids,
            total_events: s.events,
            total_rows: s.rows,
            total_tps: s.transactions / uptime,
            recent_tps,
            total_rps: Some(rows / uptime),
            recent_rps: Some(recent_rps),
            rows_missed_by_table: s.rows_missed_by_table.clone(),
            seconds_behind: s.seconds_behind(),
            receive_lag_seconds: if is_idle || s.received_timestamp == 0 {
                0
            } else {
                seconds_since(s.received_timestamp)
            },
            rows_missed: s.rows_missed,
            slow_tables: if s.apply_lag() >= SLOW_TABLES_LAG_SECONDS {
                s.slow_tables.describe()
            } else {
                Vec::new()
            },
            rows_filtered: s.rows_filtered,
            transactions: s.transactions,
            blocking_ddl: s.blocking_ddl.clone(),
            undecided_xa: s.prepared_xa.clone(),
            spool_bytes: self.spool_bytes(),
            from_relay: self.is_relayed(),
            ..SyncProgress::default()
        }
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
        self.drained
            && self.in_flight.is_empty()
            && self.batch_timestamp.is_none()
            && self.current_timestamp.is_none()
    }

    fn has_applied(&self, position: &BinlogPosition) -> bool {
        (self.applied_is_current && self.applied.has_reached(position))
            || (self.source_is_current && self.is_idle() && self.source.has_reached(position))
    }

    fn has_reached_end(&self) -> bool {
        self.end.as_ref().is_some_and(|end| self.has_reached(&end.server, &end.position, Some(&end.gtids)))
    }

    fn has_reached(&self, server: &str, position: &BinlogPosition, gtids: Option<&GtidSet>) -> bool {
        (server == self.server && self.has_applied(position))
            || gtids.is_some_and(|gtids| self.has_executed(server, position, gtids))
    }

    /// Returns whether the polled end of the binlog has passed a guard check, or needs none.
    fn is_end_guarded(&self) -> bool {
        let Some(end) = self.end.as_ref().filter(|_| self.needs_guard_check) else { return true };
        self.guarded_end
            .as_ref()
            .is_some_and(|guarded| guarded.server == end.server && guarded.position == end.position)
    }

    /// Returns whether the `gtids` that `server` has at `position` are non-empty and completely applied. Unlike a
    /// position, this holds across servers.
    fn has_executed(&self, server: &str, position: &BinlogPosition, gtids: &GtidSet) -> bool {
        // Before its first event, the attempt has not verified that the source has the applied history.
        self.source_is_current
            && !gtids.is_empty()
            && match (&self.low, gtids) {
                // A change of `gtid_mode` starts a new file, which can have transactions without a GTID.
                (Some(ExecutedSet::MySql(low)), _) => {
                    gtids.is_subset_of(low) && (server != self.server || position.file == self.source.file)
                }
                // A new MariaDB transaction can have a lower sequence number, or repeat the last one.
                (Some(ExecutedSet::MariaDb(low)), GtidSet::MariaDb(end)) => {
                    server != self.server && end.iter().all(|gtid| low.low().iter().any(|last| last == gtid))
                }
                _ => false,
            }
    }

    /// Returns the latest known position of the source's binlog.
    fn source_end(&self) -> &BinlogPosition {
        match &self.end {
            Some(end) if end.server == self.server && end.position > self.source => &end.position,
            _ => &self.source,
        }
    }
}

/// Formats the applied GTIDs as the server does. The result is empty in position mode.
fn format_gtids(low: &ExecutedSet) -> String {
    match low {
        ExecutedSet::MySql(set) => set.to_string(),
        // Exclude the transactions that follow an unapplied one.
        ExecutedSet::MariaDb(set) => set.low().to_string(),
        ExecutedSet::Position(_) => String::new(),
    }
}

#[cfg(test)]
mod tests;
