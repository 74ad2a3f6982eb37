//! A group of row changes that the merger collects, and the statement writer turns into SQL.
use std::sync::Arc;

use dm_schema::{EncodedChange, RowKind, SqlFragments, TokenMode};
use dm_worker_core::tables::ReplicatedTable;

/// The approximate maximum size of a statement, unless it scans a table without a key.
const MAX_STATEMENT_BYTES: usize = 256 << 10;
/// Limits the rows of a cascading statement, because each may reach many child rows, and extends the statement's
/// timeout.
const MAX_CASCADING_ROWS: usize = 32;

/// This many statements hold the rows of a full batch.
const MAX_SORTED_STATEMENTS: usize = 32;

/// Changes that can share a statement.
pub(super) struct StatementGroup {
    pub table: Arc<ReplicatedTable>,
    /// Whether the target must run foreign key actions, as the source has.
    pub cascades: bool,
    pub first: EncodedChange,
    /// Whether the table has one token, and no change with that token may pass this group.
    pub is_barrier: bool,
    /// Indices into the merger's list of changes.
    pub changes: Vec<usize>,
    pub bytes: usize,
    first_transaction: usize,
    last_transaction: usize,
}

impl StatementGroup {
    /// Creates an empty group for changes like `first`.
    pub(super) fn new(table: Arc<ReplicatedTable>, cascades: bool, first: EncodedChange) -> Self {
        Self {
            table,
            cascades,
            first,
            is_barrier: false,
            changes: Vec::new(),
            bytes: 0,
            first_transaction: usize::MAX,
            last_transaction: 0,
        }
    }

    /// Records that the group has a change of the batch's latest transaction, whose index is `txn`.
    pub(super) fn include_transaction(&mut self, txn: usize) {
        self.first_transaction = self.first_transaction.min(txn);
        self.last_transaction = txn;
    }

    /// Returns the indexes of the group's first and last transaction in the batch.
    pub(super) fn transactions(&self) -> (usize, usize) {
        (self.first_transaction, self.last_transaction)
    }

    pub(super) fn table_token(&self) -> Option<u64> {
        match self.table.writer.token_mode() {
            TokenMode::Table { token, .. } => Some(*token),
            TokenMode::Keys => None,
        }
    }

    pub(super) fn has_room_for(&self, change: &EncodedChange) -> bool {
        let statements = if self.is_sorted() { MAX_SORTED_STATEMENTS } else { 1 };
        let is_scan = self.table.writer.is_keyless() && change.kind != RowKind::Insert;
        self.changes.len() < statements * self.max_statement_rows(change)
            && (is_scan || self.bytes + change.bytes() <= statements * MAX_STATEMENT_BYTES)
    }

    /// Returns whether the next change may need another statement than the earlier changes.
    pub(super) fn needs_another_statement(&self) -> bool {
        let rows = self.changes.len();
        rows == 0 || (self.is_sorted() && rows.is_multiple_of(self.max_statement_rows(&self.first)))
    }

    /// Divides some `changes` of the group into statements.
    pub(super) fn divide<'c>(
        &self,
        fragments: &SqlFragments,
        changes: &'c mut [EncodedChange],
    ) -> Vec<&'c [EncodedChange]> {
        if !self.is_sorted() {
            return vec![changes];
        }
        self.table.writer.sort_for_statements(fragments, changes);

        let mut statements = Vec::new();
        let mut rest = &*changes;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |change: &&EncodedChange| {
                bytes += change.bytes();
                bytes <= MAX_STATEMENT_BYTES
            };
            let rows = rest.iter().take(self.max_statement_rows(&self.first)).take_while(fits).count();
            let (statement, later) = rest.split_at(rows.max(1));
            statements.push(statement);
            rest = later;
        }
        statements
    }

    /// Returns whether the group collects the changes of several statements, in order to sort them.
    fn is_sorted(&self) -> bool {
        !self.cascades && self.table.writer.gains_from_sorting(&self.first)
    }

    fn max_statement_rows(&self, change: &EncodedChange) -> usize {
        if self.cascades { MAX_CASCADING_ROWS } else { self.table.writer.max_rows_per_statement(change) }
    }
}
