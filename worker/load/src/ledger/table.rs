//! The state of one table during a load.
use std::sync::Arc;

use dm_schema::{TableModel, becomes_innodb};
use dm_worker_core::rules::Rules;
use dm_worker_scan::{Progress, single_snapshot_reason};

use super::ranges::{RangeKey, Ranges};
use crate::manifest::ManifestTable;

/// A table that row changes have reset this often is copied from a single snapshot, so that its load ends.
pub(crate) const MAX_RESETS: u32 = 2;
/// These engines have no keys, or show a row before it is in the binlog, so their tables are always read under a lock.
const ALWAYS_LOCKED_ENGINES: [&str; 2] = ["ARCHIVE", "CSV"];

/// The way in which a round gets a consistent view of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadMethod {
    /// Each round reads some key ranges from its snapshot.
    Ranges,
    /// The table is non-transactional. Each round reads one range into memory, which serves as its snapshot.
    BufferedRanges,
    /// One round reads all rows from its snapshot.
    #[default]
    Snapshot,
    /// The table is non-transactional, and one round reads all rows under a read lock.
    Locked,
}

impl ReadMethod {
    pub fn uses_ranges(self) -> bool {
        matches!(self, Self::Ranges | Self::BufferedRanges)
    }
}

/// The properties of a table's definition on which its load depends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TableShape {
    pub method: ReadMethod,
    pub key: Option<Arc<RangeKey>>,
    /// The positions of the key's columns in a row image.
    pub key_columns: Vec<usize>,
    /// Whether a referential action can change the key of a row.
    pub has_cascading_key: bool,
}

impl TableShape {
    pub(crate) fn new(model: &TableModel, needs_single_snapshot: bool) -> Self {
        let engine = model.engine.as_deref().unwrap_or("InnoDB");
        let is_single = needs_single_snapshot
            || ALWAYS_LOCKED_ENGINES.iter().any(|name| name.eq_ignore_ascii_case(engine));
        let method = match (becomes_innodb(engine), is_single) {
            (false, false) => ReadMethod::Ranges,
            (false, true) => ReadMethod::Snapshot,
            (true, false) => ReadMethod::BufferedRanges,
            (true, true) => ReadMethod::Locked,
        };

        let mut key = RangeKey::of(model);
        if let Some(RangeKey { key, .. }) = &mut key {
            key.is_ordered &= !is_single;
        }

        let names = key.iter().flat_map(|key| key.key.column_names());
        let key_columns: Vec<usize> = names.filter_map(|name| model.column_index(name)).collect();
        let cascading = model.foreign_keys.iter().filter(|key| key.cascades).flat_map(|key| &key.columns);
        let has_cascading_key =
            cascading.filter_map(|name| model.column_index(name)).any(|column| key_columns.contains(&column));

        Self { method, key: key.map(Arc::new), key_columns, has_cascading_key }
    }
}

pub(crate) struct TableState {
    pub entry: ManifestTable,
    pub ranges: Ranges,
    pub shape: Arc<TableShape>,
    /// Whether deferred indexes may still be missing.
    pub lacks_indexes: bool,
    pub progress_index: usize,
    /// The key that the ranges have after the running DDL statement, which keeps their values and their order.
    pub next_key: Option<Arc<RangeKey>>,
}

impl TableState {
    /// Creates the state, and adds the table to the progress reports.
    pub(crate) fn new(entry: ManifestTable, ranges: Ranges, progress: &Progress) -> Self {
        let progress_index = progress.add_table(&entry.schema, &entry.table, entry.rows);
        progress.add_previous_rows(progress_index, ranges.rows);
        if entry.defers_indexes {
            progress.mark_indexes_pending(progress_index);
        }
        if ranges.is_complete() {
            progress.mark_fully_read(progress_index);
        }

        Self {
            lacks_indexes: entry.defers_indexes,
            entry,
            ranges,
            shape: Arc::default(),
            progress_index,
            next_key: None,
        }
    }

    /// Derives the shape from the table's definition at the stream's position.
    pub(crate) fn set_definition(&mut self, model: &TableModel, rules: &Rules) {
        let is_single = self.is_urgent(rules)
            || self.entry.resets >= MAX_RESETS
            || self.entry.changes_during_read
            || single_snapshot_reason(&self.entry.source(), model, rules).is_some();
        self.shape = Arc::new(TableShape::new(model, is_single));
        if !self.ranges.is_divided() {
            self.ranges.key.clone_from(&self.shape.key);
        }
    }

    /// Returns whether the result depends on the moment of the copy, because the target deliberately differs from the
    /// source. Such tables are copied first.
    pub(crate) fn is_urgent(&self, rules: &Rules) -> bool {
        self.entry.keeps_rows || !rules.keeps_all_rows(&self.entry.source())
    }

    /// Returns the reason why the recorded ranges do not describe the target's rows, or `None` if they are valid.
    pub(crate) fn invalid_ranges_reason(&self) -> Option<&'static str> {
        if self.ranges.is_complete() {
            None
        } else if self.ranges.key != self.shape.key && self.ranges.key.is_some() {
            Some("its key has changed")
        } else if self.ranges.is_started && (self.ranges.key.is_none() || !self.shape.method.uses_ranges()) {
            Some("it needs a single snapshot, and its copy was interrupted")
        } else {
            None
        }
    }

    /// Estimates the size of the rows that are not copied yet.
    pub(crate) fn remaining_bytes(&self) -> u64 {
        self.entry.rows.saturating_sub(self.ranges.rows).saturating_mul(self.entry.row_bytes)
    }
}
