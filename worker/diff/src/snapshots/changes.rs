//! Records which rows and tables a set of transactions has changed, in bounded memory.
//!
//! The record may name too many rows, which only postpones their comparison. It must never name too few.
use std::collections::{HashMap, HashSet};

use dm_binlog::{DecodeError, RowsEvent, RowsKind};
use dm_schema::{TableModel, TableName, ddl::DdlKind, diff::ChangeKeys};
use dm_worker_core::{rules::Rules, transaction::Statement};
use dm_worker_db::failure::Failure;

use crate::plan::listing::target_of;

/// Beyond this number of recorded rows, a table with further changes counts as changed in every row.
const MAX_RECORDED_ROWS: usize = 500_000;

/// A source table's definition, and what identifies its rows in the binlog.
pub(crate) struct TableKeys {
    pub model: TableModel,
    pub change_keys: ChangeKeys,
}

/// The changes of one source table.
#[derive(Clone, Default)]
pub(crate) struct TableChanges {
    /// The mask of the changed columns, by the fingerprint of the row.
    rows: HashMap<u64, u64>,
    /// Whether rows have changed that are not in `rows`.
    pub has_unknown_rows: bool,
    /// Whether a change may have triggered a referential action, whose rows the binlog can lack.
    pub may_cascade: bool,
}

impl TableChanges {
    /// Returns the mask of the changed columns of the row with this fingerprint. All bits are set if the fingerprint is
    /// `None`, which stands for any row, or if unknown rows have changed.
    pub(crate) fn changed_columns(&self, fingerprint: Option<u64>) -> u64 {
        match fingerprint {
            Some(fingerprint) if !self.has_unknown_rows => self.rows.get(&fingerprint).copied().unwrap_or(0),
            _ => !0,
        }
    }
}

/// The changes of a set of transactions.
#[derive(Clone, Default)]
pub(crate) struct Changes {
    pub tables: HashMap<TableName, TableChanges>,
    /// The target tables, in lower case, of the source tables that DDL has named.
    altered_targets: HashSet<String>,
    /// Why any row may have changed, if that is the case.
    pub unknown: Option<String>,
    recorded_rows: usize,
}

impl Changes {
    /// Returns whether DDL has named a source table that is routed to `target`.
    pub(crate) fn alters(&self, target: &TableName) -> bool {
        self.altered_targets.contains(&target.quoted().to_lowercase())
    }

    /// Returns whether nothing has been recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.altered_targets.is_empty() && self.unknown.is_none()
    }

    /// Records the tables that a DDL statement names.
    pub(crate) fn record_ddl(&mut self, ddl: &Statement, rules: &Rules) -> Result<(), Failure> {
        for statement in &ddl.statements {
            match statement.kind {
                DdlKind::Skip(_) | DdlKind::CreateDatabase | DdlKind::AlterDatabase => {}
                DdlKind::DropDatabase
                    if !statement.tables.iter().any(|database| rules.migrates(database)) => {}
                kind if kind.is_ddl() && kind != DdlKind::DropDatabase => {
                    for table in &statement.tables {
                        if let Some(target) = target_of(rules, table)? {
                            self.record_altered(&target);
                        }
                    }
                }
                _ => self.unknown = Some("a statement in the binlog may have changed any table".to_owned()),
            }
        }
        Ok(())
    }

    /// Records that DDL affects a target table.
    pub(crate) fn record_altered(&mut self, target: &TableName) {
        self.altered_targets.insert(target.quoted().to_lowercase());
    }

    /// Records a row event whose rows cannot be identified.
    pub(crate) fn record_unknown_rows(&mut self, table: TableName, kind: RowsKind) {
        let changes = self.tables.entry(table).or_default();
        self.recorded_rows -= std::mem::take(&mut changes.rows).len();
        changes.has_unknown_rows = true;
        changes.may_cascade |= kind != RowsKind::Write;
    }

    /// Records the rows of an event. `keys` is `None` if the table's definition is unknown. `resets_omitted` means that
    /// the columns which the event omits may have changed too.
    pub(crate) fn record_rows(
        &mut self,
        table: TableName,
        event: &RowsEvent<'_>,
        keys: Option<&TableKeys>,
        resets_omitted: bool,
    ) -> Result<(), DecodeError> {
        let changes = self.tables.entry(table.clone()).or_default();
        let is_usable =
            |keys: &&TableKeys| !changes.has_unknown_rows && keys.model.verify_against(&event.table).is_ok();
        let Some(TableKeys { change_keys: keys, .. }) = keys.filter(is_usable) else {
            self.record_unknown_rows(table, event.kind);
            return Ok(());
        };

        let mut cursor = event.cursor(keys.hints());
        let mut touched = Vec::new();
        let mut is_complete = true;
        while let Some(row) = cursor.advance()? {
            is_complete &= keys.touched_rows(row.before.as_deref(), row.after.as_deref(), &mut touched);
        }

        let known_rows = changes.rows.len();
        for mut row in touched {
            if resets_omitted {
                row.columns = !0;
            }
            *changes.rows.entry(row.fingerprint).or_default() |= row.columns;
            changes.may_cascade |= event.kind != RowsKind::Write && row.columns & keys.indexed_columns() != 0;
        }

        self.recorded_rows += changes.rows.len() - known_rows;
        if !is_complete || self.recorded_rows > MAX_RECORDED_ROWS {
            self.record_unknown_rows(table, event.kind);
        }
        Ok(())
    }
}
