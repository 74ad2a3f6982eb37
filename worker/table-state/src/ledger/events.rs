//! The events that the ledger records.
use std::collections::BTreeSet;

use dm_schema::TableName;

use crate::suspicion::Suspicion;

/// The effect of a statement or a binlog operator on target tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableEvent {
    /// The table, which may be [`super::ALL_TABLES`], may differ for this reason.
    Risk(TableName, String),
    /// These columns of a merged table may differ. Later risks name them too, until a diff finds the table equal.
    ColumnRisk(TableName, BTreeSet<String>),
    /// The task verifies the table by itself.
    Suspect(TableName, Suspicion),
    /// The table may have rows of another origin for this reason, whatever name it gets.
    HasForeignRows(TableName, String),
    /// The table's definition deliberately differs from the source's for this reason, whatever name it gets.
    HasForeignDefinition(TableName, String),
    /// Rows are removed in the same way as on the source. Only the serial advances.
    RowsRemoved,
    Truncated(TableName),
    /// The table keeps rows that the source has removed, for this reason.
    RowsKept(TableName, String),
    /// The table, or every table of the database, is dropped.
    Dropped(TableName),
    Renamed {
        from: TableName,
        to: TableName,
    },
    /// The table receives rows from another table, or from a load if `from` is `None`.
    RowsReceived {
        from: Option<TableName>,
        to: TableName,
    },
}
