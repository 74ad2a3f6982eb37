//! Assembles statements from the fragments of row changes.

use super::{
    key_list::{KeyList, max_listed_values},
    set_clause::Selector,
    sorted_rows::{SortedRows, push_all},
};
use crate::row::{
    columns::strict_mode::StrictModeNeeds,
    generated_columns::check::{CheckStatement, RowTexts},
    writer::{
        fragments::{EncodedChange, RowKind, SqlFragments, has_bit},
        row_writer::{ExpectedResult, RowWriter},
    },
};

/// The row limit of one INSERT. Larger statements are no faster.
const MAX_INSERT_ROWS: usize = 200;
/// The limits of a statement that compares each row with about half of its keys, once for each assigned column.
const MAX_COMPARED_ROWS: usize = 32;
const MAX_COMPARED_VALUES: usize = 256;

impl RowWriter {
    /// Returns how many changes like this one a statement should hold. With more rows, the comparisons cost
    /// more than merging saves.
    pub fn max_rows_per_statement(&self, change: &EncodedChange) -> usize {
        match (change.kind, &self.scan, &self.key_list) {
            (RowKind::Insert, ..) => MAX_INSERT_ROWS,
            (_, Some(scan), _) => scan.max_rows(),
            (_, _, Some(key)) => max_listed_values(key.positions.len()),
            _ => (MAX_COMPARED_VALUES / change.changed_count.max(1)).clamp(4, MAX_COMPARED_ROWS),
        }
    }

    /// Returns whether many changes like this one are cheaper if [`Self::sort_for_statements`] distributes them. The
    /// server needs less time for a composite or text key if the keys of a statement are neighbours.
    pub fn gains_from_sorting(&self, change: &EncodedChange) -> bool {
        let has_hashed_key = self.key_list.as_ref().is_some_and(|key| key.integer_column().is_none());
        has_hashed_key && self.scan.is_none() && change.kind == RowKind::Update
    }

    /// Sorts changes that could share a statement by the text of their keys.
    pub fn sort_for_statements(&self, fragments: &SqlFragments, changes: &mut [EncodedChange]) {
        changes.sort_by_cached_key(|change| fragments.get(change.lookup));
    }

    /// Returns the expected result of the statement for `changes`.
    pub(crate) fn expected_result(&self, changes: &[EncodedChange]) -> ExpectedResult {
        let mut needs = StrictModeNeeds::default();
        for change in changes {
            needs += change.needs;
        }

        ExpectedResult {
            rows: changes.len() as u64,
            any_row_count: changes.first().is_some_and(|change| change.is_replay),
            keyless: self.is_keyless() && changes.iter().any(|change| change.kind != RowKind::Insert),
            mode: self.strict_mode.execution_mode(needs),
        }
    }

    /// Sorts the changes by their numbers. Returns `None` if the table has no key list, if the changes are few, or if
    /// a number is missing or ambiguous.
    fn sort_by_key<'a>(
        &'a self,
        changes: &'a [EncodedChange],
    ) -> Option<(&'a KeyList, SortedRows<'a, EncodedChange>)> {
        let key = self.key_list.as_ref()?;
        Some((key, key.sort(changes, |change| change.number)?))
    }

    /// Appends one statement, without a `;`, and returns its expected result. The changes must be mergeable:
    /// see [`EncodedChange::merges_with`]. Without a key, several UPDATEs or DELETEs need [`Self::scan_statement`].
    ///
    /// A single-row UPDATE sets every column of its image. A multi-row UPDATE sets only the columns that one
    /// of the rows changes, which is equivalent if the target rows match the source.
    pub fn push_statement(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
    ) -> ExpectedResult {
        match changes {
            [] => {}
            [first, ..] if first.kind == RowKind::Insert => self.push_insert(out, fragments, changes, first),
            [one] => self.push_single_row_statement(out, fragments, one),
            [first, ..] => self.push_multi_row_statement(out, fragments, changes, first.kind),
        }
        self.expected_result(changes)
    }

    /// Returns the statement that verifies the stored generated columns of the changed rows, if there are
    /// values to verify. It must follow the statement of [`Self::push_statement`] and match no row.
    pub fn generated_check(
        &self,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
    ) -> Option<CheckStatement> {
        let check = self.generated_check.as_ref()?;
        let rows = changes
            .iter()
            .filter_map(|change| change.check)
            .map(|key| RowTexts { key: fragments.get(key), values: fragments.get(key + 1) });
        if rows.clone().all(|row| row.values.is_empty()) {
            return None;
        }

        let sorted = self.sort_by_key(changes).filter(|(key, _)| key.positions == check.key);
        let Some((key, sorted)) = sorted else { return Some(check.statement(rows)) };
        let texts = |change: &EncodedChange| RowTexts {
            key: fragments.get(change.lookup),
            values: change.check.map(|key| fragments.get(key + 1)).unwrap_or_default(),
        };
        Some(check.sorted_statement(key, &sorted, texts))
    }

    /// Returns the statements that must run before a change, with foreign key checks off: updates of child
    /// rows, or deletions of the rows that the change overwrites. They may match any number of rows. The
    /// child updates are omitted unless `cascades` is set, which means that the source has performed foreign
    /// key actions.
    pub fn preparations<'p>(
        &self,
        fragments: &'p SqlFragments,
        change: &EncodedChange,
        cascades: bool,
    ) -> impl Iterator<Item = &'p [u8]> + use<'p> {
        let mut preparations = change.preparations;
        if !cascades && change.kind != RowKind::Insert {
            preparations.count = 0;
        }
        change.removals.indexes().chain(preparations.indexes()).map(move |fragment| fragments.get(fragment))
    }

    /// Appends a multi-row INSERT, or a REPLACE in safe mode.
    fn push_insert(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        first: &EncodedChange,
    ) {
        let included = fragments.get(first.included);
        let replaces = first.is_replay && self.coarse_keys.is_none();
        out.extend_from_slice(if replaces { b"REPLACE INTO " } else { b"INSERT INTO " });
        self.begin_insert(out, |i| has_bit(included, i));

        for (n, change) in changes.iter().enumerate() {
            out.extend_from_slice(if n == 0 { b"(" } else { b",(" });
            let values = self.written_columns(fragments, change).map(|(_, fragment)| fragments.get(fragment));
            let times = self.auto_datetimes.insert_values().map(|(_, now)| now.as_bytes());
            for (n, value) in values.chain(times).enumerate() {
                if n > 0 {
                    out.push(b',');
                }
                out.extend_from_slice(value);
            }
            out.push(b')');
        }
    }

    /// Returns the position of each column that a change writes, with the index of its value fragment.
    pub(crate) fn written_columns<'p>(
        &self,
        fragments: &'p SqlFragments,
        change: &EncodedChange,
    ) -> impl Iterator<Item = (usize, usize)> + use<'p> {
        let included = fragments.get(change.included);
        (0..self.columns.len()).filter(|i| has_bit(included, *i)).zip(change.values..)
    }

    /// Appends a single-row UPDATE or DELETE.
    fn push_single_row_statement(&self, out: &mut Vec<u8>, fragments: &SqlFragments, change: &EncodedChange) {
        if change.kind == RowKind::Delete {
            out.extend_from_slice(b"DELETE FROM ");
            out.extend_from_slice(&self.table);
        } else {
            out.extend_from_slice(b"UPDATE ");
            out.extend_from_slice(&self.table);
            self.push_single_row_set_clause(out, fragments, change);
        }

        out.extend_from_slice(b" WHERE ");
        self.push_row_condition(out, fragments, change);
        if self.is_keyless() {
            out.extend_from_slice(b" LIMIT 1");
        }
    }

    fn push_single_row_set_clause(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        change: &EncodedChange,
    ) {
        out.extend_from_slice(b" SET ");

        let mut has_assignments = false;
        let mut values = self.written_columns(fragments, change).peekable();
        for (i, plan) in self.columns.iter().enumerate() {
            let value = values.next_if(|(column, _)| *column == i);
            if plan.generated || (value.is_none() && !plan.on_update_now) {
                continue;
            }

            if has_assignments {
                out.push(b',');
            }
            has_assignments = true;
            out.extend_from_slice(&plan.quoted);
            out.push(b'=');
            match value {
                Some((_, fragment)) => out.extend_from_slice(fragments.get(fragment)),
                // Assigning an `ON UPDATE CURRENT_TIMESTAMP` column to itself keeps the server from setting it.
                None => out.extend_from_slice(&plan.quoted),
            }
        }

        self.push_auto_datetimes(out, has_assignments);
    }

    /// Appends an UPDATE or DELETE of rows that share no unique value, so that the server may change them in any order.
    fn push_multi_row_statement(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        kind: RowKind,
    ) {
        let sorted = self.sort_by_key(changes);

        if kind == RowKind::Delete {
            // Only the multi-table form accepts an index hint, without which the server would more often scan a small table.
            push_all(out, &[b"DELETE ", &self.table, b" FROM "]);
            self.push_table_with_hint(out);
        } else {
            out.extend_from_slice(b"UPDATE ");
            self.push_table_with_hint(out);
            let selector =
                sorted.as_ref().map(|(_, sorted)| Selector { sorted, first_operand: sorted.operand });
            self.push_set_clause(out, fragments, changes, selector);
        }

        let Some((key, sorted)) = sorted else { return self.push_where_clause(out, fragments, changes) };
        out.extend_from_slice(b" WHERE ");
        key.push_condition(out, &sorted, kind == RowKind::Update, |change| fragments.get(change.lookup));
        if self.matches_full_row {
            out.extend_from_slice(b" AND ");
            sorted.push_conditions(out, |change| fragments.get(change.extra_condition));
        }
    }

    /// Appends the assignments of target-only DATETIME columns to a SET list, unless the list is empty.
    pub(crate) fn push_auto_datetimes(&self, out: &mut Vec<u8>, has_assignments: bool) {
        if !has_assignments {
            return;
        }
        for (name, now) in self.auto_datetimes.update_values() {
            out.extend_from_slice(format!(",{name}={now}").as_bytes());
        }
    }

    /// Returns the quoted key column if the identity key is a single integer, which allows shorter
    /// conditions.
    pub(crate) fn integer_key(&self) -> Option<&[u8]> {
        self.key_list.as_ref()?.integer_column()
    }

    /// Returns the key value of a change if the key is a single integer, and otherwise its key condition.
    pub(crate) fn key_operand<'p>(&self, fragments: &'p SqlFragments, change: &EncodedChange) -> &'p [u8] {
        let condition = fragments.get(change.key);
        let number = self.integer_key().and_then(|key| condition.strip_prefix(key)?.strip_prefix(b"="));
        number.unwrap_or(condition)
    }

    /// Appends a WHERE clause that matches the rows of all changes.
    fn push_where_clause(&self, out: &mut Vec<u8>, fragments: &SqlFragments, changes: &[EncodedChange]) {
        out.extend_from_slice(b" WHERE ");

        if !self.matches_full_row
            && let Some(key) = self.integer_key()
        {
            out.extend_from_slice(key);
            out.extend_from_slice(b" IN (");
            for (n, change) in changes.iter().enumerate() {
                if n > 0 {
                    out.push(b',');
                }
                out.extend_from_slice(self.key_operand(fragments, change));
            }
            out.push(b')');
            return;
        }

        for (n, change) in changes.iter().enumerate() {
            out.extend_from_slice(if n == 0 { b"(" } else { b" OR (" });
            self.push_row_condition(out, fragments, change);
            out.push(b')');
        }
    }

    /// Appends the condition that matches the row of one change.
    fn push_row_condition(&self, out: &mut Vec<u8>, fragments: &SqlFragments, change: &EncodedChange) {
        let key = fragments.get(change.key);
        let rest = fragments.get(change.extra_condition);
        out.extend_from_slice(key);
        if !key.is_empty() && !rest.is_empty() {
            out.extend_from_slice(b" AND ");
        }
        out.extend_from_slice(rest);
    }

    /// Appends the table name with a FORCE INDEX hint for the identity key.
    pub(crate) fn push_table_with_hint(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.table);
        if let Some(index) = &self.index {
            out.extend_from_slice(b" FORCE INDEX (");
            out.extend_from_slice(index);
            out.push(b')');
        }
    }
}
