//! The order that the changes of tables with one conflict token must keep within a batch.
//!
//! Such a token keeps entire batches in order. Within a batch, most changes are *local*: they depend only on changes of
//! the same row or key, and may join an earlier statement. Any other change is a *barrier*, which no change passes.

use dm_binlog::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{foreign_key_order::ForeignKeyOrder, order_rule::OrderRule, tokens::TokenMode};
use crate::model::TableModel;
use crate::row::{
    change::{RowChange, RowImage},
    writer::{
        fragments::{EncodedChange, RowKind, SqlFragments, is_unchanged},
        row_writer::RowWriter,
    },
};

impl RowWriter {
    /// Describes the foreign keys of a table to [`Self::order_within_batch`]. Every writer of a group of connected
    /// tables needs this call. `descendants` are all target tables that a deletion can reach, if they are known.
    pub fn order_by_foreign_keys(
        &mut self,
        source: &TableModel,
        target: &TableModel,
        descendants: Option<&[TableModel]>,
    ) {
        self.page_reads.add_children(target, descendants.unwrap_or_default());
        self.foreign_key_order = ForeignKeyOrder::new(source, target, descendants);
    }

    /// Makes every change a barrier, and gives each UPDATE and DELETE its own statement.
    pub fn keep_source_order(&mut self) {
        self.keeps_source_order = true;
    }

    /// Returns whether a change leaves all unique secondary indexes alone, whose duplicate checks also lock other rows.
    /// Returns `false` for a change that needs a statement of its own.
    pub fn locks_only_its_row(&self, change: &EncodedChange) -> bool {
        !change.standalone
            && (self.tokens.keys.len() == 1 || (change.kind == RowKind::Update && !change.changes_unique_key))
    }

    /// For a table with one conflict token, replaces `tokens` by those of the change's row and keys, and appends its
    /// other constraints to `rules`. `cascades` means that the change runs foreign key actions.
    pub fn order_within_batch(
        &self,
        fragments: &SqlFragments,
        (change, encoded): (RowChange<'_, '_>, &mut EncodedChange),
        cascades: bool,
        tokens: &mut Vec<u64>,
        rules: &mut Vec<OrderRule>,
    ) {
        let TokenMode::Table { token: barrier, .. } = *self.token_mode() else { return };
        // A statement is marked as a barrier or as local. The table's token is the first mark, and its complement is
        // the second.
        let local = !barrier;
        tokens.clear();
        rules.push(OrderRule::NotBefore(barrier));

        let is_ordinary =
            !self.keeps_source_order && !encoded.is_replay && !encoded.standalone && !self.needs_offsets();
        let row_token = || xxh3_64_with_seed(fragments.get(encoded.key), self.tokens.table);

        // A local change may pass the other local changes.
        if is_ordinary && !cascades && self.push_local_order(change, tokens, rules).is_some() {
            if !self.is_keyless() {
                tokens.push(row_token());
            }
            rules.push(OrderRule::Mark(local));
            self.foreign_key_order.mark_references(change, rules);
            return;
        }

        // Any other change is a barrier, although a cascading DELETE may still pass unrelated local changes.
        tokens.clear();
        rules.push(OrderRule::Mark(barrier));
        if let RowChange::Delete { before } = change
            && is_ordinary
            && cascades
            && !self.is_keyless()
            && self.foreign_key_order.follow_children(before, rules).is_some()
        {
            tokens.push(row_token());
            return;
        }

        rules.push(OrderRule::NotBefore(local));
        encoded.standalone |= match encoded.kind {
            RowKind::Insert => false,
            RowKind::Delete => !is_ordinary || cascades,
            RowKind::Update => true,
        };
    }

    /// Appends the constraints of a local change. Returns `None` if the change must be a barrier.
    fn push_local_order(
        &self,
        change: RowChange<'_, '_>,
        tokens: &mut Vec<u64>,
        rules: &mut Vec<OrderRule>,
    ) -> Option<()> {
        // The key columns are unknown if a unique index has an expression or a column that the source lacks, so every
        // change of such a table is a barrier.
        self.safe.unique.as_ref()?;

        let (before, after) = change.images();
        if let Some((before, after)) = before.zip(after) {
            // An UPDATE is local only if it keeps all unique values. An image may omit a generated column although its
            // value changes, so an omitted generated column counts as changed.
            let is_kept = |&i: &usize| {
                is_unchanged(before[i], after[i]) && (after[i].is_some() || !self.columns[i].generated)
            };
            if !self.key_columns.iter().all(is_kept) {
                return None;
            }
        } else if !self.key_columns.is_empty() {
            if self.tokens.keys.is_empty() {
                return None;
            }
            // An image that lacks a key column is no error here, because a barrier needs no tokens.
            self.push_key_tokens(change, tokens).ok()?;
        }

        if !self.is_keyless() {
            return Some(());
        }

        // A scan does not see the rows that it writes, so a change must be in a later statement than the change that
        // has written its before image. Identical rows are interchangeable, so they may share a statement.
        if let Some(before) = before {
            let written = self.image_hash(before, before)?;
            let removed = !written;
            rules.extend([
                OrderRule::After(written),
                OrderRule::NotBefore(removed),
                OrderRule::Mark(removed),
            ]);
        }
        if let Some(after) = after {
            let written = self.image_hash(after, before.unwrap_or(after))?;
            let removed = !written;
            rules.extend([OrderRule::NotBefore(removed), OrderRule::Mark(written)]);
        }
        Some(())
    }

    /// Hashes a row's values. `fallback` supplies omitted columns. Returns `None` if a value is not known exactly.
    fn image_hash(&self, image: RowImage<'_, '_>, fallback: RowImage<'_, '_>) -> Option<u64> {
        let mut text = Vec::with_capacity(256);
        for (i, plan) in self.columns.iter().enumerate() {
            if plan.generated || plan.unreliable {
                continue;
            }
            match image[i].or(fallback[i])? {
                Value::ChangedJson { .. } => return None,
                Value::Null => text.push(0),
                value => value.write_text(&mut text).ok()?,
            }
            text.push(b',');
        }
        Some(xxh3_64_with_seed(&text, self.tokens.table))
    }
}
