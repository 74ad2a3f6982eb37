//! Tracks the binlog position up to which everything is applied. Also keeps DM's checkpoint row up to date,
//! so that a user can return to DM.
use std::collections::VecDeque;

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_schema::{TableName, quote_string};
use dm_target::{ExecutedSet, MetaTable, TxnId};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::source::SourceFingerprint;
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

/// Beyond this many entries, transaction ends are merged. This bounds memory, and lets the written position lag
/// slightly.
const MAX_TRACKED_ENDS: usize = 8192;
/// This and the next two limits are the column sizes of DM's checkpoint table.
const MAX_SOURCE_ID_BYTES: usize = 32;
const MAX_FILE_NAME_BYTES: usize = 128;
const MAX_GTID_SET_BYTES: usize = 65_535;

/// The end position of a transaction.
#[derive(Debug)]
struct TransactionEnd {
    /// `None` if the transaction was already applied when the stream started.
    txn: Option<TxnId>,
    position: BinlogPosition,
    /// Whether later transactions may be applied before this one, as they are during a concurrent DDL statement.
    hole: bool,
    /// Whether this entry also stands for earlier ends that were merged into it.
    merged: bool,
}

#[derive(Debug, Default)]
struct PositionState {
    /// The quoted name of DM's checkpoint table, or empty if no row is written.
    table: String,
    source: String,
    /// The transaction ends in binlog order, from the first unapplied transaction on.
    ends: VecDeque<TransactionEnd>,
    /// The end of the source's binlog when the stream started. Up to there, the stream may read transactions
    /// that are already applied. `None` once the stream has passed it.
    until: Option<BinlogLocation>,
    /// End of the last transaction before the first hole.
    low: BinlogPosition,
    /// Whether `low` was read in this stream, rather than being its assumed start.
    low_confirmed: bool,
    /// The assignments of the last written row, or empty before the first.
    written: String,
    /// Whether the log already says that the position does not fit into DM's row.
    warned: bool,
}

impl PositionState {
    /// Drops the leading ends that are in `low`, and advances the applied position past them.
    fn trim(&mut self, low: &ExecutedSet) {
        let is_applied = |end: &TransactionEnd| end.txn.as_ref().is_none_or(|txn| low.contains(txn));
        while self.ends.front().is_some_and(is_applied) {
            if let Some(end) = self.ends.pop_front() {
                self.low = end.position;
                self.low_confirmed = true;
            }
        }
    }
}

/// Maps executed sets to binlog positions, and builds DM's checkpoint row from them.
#[derive(Debug, Default)]
pub(crate) struct AppliedPositions {
    state: Mutex<PositionState>,
}

impl AppliedPositions {
    /// Sets the position at which the stream starts.
    pub(crate) fn set_start(&self, start: BinlogPosition) {
        self.lock().low = start;
    }

    /// Starts maintaining DM's checkpoint row. `until` is the end of the source's binlog, if transactions
    /// after the start may already be applied.
    pub(crate) fn enable_dm_row(&self, context: &SubtaskContext, until: Option<BinlogLocation>) {
        let mut state = self.lock();
        let name = TableName::new(
            context.subtask.meta_schema.as_str(),
            MetaTable::SyncerCheckpoint.name(&context.task),
        );
        state.table = name.quoted();
        state.source.clone_from(&context.source_id);
        state.until = until;
    }

    /// Records the end of a transaction. The caller must pass every transaction, in binlog order and before
    /// applying it.
    pub(crate) fn record_end(&self, txn: &TxnId, end: &BinlogPosition, already_applied: bool) {
        let unapplied = if already_applied { None } else { Some(txn.clone()) };
        self.push(unapplied, end);
    }

    /// Marks a recorded transaction as a hole: one that may stay unapplied while later transactions are
    /// applied, such as a concurrent DDL statement or a prepared XA transaction.
    pub(crate) fn mark_hole(&self, txn: &TxnId) {
        let mut state = self.lock();
        if let Some(end) = state.ends.iter_mut().rev().find(|end| end.txn.as_ref() == Some(txn)) {
            end.hole = true;
        }
    }

    /// Returns the end of the last transaction before the first one that `low` lacks. The position is empty
    /// if it is unknown.
    pub(crate) fn applied_position(&self, low: &ExecutedSet) -> BinlogPosition {
        let mut state = self.lock();
        state.trim(low);
        state.low.clone()
    }

    /// Records in a source fingerprint whether all transactions before its event are applied too.
    pub(crate) fn mark_if_contiguous(
        &self,
        mut fingerprint: SourceFingerprint,
        low: &ExecutedSet,
    ) -> SourceFingerprint {
        let mut state = self.lock();
        state.trim(low);
        if let Some(applied) = &mut fingerprint.applied {
            let end = BinlogPosition::new(&fingerprint.file, applied.end);
            applied.settled = state.low_confirmed && state.low >= end;
        }
        fingerprint
    }

    /// Records that the source has sent everything up to `position`. `omits_applied` is true if the source omits
    /// applied transactions, as in GTID mode. Does nothing once the stream has passed the `until` of
    /// [`Self::enable_dm_row`].
    pub(crate) fn record_sent_up_to(&self, position: &BinlogPosition, omits_applied: bool) {
        if self.lock().until.is_none() {
            return;
        }
        if omits_applied {
            self.push(None, position);
        } else {
            self.clear_until_if_reached(position);
        }
    }

    /// Records that the source is idle, and has no transaction between the last recorded end and `position`.
    pub(crate) fn record_idle_position(&self, position: &BinlogPosition) {
        let state = self.lock();
        let moved = state.ends.back().map_or(&state.low, |end| &end.position) < position;
        drop(state);
        if moved {
            self.push(None, position);
        }
    }

    fn clear_until_if_reached(&self, position: &BinlogPosition) {
        let mut state = self.lock();
        if state.until.as_ref().is_some_and(|until| *position >= until.position) {
            state.until = None;
        }
    }

    /// Appends a transaction end, or merges it into the last entry if the list is full.
    fn push(&self, txn: Option<TxnId>, end: &BinlogPosition) {
        self.clear_until_if_reached(end);
        let mut state = self.lock();
        if end.file.is_empty() {
            return;
        }

        let full = state.ends.len() >= MAX_TRACKED_ENDS;
        match state.ends.back_mut() {
            // An applied transaction needs no wait, so its end is reached together with the previous entry.
            Some(last) if full && txn.is_none() => {
                last.position = end.clone();
                last.merged = true;
            }
            // Unless the last entry is a hole, it is applied by the time that the later transaction is, so the later
            // end can replace it. A hole keeps its entry, which costs little because holes are few.
            Some(last) if full && !last.hole => {
                *last = TransactionEnd { txn, position: end.clone(), hole: false, merged: true };
            }
            _ => state.ends.push_back(TransactionEnd {
                txn,
                position: end.clone(),
                hole: false,
                merged: false,
            }),
        }
    }

    /// Returns the SQL that updates DM's checkpoint row, and assumes that the caller executes it. Returns
    /// nothing if the row is up to date or not maintained, or if the position is unknown or too large for
    /// DM's columns.
    ///
    /// `low` holds the transactions before the first unapplied one, where DM would resume. `applied` holds
    /// all applied transactions, up to the last of which DM would run in safe mode.
    pub(crate) fn dm_row_statements(&self, low: &ExecutedSet, applied: &ExecutedSet) -> Vec<String> {
        let mut state = self.lock();
        state.trim(low);
        if state.table.is_empty() || state.low.file.is_empty() {
            return Vec::new();
        }

        let may_be_applied =
            |end: &&TransactionEnd| end.merged || end.txn.as_ref().is_none_or(|txn| applied.contains(txn));
        let highest = state.ends.iter().rev().find(may_be_applied);
        let gtids = match low {
            // Omit the ranges after the hole, or DM would resume after the hole.
            ExecutedSet::MariaDb(set) => set.low().to_string(),
            other => dm_gtids(other),
        };
        let (exit, exit_gtids) = match &state.until {
            None => (highest.map_or(&state.low, |end| &end.position), dm_gtids(applied)),
            // The highest applied position is unknown, so DM's safe mode lasts until `until`, which is an upper bound.
            Some(until) => (&until.position, until.gtids.clone()),
        };

        if !fits_dm_columns(&state.source, &[&state.low, exit], &[&gtids, &exit_gtids]) {
            if !state.warned {
                warn!(
                    "the position does not fit into DM's checkpoint table, so that table is no longer \
                     kept up to date"
                );
                state.warned = true;
            }
            return Vec::new();
        }

        let text = |value: &str| format!("_utf8mb4{}", quote_string(value));
        let values = format!(
            "binlog_name = {}, binlog_pos = {}, binlog_gtid = {}, exit_safe_binlog_name = {}, \
             exit_safe_binlog_pos = {}, exit_safe_binlog_gtid = {}, table_info = {}, is_global = 1",
            text(&state.low.file),
            state.low.pos,
            text(&gtids),
            text(&exit.file),
            exit.pos,
            text(&exit_gtids),
            text("null"),
        );
        if state.written == values {
            return Vec::new();
        }

        let table = &state.table;
        let id = text(&state.source);
        let mut statements = Vec::new();
        if state.written.is_empty() {
            // DM's per-table rows hold outdated definitions, so the first write deletes them. Without them, DM reads
            // the definitions from the target.
            statements
                .push(format!("DELETE FROM {table} WHERE id = {id} AND (cp_schema <> '' OR cp_table <> '')"));
        }
        // Equal times mark a row that raft-dm wrote last, because a write by DM advances `update_time`.
        statements.push(format!(
            "INSERT INTO {table} SET id = {id}, cp_schema = '', cp_table = '', {values} \
             ON DUPLICATE KEY UPDATE {values}, update_time = create_time"
        ));
        state.written = values;
        statements
    }

    fn lock(&self) -> MutexGuard<'_, PositionState> {
        self.state.lock()
    }
}

fn fits_dm_columns(source: &str, positions: &[&BinlogPosition], gtids: &[&str]) -> bool {
    source.len() <= MAX_SOURCE_ID_BYTES
        && positions.iter().all(|p| p.file.len() <= MAX_FILE_NAME_BYTES && u32::try_from(p.pos).is_ok())
        && gtids.iter().all(|g| g.len() <= MAX_GTID_SET_BYTES)
}

/// Formats an executed set as DM does. For MariaDB this is the last GTID of each domain.
fn dm_gtids(set: &ExecutedSet) -> String {
    match set {
        ExecutedSet::MySql(set) => set.to_string(),
        ExecutedSet::MariaDb(set) => set.last().map(|g| g.to_string()).collect::<Vec<_>>().join(","),
        ExecutedSet::Position(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use dm_worker_db::source::AppliedEvent;

    use super::*;

    fn at(pos: u64) -> BinlogPosition {
        BinlogPosition::new("b.000001", pos)
    }

    fn row() -> AppliedPositions {
        let row = AppliedPositions::default();
        *row.lock() = PositionState {
            table: "`m`.`t_syncer_checkpoint`".to_owned(),
            source: "s1".to_owned(),
            low: at(4),
            ..PositionState::default()
        };
        row
    }

    fn txn(pos: u64) -> TxnId {
        TxnId::Position { generation: 1, end: at(pos) }
    }

    fn ends(row: &AppliedPositions, positions: &[u64]) {
        for &pos in positions {
            row.record_end(&txn(pos), &at(pos), false);
        }
    }

    /// The names and values must match DM's byte for byte.
    #[test]
    fn global_row_has_the_first_hole_and_the_highest_applied_position() {
        let row = row();
        ends(&row, &[10, 20, 30, 40]);
        let low = ExecutedSet::up_to_position(1, at(10));
        let mut applied = low.clone();
        applied.insert(&txn(30)).unwrap();
        let written = row.dm_row_statements(&low, &applied);
        assert_eq!(
            written[0],
            "DELETE FROM `m`.`t_syncer_checkpoint` WHERE id = _utf8mb4's1' AND (cp_schema <> '' OR cp_table <> '')"
        );
        let values = "binlog_name = _utf8mb4'b.000001', binlog_pos = 10, binlog_gtid = _utf8mb4'', \
                      exit_safe_binlog_name = _utf8mb4'b.000001', exit_safe_binlog_pos = 30, \
                      exit_safe_binlog_gtid = _utf8mb4'', table_info = _utf8mb4'null', is_global = 1";
        assert_eq!(
            written[1],
            format!(
                "INSERT INTO `m`.`t_syncer_checkpoint` SET id = _utf8mb4's1', cp_schema = '', cp_table = '', {values} \
                 ON DUPLICATE KEY UPDATE {values}, update_time = create_time"
            )
        );
        assert!(row.dm_row_statements(&low, &applied).is_empty(), "nothing has changed");
        let all = ExecutedSet::up_to_position(1, at(40));
        let written = row.dm_row_statements(&all, &all);
        assert_eq!(written.len(), 1);
        assert!(written[0].contains("SET id") && written[0].contains("binlog_pos = 40"), "{written:?}");
        assert!(written[0].contains("exit_safe_binlog_pos = 40"), "a clean stop: both are the same");
    }

    /// After a restart, the highest applied position is unknown until the stream passes the end that the
    /// binlog had then.
    #[test]
    fn unknown_exit_point_is_the_end_of_the_binlog() {
        let row = row();
        row.lock().until = Some(BinlogLocation { position: at(30), gtids: String::new() });
        ends(&row, &[10, 20]);
        let low = ExecutedSet::up_to_position(1, at(20));
        let written = row.dm_row_statements(&low, &low).concat();
        assert!(
            written.contains("binlog_pos = 20") && written.contains("exit_safe_binlog_pos = 30"),
            "{written}"
        );
        row.record_sent_up_to(&at(30), true);
        let written = row.dm_row_statements(&low, &low).concat();
        assert!(
            written.contains("binlog_pos = 30") && written.contains("exit_safe_binlog_pos = 30"),
            "{written}"
        );
    }

    /// Transactions that are applied after a hole must not advance DM's start position.
    #[test]
    fn dm_begins_before_a_hole() {
        let gtid = |seq| TxnId::Gtid(dm_binlog::Gtid::MariaDb { domain: 0, server: 1, seq });
        let row = row();
        let mut low = ExecutedSet::parse("mariadb=0-1-3").unwrap();
        for seq in 4..=9 {
            row.record_end(&gtid(seq), &at(10 * seq), false);
            match seq {
                5 => low.mark_hole(&gtid(5), &at(40)).unwrap(),
                other => low.advance(&gtid(other)).unwrap(),
            }
        }
        let written = row.dm_row_statements(&low, &low).concat();
        for value in ["binlog_pos = 40", "binlog_gtid = _utf8mb4'0-1-4',", "exit_safe_binlog_pos = 90"] {
            assert!(written.contains(&format!(" {value}")), "{value}: {written}");
        }
    }

    /// A background DDL or a prepared XA transaction is never merged with later transactions, however many
    /// follow.
    #[test]
    fn holes_survive_the_merging_of_ends() {
        let row = row();
        let end = |n: u64| 10 * n;
        let mut low = ExecutedSet::up_to_position(1, at(end(30_000)));
        for n in 1..=30_000 {
            ends(&row, &[end(n)]);
            if [1, 20_000].contains(&n) {
                row.mark_hole(&txn(end(n)));
                low.mark_hole(&txn(end(n)), &at(end(n - 1))).unwrap();
            }
        }
        row.dm_row_statements(&low, &low);
        assert!(row.lock().low.pos < end(1), "{:?}", row.lock().low);
        low.advance(&txn(end(1))).unwrap();
        row.dm_row_statements(&low, &low);
        assert!(row.lock().low.pos < end(20_000), "{:?}", row.lock().low);
        low.advance(&txn(end(20_000))).unwrap();
        row.dm_row_statements(&low, &low);
        assert_eq!(row.lock().low.pos, end(30_000));
    }

    /// Any of the merged transactions may be applied.
    #[test]
    fn exit_point_covers_merged_ends() {
        let row = row();
        ends(&row, &(1..=20_000).map(|n| 10 * n).collect::<Vec<_>>());
        let low = ExecutedSet::up_to_position(1, at(10));
        let mut applied = low.clone();
        applied.insert(&txn(150_000)).unwrap();
        let written = row.dm_row_statements(&low, &applied).concat();
        assert!(written.contains("exit_safe_binlog_pos = 200000"), "{written}");
    }

    /// A stream that starts before a hole reads many applied transactions.
    #[test]
    fn already_applied_transactions_do_not_hide_a_hole() {
        let row = row();
        for pos in 10..=30_000 {
            if pos % 10 == 0 || pos > 20 {
                row.record_end(&txn(pos), &at(pos), pos != 20);
            }
        }
        let low = ExecutedSet::up_to_position(1, at(10));
        let mut applied = low.clone();
        applied.insert(&txn(30_000)).unwrap();
        let written = row.dm_row_statements(&low, &applied).concat();
        assert!(written.contains("binlog_pos = 10,"), "{written}");
        assert!(written.contains("exit_safe_binlog_pos = 30000"), "{written}");
        applied = ExecutedSet::up_to_position(1, at(20));
        assert_eq!(row.applied_position(&applied).pos, 30_000);
    }

    #[test]
    fn fingerprint_is_settled_once_all_earlier_transactions_are_applied() {
        let fingerprint = |file: &str, end| SourceFingerprint {
            file: file.to_owned(),
            applied: Some(AppliedEvent { end, ..AppliedEvent::default() }),
            ..SourceFingerprint::default()
        };
        for start in [4, 800] {
            let row = row();
            row.set_start(at(start));
            let settled = |file, end, low: &ExecutedSet| {
                row.mark_if_contiguous(fingerprint(file, end), low).applied.is_some_and(|a| a.settled)
            };
            ends(&row, &[10, 20, 30]);
            let low = ExecutedSet::up_to_position(1, at(9));
            assert!(!settled("b.000001", 20, &low), "10 is missing");
            let low = ExecutedSet::up_to_position(1, at(20));
            assert!(settled("b.000001", 20, &low));
            assert!(!settled("b.000001", 30, &low));
            assert!(!settled("b.000002", 20, &low), "another file");
        }
    }

    #[test]
    fn a_row_that_dm_could_not_read_is_not_written() {
        let row = row();
        ends(&row, &[u64::from(u32::MAX) + 1]);
        let all = ExecutedSet::up_to_position(1, at(u64::MAX));
        assert!(row.dm_row_statements(&all, &all).is_empty());
    }

    #[test]
    fn many_ends_are_merged_and_never_go_beyond_the_hole() {
        let row = row();
        ends(&row, &(1..=20_000).map(|n| 10 * n).collect::<Vec<_>>());
        assert!(row.lock().ends.len() <= MAX_TRACKED_ENDS);
        let low = ExecutedSet::up_to_position(1, at(150_000));
        row.dm_row_statements(&low, &low);
        assert!(row.lock().low.pos <= 150_000);
        let low = ExecutedSet::up_to_position(1, at(200_000));
        row.dm_row_statements(&low, &low);
        assert_eq!(row.lock().low.pos, 200_000);
    }
}
