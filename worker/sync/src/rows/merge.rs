//! Merges the row changes of a batch into as few statements as possible without changing the result.
use std::{collections::HashMap, sync::Arc};

use dm_schema::{EncodedChange, ExecutionMode, RowKind, SqlFragments};
use dm_target::{Batch, Expected};
use dm_worker_core::tables::table::ReplicatedTable;
use nohash_hasher::IntMap;

use super::changes::TransactionChanges;

/// The approximate maximum size of a statement. An INSERT can exceed it by its last row.
const MAX_STATEMENT_BYTES: usize = 256 << 10;
/// The approximate size of a statement's keywords and row count check.
const STATEMENT_OVERHEAD_BYTES: usize = 200;

/// The group and the change that last used a conflict token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TokenUse {
    group: usize,
    change: usize,
}

/// Changes that become one statement.
struct StatementGroup {
    table: Arc<ReplicatedTable>,
    /// Whether the target must run foreign key actions, as the source has.
    cascades: bool,
    /// Indices into [`Merger::changes`].
    changes: Vec<usize>,
    bytes: usize,
    /// The indexes of the group's first and last transaction in the batch.
    txns: (usize, usize),
}

/// Collects the changes of a batch in source order, and groups them into statements.
///
/// A change joins an earlier group of the same table and kind if no later group shares a conflict token with
/// it, because it then affects the same rows as in its original position. Several changes of one row are
/// combined if no other change has touched any of its keys. A batch commits atomically, so readers of the
/// target cannot observe the reordering.
#[derive(Default)]
pub struct Merger {
    fragments: SqlFragments,
    /// The changes; `None` for one that was combined into a later change.
    changes: Vec<Option<EncodedChange>>,
    groups: Vec<StatementGroup>,
    last_use: IntMap<u64, TokenUse>,
    /// Tokens of the whole batch.
    tokens: Vec<u64>,
    /// The latest group for each table and kind. A table is identified by its address, which its groups keep
    /// valid.
    latest_group: HashMap<(usize, RowKind), usize>,
    bytes: usize,
    rows: u64,
}

impl Merger {
    /// Returns an upper bound of the size of the batch as SQL, in bytes.
    pub fn sql_bytes(&self) -> usize {
        // The text of combined changes still occupies memory.
        self.bytes.max(self.fragments.len())
    }

    /// Returns the number of source row changes added so far, before merging.
    pub fn row_count(&self) -> u64 {
        self.rows
    }

    /// Moves the changes of one transaction or part into the merger. `txn` is the transaction's index in the
    /// batch.
    pub fn add_changes(&mut self, changes: &mut TransactionChanges, txn: usize) {
        let by = self.fragments.append(&mut changes.fragments);
        self.rows += changes.rows;
        let mut tokens = changes.tokens.as_slice();
        for written in changes.encoded.drain(..) {
            let (own, rest) = tokens.split_at_checked(written.token_count).unwrap_or_default();
            tokens = rest;
            let table = &written.table;
            self.add_change(table, written.change.shifted(by), own, written.cascades, txn);
        }
        changes.tokens.clear();
        changes.reset_size();
        self.tokens.append(&mut changes.extra_tokens);
    }

    /// Combines a change with the previous change of the same row if possible, and assigns it to a group.
    fn add_change(
        &mut self,
        table: &Arc<ReplicatedTable>,
        mut change: EncodedChange,
        tokens: &[u64],
        cascades: bool,
        txn: usize,
    ) {
        let touched = tokens.iter().filter_map(|token| self.last_use.get(token).copied());
        let conflict = touched.clone().map(|t| t.group).max();
        // Find the single change that was the last to touch each of this change's keys.
        let mut all = tokens.iter().map(|token| self.last_use.get(token).copied());
        let before = all.next().flatten().filter(|first| all.all(|other| other == Some(*first)));
        if let Some(before) = before.filter(|_| !cascades)
            && let Some(previous) = self.changes.get(before.change).copied().flatten()
            && let Some(group) = self.groups.get_mut(before.group)
            && Arc::ptr_eq(&group.table, table)
            && let Some(combined) = previous.compact_with(&change, &mut self.fragments)
        {
            if combined.kind == previous.kind {
                group.txns.1 = txn;
                self.bytes += combined.bytes().saturating_sub(previous.bytes());
                self.changes[before.change] = Some(combined);
                return;
            }
            self.changes[before.change] = None;
            change = combined;
        }
        let group = self.find_or_create_group(table, &change, conflict, cascades);
        let number = self.changes.len();
        self.bytes += change.bytes();
        self.changes.push(Some(change));
        if let Some(group) = self.groups.get_mut(group) {
            group.bytes += change.bytes();
            group.txns = if group.changes.is_empty() { (txn, txn) } else { (group.txns.0, txn) };
            group.changes.push(number);
        }
        for token in tokens {
            self.last_use.insert(*token, TokenUse { group, change: number });
        }
    }

    /// Returns the index of the group that a change joins. `conflict` is the last group that shares a token
    /// with the change.
    fn find_or_create_group(
        &mut self,
        table: &Arc<ReplicatedTable>,
        change: &EncodedChange,
        conflict: Option<usize>,
        cascades: bool,
    ) -> usize {
        let key = (Arc::as_ptr(table) as usize, change.kind);
        if let Some(&latest) = self.latest_group.get(&key)
            && let Some(group) = self.groups.get(latest)
        {
            // The rows of an INSERT keep their order, and the order of deletions does not matter.
            let after = |conflict| match change.kind {
                RowKind::Insert | RowKind::Delete => conflict <= latest,
                RowKind::Update => conflict < latest,
            };
            let first = group.changes.first().and_then(|&n| self.change_at(n));
            if conflict.is_none_or(after)
                && !cascades
                && !group.cascades
                && let Some(first) = first
                && change.merges_with(&first, &self.fragments)
                && (group.changes.len() < table.writer.max_rows_per_statement(change)
                    || table.writer.extends_range(&self.fragments, &first, group.changes.len(), change))
                && group.bytes + change.bytes() <= MAX_STATEMENT_BYTES
            {
                return latest;
            }
        }
        let number = self.groups.len();
        self.bytes +=
            STATEMENT_OVERHEAD_BYTES + table.writer.target().schema.len() + table.writer.target().table.len();
        self.groups.push(StatementGroup {
            table: Arc::clone(table),
            cascades,
            changes: Vec::new(),
            bytes: 0,
            txns: (0, 0),
        });
        self.latest_group.insert(key, number);
        number
    }

    /// Returns the change with this index, unless it was combined into a later one.
    fn change_at(&self, change: usize) -> Option<EncodedChange> {
        self.changes.get(change).copied().flatten()
    }

    /// Writes one statement for each group into `batch`, and resets the merger. With `strict`, any change
    /// that matches no row fails the batch.
    pub fn move_into(&mut self, batch: &mut Batch, strict: bool) {
        let default_checks = self.groups.first().is_some_and(|group| group.table.foreign_key_checks);
        let (mut checks, mut offset) = (default_checks, 0);
        let mut changes = Vec::new();
        for group in self.groups.drain(..) {
            changes.clear();
            changes.extend(group.changes.iter().filter_map(|&n| self.changes.get(n).copied().flatten()));
            if changes.is_empty() {
                continue;
            }
            if !batch.tables.contains(&group.table.number) {
                batch.tables.push(group.table.number);
            }
            if offset != group.table.writer.offset() {
                offset = group.table.writer.offset();
                batch.set_time_zone(offset);
            }
            // A replayed row replaces itself, which must not cascade to its children. Foreign key actions
            // that ran on the source must run on the target.
            let is_replayed = changes.first().is_some_and(EncodedChange::is_replay);
            let wanted = group.cascades || (default_checks && !is_replayed);
            for sql in changes
                .iter()
                .flat_map(|c| group.table.writer.preparations(&self.fragments, c, group.cascades))
            {
                if std::mem::take(&mut checks) {
                    batch.check_foreign_keys(false);
                }
                batch.write_statement(group.txns, |out| {
                    out.extend_from_slice(sql);
                    Expected::default()
                });
            }
            if checks != wanted {
                batch.check_foreign_keys(wanted);
                checks = wanted;
            }
            batch.write_statement(group.txns, |sql| {
                let expect = group.table.writer.push_statement(sql, &self.fragments, &changes);
                // In a table without a key, a missing row means that the target has diverged, so the task
                // always stops.
                let rows = (!expect.any_row_count).then_some(expect.rows);
                let strict = rows.is_some() && (expect.keyless || strict);
                let ExecutionMode { non_strict, warnings } = expect.mode;
                Expected { rows, strict, warnings, non_strict }
            });
            if let Some(observer) = &group.table.miss_observer {
                batch.observe_misses(observer);
            }
            if let Some(check) = group.table.writer.generated_check(&self.fragments, &changes) {
                batch.push_check(&check.sql, check.finding, check.remedy);
            }
        }
        if offset != 0 {
            batch.set_time_zone(0);
        }
        if checks != default_checks {
            batch.check_foreign_keys(default_checks);
        }
        batch.tokens.append(&mut self.tokens);
        batch.tokens.extend(self.last_use.drain().map(|(token, _)| token));
        batch.rows += self.rows;
        *self = Self::default();
    }
}
