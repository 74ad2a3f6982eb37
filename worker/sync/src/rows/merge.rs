//! Merges the row changes of a batch into as few statements as possible without changing the result.
use std::{collections::BTreeMap, ops::Range, sync::Arc};

use dm_schema::{EncodedChange, OrderRule, RowKind, SqlFragments};
use dm_target::{Batch, PageReads};
use dm_worker_core::tables::ReplicatedTable;
use nohash_hasher::{IntMap, IntSet};

use super::{
    changes::{TableChange, TransactionChanges},
    statement_group::StatementGroup,
    statements::StatementWriter,
};

/// The approximate size of a statement's keywords and row count check.
const STATEMENT_OVERHEAD_BYTES: usize = 200;
/// A batch starts early only with this many independent changes. Fewer are not worth a second request.
const MIN_INDEPENDENT_CHANGES: usize = 100;

/// The group and the change that last used a conflict token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TokenUse {
    group: usize,
    change: usize,
}

/// Returns the token of the batches that have a barrier for the tables of `table_token`, such as a cascading change.
/// All batches of those tables commit in order, but only a barrier keeps the later ones from starting early.
fn barrier_token(table_token: u64) -> u64 {
    !table_token
}

struct MergedChange {
    /// `None` if the change was combined into a later change.
    encoded: Option<EncodedChange>,
    /// Indices into [`Merger::change_tokens`].
    tokens: Range<usize>,
    /// Whether the change can start before the batches in flight have committed.
    is_independent: bool,
}

/// Collects the changes of a batch in source order, and groups them into statements.
///
/// A change joins the first group of the same table and kind that its conflict tokens and its [`OrderRule`]s allow,
/// because it then affects the same rows as in its original position. Several changes of one row are combined if no other
/// change has touched any of its keys. A batch commits atomically, so readers of the target cannot observe the reordering.
#[derive(Default)]
pub(super) struct Merger {
    fragments: SqlFragments,
    changes: Vec<MergedChange>,
    change_tokens: Vec<u64>,
    groups: Vec<StatementGroup>,
    last_use: IntMap<u64, TokenUse>,
    /// The last group with each mark of an [`OrderRule`].
    marks: IntMap<u64, usize>,
    /// Tokens of the whole batch.
    batch_tokens: Vec<u64>,
    /// The groups that can take more changes, in ascending order, for each table and kind. A table is identified by its
    /// address, which its groups keep valid.
    open_groups: BTreeMap<(usize, RowKind), Vec<usize>>,
    /// Whether [`Self::find_independent_changes`] has found enough independent changes to send them first.
    pub(super) starts_early: bool,
    bytes: usize,
    rows: u64,
}

impl Merger {
    /// Returns an upper bound of the size of the batch as SQL, in bytes.
    pub(super) fn sql_bytes(&self) -> usize {
        // The text of combined changes still occupies memory, so the size of all fragments is a lower bound.
        self.bytes.max(self.fragments.len())
    }

    /// Returns the number of source row changes added so far, before merging.
    pub(super) fn row_count(&self) -> u64 {
        self.rows
    }

    /// Returns the conflict tokens of the changed rows, and of the barriers that they must not pass.
    pub(super) fn tokens(&self) -> impl Iterator<Item = u64> {
        let barriers = self.groups.iter().filter_map(StatementGroup::table_token).map(barrier_token);
        self.last_use.keys().copied().chain(barriers)
    }

    /// Moves the changes of one transaction or part into the merger. `txn` is the transaction's index in the batch.
    pub(super) fn add_changes(&mut self, changes: &mut TransactionChanges, txn: usize) {
        let text_offset = self.fragments.append(&mut changes.fragments);
        self.rows += changes.rows;
        self.last_use.reserve(changes.tokens.len());

        for mut added in changes.encoded.drain(..) {
            added.change = added.change.shifted(text_offset);
            let tokens = &changes.tokens[added.tokens.clone()];
            let rules = &changes.rules[added.rules.clone()];
            self.add_change(&added, tokens, rules, txn);
        }

        changes.reset_after_move();
        self.batch_tokens.append(&mut changes.extra_tokens);
    }

    /// Assigns a change to a group, and records its marks.
    fn add_change(&mut self, added: &TableChange, tokens: &[u64], rules: &[OrderRule], txn: usize) {
        let limits = rules.iter().filter_map(|rule| match rule {
            OrderRule::After(mark) => Some(self.marks.get(mark)? + 1),
            OrderRule::NotBefore(mark) => self.marks.get(mark).copied(),
            OrderRule::Mark(_) => None,
        });
        let earliest = limits.max().unwrap_or(0);

        let group = match self.take_previous(added, tokens, earliest) {
            Some((previous, combined)) if combined.kind == self.groups[previous.group].first.kind => {
                self.changes[previous.change].encoded = Some(combined);
                previous.group
            }
            Some((_, combined)) => self.append(added, combined, tokens, earliest),
            None => self.append(added, added.change, tokens, earliest),
        };
        self.groups[group].include_transaction(txn);

        for rule in rules {
            if let OrderRule::Mark(mark) = rule {
                let last = self.marks.entry(*mark).or_default();
                *last = group.max(*last);
                let group = &mut self.groups[group];
                group.is_barrier |= group.table_token() == Some(*mark);
            }
        }
    }

    /// Removes the previous change of the same row if it can be combined with `added`, and returns their combination.
    fn take_previous(
        &mut self,
        added: &TableChange,
        tokens: &[u64],
        earliest: usize,
    ) -> Option<(TokenUse, EncodedChange)> {
        // A single change must have been the last to touch each of the keys.
        let mut uses = tokens.iter().map(|token| self.last_use.get(token).copied());
        let last = uses.next()??;
        if uses.any(|other| other != Some(last))
            || added.cascades
            || last.group < earliest
            || !Arc::ptr_eq(&self.groups[last.group].table, &added.table)
        {
            return None;
        }

        let previous = self.changes[last.change].encoded?;
        let combined = previous.compact_with(&added.change, &mut self.fragments)?;
        self.changes[last.change].encoded = None;
        self.bytes += combined.bytes().saturating_sub(previous.bytes());
        Some((last, combined))
    }

    /// Adds a change to a group that does not precede `earliest`, and returns the group's index.
    fn append(
        &mut self,
        added: &TableChange,
        change: EncodedChange,
        tokens: &[u64],
        earliest: usize,
    ) -> usize {
        // The rows of an INSERT keep their order, and the order of deletions does not matter, so both may join the
        // group of a conflicting change. Only an UPDATE needs a later group.
        let distance = usize::from(change.kind == RowKind::Update);
        let conflicts = tokens.iter().filter_map(|token| Some(self.last_use.get(token)?.group + distance));
        let earliest = conflicts.fold(earliest, usize::max);
        let group = self.find_or_create_group(added, &change, earliest);

        let number = self.changes.len();
        let first_token = self.change_tokens.len();
        self.change_tokens.extend_from_slice(tokens);
        self.changes.push(MergedChange {
            encoded: Some(change),
            tokens: first_token..self.change_tokens.len(),
            is_independent: false,
        });

        if self.groups[group].needs_another_statement() {
            let name = added.table.writer.target();
            self.bytes += STATEMENT_OVERHEAD_BYTES + name.schema.len() + name.table.len();
        }
        self.bytes += change.bytes();
        self.groups[group].bytes += change.bytes();
        self.groups[group].changes.push(number);
        for token in tokens {
            self.last_use.insert(*token, TokenUse { group, change: number });
        }
        group
    }

    fn find_or_create_group(
        &mut self,
        added: &TableChange,
        change: &EncodedChange,
        earliest: usize,
    ) -> usize {
        let TableChange { table, cascades, .. } = added;
        let open = self.open_groups.entry((Arc::as_ptr(table) as usize, change.kind)).or_default();

        let mut next = open.partition_point(|group| *group < earliest);
        while change.may_merge()
            && let Some(&number) = open.get(next)
        {
            let group = &self.groups[number];
            if !group.has_room_for(change) {
                open.remove(next);
            } else if group.cascades == *cascades && change.merges_with(&group.first, &self.fragments) {
                return number;
            } else {
                next += 1;
            }
        }

        if change.kind == RowKind::Insert {
            // The order of insertion decides the order of a table without a key, and the values that the target generates.
            // So no later row may join an earlier INSERT of this table.
            open.clear();
        }

        let number = self.groups.len();
        if change.may_merge() {
            open.push(number);
        }
        self.groups.push(StatementGroup::new(Arc::clone(table), *cascades, *change));
        number
    }

    /// Finds the changes that depend on none of the tokens `in_flight`, so that their statements come first. `is_part`
    /// means that the batch has to wait for another one even without a conflict.
    pub(super) fn find_independent_changes(&mut self, in_flight: Vec<u64>, is_part: bool) {
        // The tokens do not cover the rows that a REPLACE deletes, so a batch with a REPLACE never starts early.
        if !self.batch_tokens.is_empty() || self.groups.iter().any(|group| group.first.is_replay()) {
            return;
        }

        let mut has_to_wait = is_part || !in_flight.is_empty();
        let mut blocked = IntSet::from_iter(in_flight);
        let queue_tables = self.queue_tables(&blocked);

        let mut independent_count = 0;
        for group in &self.groups {
            if let Some(barrier) = group.table_token().map(barrier_token) {
                has_to_wait = true;
                if group.is_barrier {
                    blocked.insert(barrier);
                }
                // The rows of a table without a key have no tokens, so they never count as independent.
                if blocked.contains(&barrier) || group.table.writer.is_keyless() {
                    continue;
                }
            }

            let is_queue = queue_tables.contains(&Arc::as_ptr(&group.table));
            for &number in &group.changes {
                let change = &mut self.changes[number];
                let Some(encoded) = &change.encoded else { continue };
                let tokens = &self.change_tokens[change.tokens.clone()];
                change.is_independent = !is_queue
                    && group.table.writer.locks_only_its_row(encoded)
                    && !tokens.iter().any(|token| blocked.contains(token));
                if change.is_independent {
                    independent_count += 1;
                } else {
                    blocked.extend(tokens);
                }
            }
        }

        self.starts_early = has_to_wait && independent_count >= MIN_INDEPENDENT_CHANGES;
    }

    /// Returns the tables that are used as a queue: most of their deleted rows were inserted by this batch, or have one
    /// of the tokens `in_flight`.
    ///
    /// A queue table is small, so the server scans it for a DELETE despite the index hint. The scan would wait for the
    /// rows that a later batch has changed early, until the lock wait times out. Its changes therefore never start
    /// early.
    fn queue_tables(&self, in_flight: &IntSet<u64>) -> Vec<*const ReplicatedTable> {
        let groups_of = |kind: RowKind| self.groups.iter().filter(move |group| group.first.kind == kind);
        if groups_of(RowKind::Delete).next().is_none() {
            return Vec::new();
        }

        let tokens_of = |number: &usize| &self.change_tokens[self.changes[*number].tokens.clone()];
        let inserts = groups_of(RowKind::Insert).flat_map(|group| &group.changes);
        let inserted = IntSet::from_iter(inserts.flat_map(tokens_of).copied());
        let is_recent = |token: &u64| inserted.contains(token) || in_flight.contains(token);

        let mut recent_minus_old: BTreeMap<_, i64> = BTreeMap::new();
        // A DELETE of a single row never scans.
        for group in groups_of(RowKind::Delete).filter(|group| group.changes.len() > 1) {
            let balance = recent_minus_old.entry(Arc::as_ptr(&group.table)).or_default();
            for number in &group.changes {
                *balance += if tokens_of(number).iter().any(is_recent) { 1 } else { -1 };
            }
        }

        recent_minus_old.into_iter().filter(|(_, balance)| *balance > 0).map(|(table, _)| table).collect()
    }

    /// Returns the queries for [`Batch::reads`].
    pub(super) fn page_reads(&self) -> PageReads {
        let mut reads = PageReads::default();
        for is_early in [true, false] {
            for group in &self.groups {
                let changes = group.changes.iter().map(|&number| &self.changes[number]);
                let changes = changes.filter(|change| self.runs_early(change) == is_early);
                let changes = Vec::from_iter(changes.filter_map(|change| change.encoded));

                let writer = &group.table.writer;
                writer.push_page_reads(&mut reads.pages, &self.fragments, &changes, group.cascades);
                writer.push_neighbour_reads(&mut reads.neighbours, &self.fragments, &changes);
            }
        }
        reads
    }

    fn runs_early(&self, change: &MergedChange) -> bool {
        self.starts_early && change.is_independent
    }

    /// Writes the statements into `batch`, and resets the merger. With `strict`, any change that matches no row fails the batch.
    pub(super) fn move_into(&mut self, batch: &mut Batch, strict: bool) {
        let default_checks = self.groups.first().is_some_and(|group| group.table.foreign_key_checks);
        let mut writer = StatementWriter::new(batch, &self.fragments, strict, default_checks);

        if self.starts_early {
            writer.is_early = true;
            self.write_groups(&mut writer, |change| change.is_independent);
            writer.is_early = false;
            writer.batch.independent_statements = Some(writer.batch.statement_count());
        }
        self.write_groups(&mut writer, |change| !self.runs_early(change));
        let has_scans = writer.finish();

        if has_scans {
            let fallback = batch.fallback.get_or_insert_default();
            let mut writer = StatementWriter::new(fallback, &self.fragments, strict, default_checks);
            writer.allows_scans = false;
            self.write_groups(&mut writer, |_| true);
            writer.finish();
        }

        self.write_tokens(batch);
        batch.rows += self.rows;
        *self = Self::default();
    }

    /// Adds the conflict tokens that order `batch` among the other batches.
    fn write_tokens(&self, batch: &mut Batch) {
        batch.tokens.extend(self.batch_tokens.iter().flat_map(|&token| [token, barrier_token(token)]));

        let barriers = self.groups.iter().filter(|group| group.is_barrier);
        let barriers = IntSet::from_iter(barriers.filter_map(StatementGroup::table_token));
        for group in &self.groups {
            batch.tokens.extend(group.table_token());
            if let Some(token) = group.table_token()
                && barriers.contains(&token)
            {
                // The barrier blocks all rows, so their own tokens would only cost time.
                batch.tokens.push(barrier_token(token));
            } else {
                let tokens_of = |&number: &usize| &self.change_tokens[self.changes[number].tokens.clone()];
                batch.tokens.extend(group.changes.iter().flat_map(tokens_of));
            }
        }
    }

    fn write_groups(&self, writer: &mut StatementWriter<'_>, is_wanted: impl Fn(&MergedChange) -> bool) {
        let mut changes = Vec::new();
        for group in &self.groups {
            let wanted = group.changes.iter().map(|&n| &self.changes[n]).filter(|change| is_wanted(change));
            changes.clear();
            changes.extend(wanted.filter_map(|change| change.encoded));
            for statement in group.divide(&self.fragments, &mut changes) {
                writer.write(group, statement);
            }
        }
    }
}
