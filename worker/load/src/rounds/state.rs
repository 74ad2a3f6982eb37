//! The state that the parts of a load in rounds share.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;
use dm_worker_core::{context::SnapshotBounds, online_load::WindowRow, tables::ReplicatedTable};
use dm_worker_scan::KeyBound;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::order::ForeignKeyOrder;
use crate::{attempt::Load, ledger::table::ReadMethod, switches::ignores_windows, window::TableWindow};

const MAX_WINDOW_BYTES: usize = 32 << 20;

/// The part of a round that the stream is in.
#[derive(Default)]
pub(super) enum Phase {
    #[default]
    Between,
    /// The snapshots are open, and the stream advances to their upper bound.
    Window(OpenWindow),
    /// The stream continues until it reaches a change of these source tables, or of the `related` target tables.
    /// If it `defers`, it keeps the changes of the source tables for the end of the round instead.
    Copying { tables: BTreeSet<TableName>, related: BTreeSet<TableName>, defers: bool },
}

/// A load that runs with the binlog stream.
pub(crate) struct Rounds<'a> {
    pub(super) load: &'a Load<'a>,
    /// The lock order is `phase`, `order`, then the ledger.
    pub(super) phase: Mutex<Phase>,
    pub(super) order: Mutex<ForeignKeyOrder>,
    /// The folded target tables that would miss the cascades of an incomplete table, and are not yet marked for
    /// verification because of such a cascade.
    pub(super) exposed: Mutex<BTreeSet<TableName>>,
    /// When the stream last passed a change that may have been logged before it was visible.
    pub(super) last_late_change: Mutex<Option<Instant>>,
    /// The source tables whose target tables are still being created.
    pub(super) uncreated: watch::Sender<BTreeSet<TableName>>,
    /// The source tables whose keys only the source can compare.
    pub(super) announced: Mutex<BTreeMap<TableName, AnnouncedKeys>>,
}

/// The changes of a round's tables between the bounds of its snapshots.
pub(crate) struct OpenWindow {
    /// The bounds of each reader's snapshot.
    pub(super) snapshots: Vec<SnapshotBounds>,
    /// Whether a lock has waited for all changes of the tables, including those that become visible late.
    pub(super) was_locked: bool,
    /// Whether a snapshot may lack the current transaction.
    pub(super) is_uncertain: bool,
    bytes: usize,
    pub tables: BTreeMap<TableName, TableWindow>,
}

impl OpenWindow {
    pub(crate) fn new(
        snapshots: Vec<SnapshotBounds>,
        was_locked: bool,
        tables: impl Iterator<Item = TableName>,
    ) -> Self {
        let tables = tables.map(|name| (name, TableWindow::default())).collect();
        Self { snapshots, was_locked, is_uncertain: false, bytes: 0, tables }
    }

    /// Returns whether the window needs the current transaction's changes of a table. Once the window has recorded a
    /// row of the table, it needs all later changes of that table, because a recorded image must not become outdated.
    pub(super) fn watches(&self, table: &TableName, method: ReadMethod) -> bool {
        let is_uncertain = self.is_uncertain || (method == ReadMethod::BufferedRanges && !self.was_locked);
        !ignores_windows()
            && self
                .tables
                .get(table)
                .is_some_and(|window| !window.is_spoiled && (is_uncertain || window.has_rows()))
    }

    pub(crate) fn spoil(&mut self, table: &TableName) {
        if let Some(window) = self.tables.get_mut(table) {
            window.spoil();
        }
    }

    pub(crate) fn record(&mut self, table: &TableName, rows: Vec<WindowRow>, max_packet: usize) {
        let Some(window) = self.tables.get_mut(table) else { return };
        for row in rows {
            self.bytes += window.record(row);
        }
        // All window rows of a table may have to join one batch, so they must fit into a request. A table whose window
        // is too large leaves the round.
        if self.bytes > MAX_WINDOW_BYTES || window.sql_bytes > max_packet / 4 {
            window.spoil();
        }
    }
}

/// The keys of one table that the stream is about to change.
pub(super) struct AnnouncedKeys {
    pub table: ReplicatedTable,
    pub keys: Vec<KeyBound>,
}
