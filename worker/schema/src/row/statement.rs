//! Assembles statements from the fragments of row changes.

use super::{
    fragments::{EncodedChange, RowKind, SqlFragments, has_bit},
    generated_check::CheckStatement,
    sorted_updates::{SortedUpdates, parse_integer, supports_elt},
    strict_mode::StrictModeNeeds,
    writer::{ExpectedResult, RowWriter},
};
use crate::model::TypeKind;

/// The row limits of one INSERT and one DELETE. Larger statements are no faster.
const MAX_INSERT_ROWS: usize = 200;
const MAX_DELETE_ROWS: usize = 64;
/// Limits rows times assigned columns in a multi-row UPDATE. Each row costs about half as many comparisons,
/// because each CASE scans half of the keys.
const MAX_UPDATE_VALUES: usize = 256;
/// The row limits of one UPDATE with a single integer key and with any other key
/// (docs/decisions/007-merging.md).
const MAX_INTEGER_KEY_UPDATE_ROWS: usize = 100;
const MAX_UPDATE_ROWS: usize = 32;
/// The row limit of one UPDATE of consecutive keys, whose cost per row does not grow with the rows.
const MAX_RANGE_UPDATE_ROWS: usize = 500;

impl RowWriter {
    /// Returns how many changes like this one a statement should hold. With more rows, the comparisons cost
    /// more than merging saves.
    pub fn max_rows_per_statement(&self, change: &EncodedChange) -> usize {
        match change.kind {
            RowKind::Insert => MAX_INSERT_ROWS,
            RowKind::Delete => MAX_DELETE_ROWS,
            RowKind::Update => {
                let limit =
                    if self.integer_key().is_some() { MAX_INTEGER_KEY_UPDATE_ROWS } else { MAX_UPDATE_ROWS };
                (MAX_UPDATE_VALUES / change.changed_count.max(1)).clamp(4, limit)
            }
        }
    }

    /// Returns whether a statement of `rows` changes, which begins with `first`, should take `change` beyond
    /// [`Self::max_rows_per_statement`], because it appears to update consecutive keys.
    pub fn extends_range(
        &self,
        fragments: &SqlFragments,
        first: &EncodedChange,
        rows: usize,
        change: &EncodedChange,
    ) -> bool {
        let key = |change| parse_integer(self.key_operand(fragments, change));
        change.kind == RowKind::Update
            && rows < MAX_RANGE_UPDATE_ROWS
            && self.can_match_range()
            && self.generated_check.is_none()
            && key(first).is_some_and(|first| first >= 0 && key(change) == Some(first + rows as i128))
            && self
                .columns
                .iter()
                .enumerate()
                .all(|(i, plan)| !has_bit(fragments.get(change.changed), i) || supports_elt(plan))
    }

    /// Returns whether consecutive keys may be matched with BETWEEN. On a secondary index, the server would wait
    /// for the lock on the row after the range, which another lane may hold.
    fn can_match_range(&self) -> bool {
        self.index.as_deref() == Some(b"`PRIMARY`") && !self.matches_full_row
    }

    /// Appends one statement, without a `;`, and returns its expected result. The changes must be mergeable:
    /// see [`EncodedChange::merges_with`].
    ///
    /// A single-row UPDATE sets every column of its image. A multi-row UPDATE sets only the columns that one
    /// of the rows changes, which is equivalent if the target rows match the source.
    pub fn push_statement(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
    ) -> ExpectedResult {
        let rows = changes.len() as u64;
        let any_row_count = changes.first().is_some_and(|c| c.is_replay);
        let mut needs = StrictModeNeeds::default();
        changes.iter().for_each(|change| needs += change.needs);
        let expect = ExpectedResult {
            rows,
            any_row_count,
            keyless: self.is_keyless(),
            mode: self.strict_mode.execution_mode(needs),
        };
        match changes {
            [] => {}
            [first, ..] if first.kind == RowKind::Insert => {
                self.push_insert(out, fragments, changes, first);
                return ExpectedResult { keyless: false, ..expect };
            }
            [one] => self.push_single_row_statement(out, fragments, one),
            [first, ..] if first.kind == RowKind::Delete => {
                // Only the multi-table form accepts an index hint, without which the server would scan and
                // lock all of a small table.
                for part in [b"DELETE ".as_slice(), &self.table, b" FROM "] {
                    out.extend_from_slice(part);
                }
                self.push_table_with_hint(out);
                self.push_where_clause(out, fragments, changes);
            }
            [first, ..] => self.push_multi_row_update(out, fragments, changes, first),
        }
        expect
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
            .map(|key| (fragments.get(key), fragments.get(key + 1)));
        rows.clone().any(|(_, values)| !values.is_empty()).then(|| check.statement(rows))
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
        let (first, count) = change.preparations;
        let count = if cascades || change.kind == RowKind::Insert { count } else { 0 };
        let removals = change.removals.0..change.removals.0 + change.removals.1;
        removals.chain(first..first + count).map(move |fragment| fragments.get(fragment))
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
    fn written_columns<'p>(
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
            out.extend_from_slice(b" SET ");
            let mut comma = false;
            let mut values = self.written_columns(fragments, change).peekable();
            for (i, plan) in self.columns.iter().enumerate() {
                let value = values.next_if(|(column, _)| *column == i);
                if plan.generated || (value.is_none() && !plan.on_update_now) {
                    continue;
                }
                if std::mem::replace(&mut comma, true) {
                    out.push(b',');
                }
                out.extend_from_slice(&plan.quoted);
                out.push(b'=');
                out.extend_from_slice(value.map_or(&plan.quoted, |(_, fragment)| fragments.get(fragment)));
            }
            self.push_auto_datetimes(out, comma);
        }
        out.extend_from_slice(b" WHERE ");
        self.push_row_condition(out, fragments, change);
        if self.is_keyless() {
            out.extend_from_slice(b" LIMIT 1");
        }
    }

    /// Appends `UPDATE t SET a=CASE key WHEN 1 THEN 'x' WHEN 2 THEN 'y' END WHERE key IN (1,2)`. No key
    /// changes, so the server may update the rows in any order.
    fn push_multi_row_update(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        first: &EncodedChange,
    ) {
        out.extend_from_slice(b"UPDATE ");
        self.push_table_with_hint(out);
        out.extend_from_slice(b" SET ");
        let key = self.integer_key();
        let sorted = key
            .and_then(|key| SortedUpdates::new(key, changes, |change| self.key_operand(fragments, change)));
        let range = sorted.as_ref().and_then(SortedUpdates::consecutive_range);
        let changed = |i: usize| changes.iter().any(|c| has_bit(fragments.get(c.changed), i));
        // The source may log an update that changes nothing. Its rows must still be matched.
        let nothing_changed = changes.iter().all(|c| c.changed_count == 0);
        let mut comma = false;
        let mut values =
            self.written_columns(fragments, first).enumerate().map(|(n, (i, _))| (i, n)).peekable();
        for (i, plan) in self.columns.iter().enumerate() {
            let value = values.next_if(|(column, _)| *column == i);
            let wanted = match value {
                Some(_) => nothing_changed || changed(i) || plan.on_update_now,
                None => plan.on_update_now,
            };
            if plan.generated || !wanted {
                continue;
            }
            if std::mem::replace(&mut comma, true) {
                out.push(b',');
            }
            out.extend_from_slice(&plan.quoted);
            out.push(b'=');
            let Some((_, n)) = value else {
                out.extend_from_slice(&plan.quoted);
                continue;
            };
            let value = |change: &EncodedChange| fragments.get(change.values + n);
            let case = |out: &mut Vec<u8>, changes: &mut dyn Iterator<Item = &EncodedChange>| {
                self.push_case(out, fragments, changes, n);
            };
            // A CASE of signed and unsigned numbers is a DECIMAL, which a SET would round to a DOUBLE.
            let needs_cast = plan.target_kind == TypeKind::Set
                && changes.iter().any(|change| parse_integer(value(change)) > Some(i64::MAX.into()));
            if needs_cast {
                out.extend_from_slice(b"CAST(");
            }
            match (&sorted, range) {
                (Some(sorted), Some((first @ 0.., _))) if supports_elt(plan) => {
                    sorted.push_elt(out, first, value)
                }
                (Some(sorted), _) => sorted.push_case(out, |change| value(change) == b"NULL", case),
                (None, _) => case(out, &mut changes.iter()),
            }
            if needs_cast {
                out.extend_from_slice(b" AS UNSIGNED)");
            }
        }
        self.push_auto_datetimes(out, comma);
        match key.zip(range.filter(|_| self.can_match_range())) {
            Some((key, (first, last))) => {
                for part in [b" WHERE ", key, format!(" BETWEEN {first} AND {last}").as_bytes()] {
                    out.extend_from_slice(part);
                }
            }
            None => self.push_where_clause(out, fragments, changes),
        }
    }

    /// Appends a CASE that selects the value with index `n` of each change by its key.
    fn push_case(
        &self,
        out: &mut Vec<u8>,
        fragments: &SqlFragments,
        changes: &mut dyn Iterator<Item = &EncodedChange>,
        n: usize,
    ) {
        out.extend_from_slice(b"CASE");
        if let Some(key) = self.integer_key() {
            out.push(b' ');
            out.extend_from_slice(key);
        }
        for change in changes {
            out.extend_from_slice(b" WHEN ");
            out.extend_from_slice(self.key_operand(fragments, change));
            out.extend_from_slice(b" THEN ");
            out.extend_from_slice(fragments.get(change.values + n));
        }
        out.extend_from_slice(b" END");
    }

    /// Appends the assignments of target-only DATETIME columns to a SET list, unless the list is empty.
    fn push_auto_datetimes(&self, out: &mut Vec<u8>, has_assignments: bool) {
        for (name, now) in self.auto_datetimes.update_values().filter(|_| has_assignments) {
            out.extend_from_slice(format!(",{name}={now}").as_bytes());
        }
    }

    /// Returns the quoted key column if the identity key is a single integer, which allows shorter
    /// conditions.
    fn integer_key(&self) -> Option<&[u8]> {
        match self.identity.as_deref() {
            Some(&[i]) => {
                let plan = &self.columns[i];
                (plan.target_kind.is_integer() && plan.source_kind.is_integer())
                    .then_some(plan.quoted.as_slice())
            }
            _ => None,
        }
    }

    /// Returns the key value of a change if the key is a single integer, and otherwise its key condition.
    fn key_operand<'p>(&self, fragments: &'p SqlFragments, change: &EncodedChange) -> &'p [u8] {
        let condition = fragments.get(change.key);
        let number = self.integer_key().and_then(|key| condition.strip_prefix(key)?.strip_prefix(b"="));
        number.unwrap_or(condition)
    }

    /// Appends a WHERE clause that matches the rows of all changes.
    fn push_where_clause(&self, out: &mut Vec<u8>, fragments: &SqlFragments, changes: &[EncodedChange]) {
        out.extend_from_slice(b" WHERE ");
        if let Some(key) = self.integer_key().filter(|_| !self.matches_full_row) {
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
        let (key, rest) = (fragments.get(change.key), fragments.get(change.extra_condition));
        out.extend_from_slice(key);
        if !key.is_empty() && !rest.is_empty() {
            out.extend_from_slice(b" AND ");
        }
        out.extend_from_slice(rest);
    }

    /// Appends the table name with a FORCE INDEX hint for the identity key.
    fn push_table_with_hint(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.table);
        if let Some(index) = &self.index {
            out.extend_from_slice(b" FORCE INDEX (");
            out.extend_from_slice(index);
            out.push(b')');
        }
    }
}
