//! The order and the names of the entries of `ListTables`, on which workers, masters and clients must agree.
use std::cmp::Ordering;

use crate::pb::{TableOrder, TableStage, TableStatus};

impl TableStage {
    /// Returns the name that users see.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::TableDifferent => "different",
            Self::TableOutdated => "outdated",
            Self::TableHealing => "healing",
            Self::TableNotCompared => "not compared",
            Self::TableCopying => "copying",
            Self::TableWaiting => "waiting",
            Self::TableUnverified => "not verified",
            Self::TableAcknowledged => "acknowledged",
            Self::TableVerified => "verified",
        }
    }
}

impl TableStatus {
    /// Returns the number of row changes that are applied.
    pub fn changes(&self) -> u64 {
        self.inserts.saturating_add(self.updates).saturating_add(self.deletes)
    }
}

/// Sorts `tables`, and keeps the first `limit`. The order is total, so that pages neither repeat nor skip a table.
pub fn keep_first_tables(tables: &mut Vec<TableStatus>, order: TableOrder, descending: bool, limit: usize) {
    let compare = |a: &TableStatus, b: &TableStatus| -> Ordering {
        let by_column = match order {
            TableOrder::TablesByName => a.table.cmp(&b.table),
            TableOrder::TablesByStage => a.stage.cmp(&b.stage),
            TableOrder::TablesByRowsCopied => a.rows_copied.cmp(&b.rows_copied),
            TableOrder::TablesByChanges => a.changes().cmp(&b.changes()),
            TableOrder::TablesByVerifiedAt => a.verified_at_ms.cmp(&b.verified_at_ms),
        };
        let by_column = if descending { by_column.reverse() } else { by_column };
        by_column.then_with(|| (&a.table, &a.source).cmp(&(&b.table, &b.source)))
    };

    tables.sort_by(compare);
    tables.truncate(limit);
}
