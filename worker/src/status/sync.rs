//! Progress of one sync unit.
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use dm_binlog::{BinlogPosition, GtidSet};
use dm_proto::worker::SyncProgress;
use dm_target::{ExecutedSet, TxnId};
use parking_lot::{Mutex, MutexGuard};

use super::rate::Rate;
use crate::source::SourceEnd;

/// More marks than this are merged: lag gets coarser, memory stays bounded.
const MAX_MARKS: usize = 4096;

/// A batch, or a DDL beside rows, that is handed over and not known to be applied.
#[derive(Debug)]
struct Mark {
    /// One of its transactions: they are applied together.
    txn: TxnId,
    /// Source time of its oldest transaction.
    timestamp: u32,
    rows: u64,
}

#[derive(Debug, Default)]
struct State {
    source: BinlogPosition,
    applied: BinlogPosition,
    /// Everything below the first hole; None: not known.
    low: Option<ExecutedSet>,
    /// Identity of the server whose places these are.
    server: String,
    /// Where the source's binlog ended when it was asked last.
    end: Option<Arc<SourceEnd>>,
    /// `synced` needs a guard check that began after the end of the binlog was applied.
    needs_guard_check: bool,
    /// The last end of the binlog that has had such a check.
    guarded_end: Option<Arc<SourceEnd>>,
    /// The target may have wrong rows, so the task is never `synced`.
    synced_withheld: bool,
    /// When nothing was left to apply, as far as was known.
    level_at: Option<Instant>,
    events: u64,
    rows: u64,
    /// Of the batch that grows.
    batch_rows: u64,
    rows_applied: u64,
    rows_missed: u64,
    rows_filtered: u64,
    /// Transactions committed in this attachment.
    transactions: u64,
    received_timestamp: u32,
    /// In the source's order. They are applied in any order: a DDL may take hours while rows of other tables go on.
    marks: VecDeque<Mark>,
    /// Source time of the oldest transaction of the batch that grows.
    batch: Option<u32>,
    /// Source time of the transaction that is on its way into the batch, or to its DDL.
    open: Option<u32>,
    /// The reader has nothing more at hand.
    drained: bool,
    /// Whether the applied place and the source's are of this attempt: before, they may be another server's.
    known: [bool; 2],
    blocking_ddl: String,
    prepared_xa: String,
    started: Option<Instant>,
    transaction_rate: Rate,
    row_rate: Rate,
}

/// Written by the unit, read by reports and metrics; lag is computed when asked.
#[derive(Debug, Default)]
pub struct SyncStats {
    state: Mutex<State>,
    relayed: AtomicBool,
    spool_bytes: Arc<AtomicU64>,
}

impl SyncStats {
    /// Whether events come from the relay log.
    pub fn set_relayed(&self, relayed: bool) {
        self.relayed.store(relayed, Ordering::Relaxed);
    }

    pub fn is_relayed(&self) -> bool {
        self.relayed.load(Ordering::Relaxed)
    }

    /// Counts the bytes on disk of transactions that are held until their commit is read.
    pub fn spool_counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.spool_bytes)
    }

    pub fn spool_bytes(&self) -> u64 {
        self.spool_bytes.load(Ordering::Relaxed)
    }

    /// A new attachment, and a stream of this server: totals go on, what was in flight is forgotten.
    pub fn restart(&self, server: String) {
        let mut s = self.lock();
        s.server = server;
        s.low = None;
        s.marks.clear();
        (s.batch, s.batch_rows) = (None, 0);
        s.transactions = 0;
        s.open = None;
        s.drained = false;
        s.known = [false; 2];
        s.blocking_ddl.clear();
        s.prepared_xa.clear();
        s.started.get_or_insert_with(Instant::now);
    }

    /// An event has come; `place` is its end, where it tells one.
    pub fn event(&self, timestamp: u32, position: &BinlogPosition) {
        let mut s = self.lock();
        s.known[1] = true;
        s.events += 1;
        if timestamp > 0 {
            s.received_timestamp = timestamp;
        }
        if s.source != *position {
            s.source.clone_from(position);
        }
    }

    /// A transaction is read whole.
    pub fn opened(&self, timestamp: u32) {
        self.lock().open = Some(timestamp);
    }

    /// It is in the batch that grows.
    pub fn added(&self, rows: u64) {
        let mut s = self.lock();
        s.rows += rows;
        s.batch_rows += rows;
        let open = s.open.take();
        s.batch = s.batch.or(open);
    }

    /// The batch, of which this is one transaction, is handed to the target protocol.
    pub fn submitted(&self, txn: &TxnId) {
        let mut s = self.lock();
        let (batch, rows) = (s.batch.take(), std::mem::take(&mut s.batch_rows));
        s.mark(txn, batch, rows);
    }

    /// Its DDL is executed while later transactions go on.
    pub fn begun(&self, txn: &TxnId) {
        let mut s = self.lock();
        let open = s.open.take();
        s.mark(txn, open, 0);
    }

    /// Nothing is left to do for the transaction that was read last, unless it is in a batch or a DDL that goes on.
    pub fn closed(&self) {
        self.lock().open = None;
    }

    /// What the attachment says of all that was handed to it.
    pub fn acknowledged(&self, executed: &ExecutedSet, transactions: u64, rows_missed: u64) {
        let mut s = self.lock();
        let mut rows = 0;
        s.marks.retain(|mark| {
            let applied = executed.contains(&mark.txn);
            rows += if applied { mark.rows } else { 0 };
            !applied
        });
        s.rows_applied += rows;
        s.transactions = transactions;
        s.rows_missed = rows_missed;
    }

    /// Everything up to this place is applied; empty: that is not known.
    pub fn applied(&self, position: BinlogPosition) {
        if !position.file.is_empty() {
            let mut s = self.lock();
            (s.applied, s.known[0]) = (position, true);
        }
    }

    /// Rows that event filters and expression filters skipped.
    pub fn filtered(&self, rows: u64) {
        self.lock().rows_filtered += rows;
    }

    /// Their number so far.
    pub fn rows_filtered(&self) -> u64 {
        self.lock().rows_filtered
    }

    /// What is executed at the target below the first hole.
    pub fn set_low(&self, low: ExecutedSet) {
        self.lock().low = Some(low);
    }

    /// Whether everything that has been received is also handed on.
    pub fn set_drained(&self, drained: bool) {
        let mut s = self.lock();
        s.drained = drained;
        if s.idle() {
            s.level_at = Some(Instant::now());
        }
    }

    /// The source was asked where its binlog ends.
    pub fn set_end(&self, end: Arc<SourceEnd>) {
        let mut s = self.lock();
        s.end = Some(end);
        if s.has_reached_end() {
            s.level_at = Some(Instant::now());
        }
    }

    /// Whether everything is applied that the source had when it was asked last.
    pub fn has_reached_end(&self) -> bool {
        self.lock().has_reached_end()
    }

    /// Returns the source's last known end of the binlog if everything up to it is applied.
    pub fn reached_end(&self) -> Option<Arc<SourceEnd>> {
        let s = self.lock();
        s.end.clone().filter(|_| s.has_reached_end())
    }

    pub fn require_guard_checks(&self, required: bool) {
        self.lock().needs_guard_check = required;
    }

    /// Records a guard check that found nothing. `end` was reached before the check began.
    pub fn set_guarded_end(&self, end: Option<Arc<SourceEnd>>) {
        if end.is_some() {
            self.lock().guarded_end = end;
        }
    }

    /// Whether only a guard check keeps the task from being `synced`.
    pub fn awaits_guard_check(&self) -> bool {
        let s = self.lock();
        s.has_reached_end() && !s.is_end_guarded()
    }

    pub fn withhold_synced(&self) {
        self.lock().synced_withheld = true;
    }

    /// The number of row changes that the stream has read for the target.
    pub fn rows_read(&self) -> u64 {
        self.lock().rows
    }

    /// The same number, if all of these changes are applied.
    pub fn rows_read_if_idle(&self) -> Option<u64> {
        let s = self.lock();
        (s.marks.is_empty() && s.batch.is_none() && s.open.is_none()).then_some(s.rows)
    }

    pub fn set_blocking_ddl(&self, sql: &str) {
        self.lock().blocking_ddl = sql.to_owned();
    }

    /// XA transactions that are prepared at the source and not decided.
    pub fn set_prepared_xa(&self, text: String) {
        self.lock().prepared_xa = text;
    }

    /// Seconds between now and the oldest transaction that is not applied; 0 when all are. Of what was not read, the most that
    /// it can be.
    pub fn lag_seconds(&self) -> u64 {
        self.lock().behind()
    }

    /// Whether everything up to this place of the source's binlog is applied. Where nothing is left to apply, what was read says so:
    /// events that hold no transaction end no transaction either.
    pub fn has_applied(&self, position: &BinlogPosition) -> bool {
        self.lock().has_applied(position)
    }

    /// Source and applied place, for metrics.
    pub fn places(&self) -> (BinlogPosition, BinlogPosition) {
        let s = self.lock();
        (s.source_end().clone(), s.applied.clone())
    }

    pub fn progress(&self) -> SyncProgress {
        let mut s = self.lock();
        let (now, transactions, rows) = (Instant::now(), s.transactions, s.rows_applied);
        let recent_tps = s.transaction_rate.per_second(now, transactions);
        let recent_rps = s.row_rate.per_second(now, rows);
        let reached_end = s.has_reached_end();
        let synced = s.idle() && (s.end.is_none() || reached_end);
        let trusted = !s.synced_withheld && s.is_end_guarded();
        let uptime = s.started.map_or(1, |at| at.elapsed().as_secs().max(1));
        let applied_gtids = s.low.as_ref().map(gtids).unwrap_or_default();
        let source = s.source_end();
        SyncProgress {
            source_binlog: source.text(),
            source_binlog_gtid: match &s.end {
                // In position mode none are known to be applied.
                _ if synced && !applied_gtids.is_empty() => applied_gtids.clone(),
                Some(end) => end.gtids.to_string(),
                None => String::new(),
            },
            // Behind the last transaction there may be events that need nothing done.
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
            synced: synced && trusted,
            reached_end: reached_end && trusted,
            seconds_behind: s.behind(),
            receive_lag_seconds: if synced || s.received_timestamp == 0 {
                0
            } else {
                age(s.received_timestamp)
            },
            rows_missed: s.rows_missed,
            rows_filtered: s.rows_filtered,
            transactions: s.transactions,
            blocking_ddl: s.blocking_ddl.clone(),
            undecided_xa: s.prepared_xa.clone(),
            spool_bytes: self.spool_bytes(),
            from_relay: self.is_relayed(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn mark(&mut self, txn: &TxnId, timestamp: Option<u32>, rows: u64) {
        let Some(timestamp) = timestamp else { return };
        let txn = txn.clone();
        if self.marks.len() < MAX_MARKS {
            self.marks.push_back(Mark { txn, timestamp, rows });
        } else if let Some(last) = self.marks.back_mut() {
            // The older timestamp of the two is the one that lag is measured by.
            last.txn = txn;
            last.rows += rows;
        }
    }

    /// By the oldest transaction that is not applied.
    fn lag(&self) -> u64 {
        self.marks.front().map(|m| m.timestamp).or(self.batch).or(self.open).map_or(0, age)
    }

    /// Of what was not read yet only the time is known since which it may be there.
    fn behind(&self) -> u64 {
        match (self.lag(), self.level_at) {
            (0, Some(level)) if self.end.is_some() && !self.has_reached_end() => level.elapsed().as_secs(),
            (lag, _) => lag,
        }
    }

    /// Nothing of what was read is left to do.
    fn idle(&self) -> bool {
        self.drained && self.marks.is_empty() && self.batch.is_none() && self.open.is_none()
    }

    fn has_applied(&self, position: &BinlogPosition) -> bool {
        (self.known[0] && self.applied >= *position)
            || (self.known[1] && self.idle() && self.source >= *position)
    }

    fn has_reached_end(&self) -> bool {
        let Some(end) = &self.end else { return false };
        (end.server == self.server && self.has_applied(&end.position)) || self.has_executed(&end.gtids)
    }

    fn is_end_guarded(&self) -> bool {
        let Some(end) = self.end.as_ref().filter(|_| self.needs_guard_check) else { return true };
        self.guarded_end
            .as_ref()
            .is_some_and(|guarded| guarded.server == end.server && guarded.position == end.position)
    }

    /// Also what another server of the same transactions has.
    fn has_executed(&self, gtids: &GtidSet) -> bool {
        !gtids.is_empty()
            && match (&self.low, gtids) {
                (Some(ExecutedSet::MySql(low)), _) => gtids.is_subset_of(low),
                (Some(ExecutedSet::MariaDb(low)), GtidSet::MariaDb(pos)) => pos.is_subset_of(low.low()),
                _ => false,
            }
    }

    /// The last place of the source's binlog that is known.
    fn source_end(&self) -> &BinlogPosition {
        match &self.end {
            Some(end) if end.server == self.server && end.position > self.source => &end.position,
            _ => &self.source,
        }
    }
}

/// As the server writes them; none in position mode.
fn gtids(low: &ExecutedSet) -> String {
    match low {
        ExecutedSet::MySql(set) => set.to_string(),
        // Without what is applied behind a hole.
        ExecutedSet::MariaDb(set) => set.low().to_string(),
        ExecutedSet::Position(_) => String::new(),
    }
}

/// Seconds since a time of the source's clock.
fn age(timestamp: u32) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
    now.saturating_sub(u64::from(timestamp))
}

#[cfg(test)]
mod tests;
