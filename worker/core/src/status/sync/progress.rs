//! Builds the progress of a sync unit for a report.
use std::time::Instant;

use dm_binlog::BinlogPosition;
use dm_proto::worker::SyncProgress;
use dm_target::ExecutedSet;

use super::{State, SyncStats, lag::seconds_since};

/// The lag from which the status names the tables that take the most time.
const SLOW_TABLES_LAG_SECONDS: u64 = 10;

impl SyncStats {
    /// Returns the source's latest known position and the applied position.
    pub fn positions(&self) -> (BinlogPosition, BinlogPosition) {
        let s = self.lock();
        (s.source_end().clone(), s.applied.clone())
    }

    /// Builds the sync progress for a report. The subtask adds whether it is `synced`.
    pub fn progress(&self) -> SyncProgress {
        let mut s = self.lock();

        let now = Instant::now();
        let transactions = s.transactions;
        let rows = s.rows_applied;
        let recent_tps = s.transaction_rate.per_second(now, transactions);
        let recent_rps = s.row_rate.per_second(now, rows);
        let uptime = s.started.map_or(1, |at| at.elapsed().as_secs().max(1));

        let reached_end = s.has_reached_end();
        let is_idle = s.is_idle() && (s.end.is_none() || reached_end);
        let applied_gtids = s.low.as_ref().map(format_gtids).unwrap_or_default();
        let source_gtids = match &s.end {
            // An idle stream has all GTIDs of the source. In position mode the applied GTIDs are unknown, so the polled
            // GTIDs are shown.
            _ if is_idle && !applied_gtids.is_empty() => applied_gtids.clone(),
            Some(end) => end.gtids.to_string(),
            None => String::new(),
        };
        // Events that need no action may follow the last transaction, so a stream that has reached the end reports that
        // end as its applied position.
        let applied = match &s.end {
            Some(end) if reached_end && end.server == s.server && s.applied < end.position => &end.position,
            _ => &s.applied,
        };

        let receive_lag_seconds =
            if is_idle || s.received_timestamp == 0 { 0 } else { seconds_since(s.received_timestamp) };
        let slow_tables =
            if s.apply_lag() >= SLOW_TABLES_LAG_SECONDS { s.slow_tables.describe() } else { Vec::new() };

        SyncProgress {
            source_binlog: s.source_end().text(),
            source_binlog_gtid: source_gtids,
            applied_binlog: applied.text(),
            applied_binlog_gtid: applied_gtids,
            total_events: s.events,
            total_rows: s.rows,
            total_tps: s.transactions / uptime,
            recent_tps,
            total_rps: Some(rows / uptime),
            recent_rps: Some(recent_rps),
            rows_missed_by_table: s.rows_missed_by_table.clone(),
            seconds_behind: s.seconds_behind(),
            receive_lag_seconds,
            rows_missed: s.rows_missed,
            slow_tables,
            rows_filtered: s.rows_filtered,
            transactions: s.transactions,
            blocking_ddl: s.blocking_ddl.clone(),
            undecided_xa: s.prepared_xa.clone(),
            spool_bytes: self.spool_bytes(),
            from_relay: self.is_relayed(),
            ..SyncProgress::default()
        }
    }
}

impl State {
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
