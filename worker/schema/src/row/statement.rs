//! Assembles statements from the fragments of row changes.

use super::by_number::ByNumber;
use super::generated_check::CheckStatement;
use super::pieces::{Pieces, RowKind, RowPieces, has};
use super::strict_mode::RowNeeds;
use super::writer::{Expect, RowWriter};

/// The row limits of one INSERT and one DELETE. Larger statements are no faster.
const MOST_ROWS: usize = 200;
const MOST_DELETES: usize = 64;
/// Limits rows times assigned columns in a multi-row UPDATE. Each row costs about half as many comparisons,
/// because each CASE scans half of the keys.
const COMPARISONS: usize = 256;
/// The row limits of one UPDATE with a single integer key and with any other key
/// (docs/decisions/007-merging.md).
const MOST_UPDATES_BY_NUMBER: usize = 100;
const MOST_UPDATES: usize = 32;

impl RowWriter {
    /// Returns how many changes like this one a statement should hold. With more rows, the comparisons cost
    /// more than merging saves.
    pub fn most_rows(&self, change: &RowPieces) -> usize {
        match change.kind {
            RowKind::Insert => MOST_ROWS,
            RowKind::Delete => MOST_DELETES,
            RowKind::Update => {
                let limit = if self.number_key().is_some() { MOST_UPDATES_BY_NUMBER } else { MOST_UPDATES };
                (COMPARISONS / change.changes.max(1)).clamp(4, limit)
            }
        }
    }

    /// Appends one statement, without a `;`, and returns its expected result. The changes must be mergeable:
    /// see [`EncodedChange::merges_with`].
    ///
    /// A single-row UPDATE sets every column of its image. A multi-row UPDATE sets only the columns that one
    /// of the rows changes, which is equivalent if the target rows match the source.
    pub fn statement(&self, out: &mut Vec<u8>, fragments: &Pieces, changes: &[RowPieces]) -> Expect {
        let rows = changes.len() as u64;
        let any = changes.first().is_some_and(|c| c.again);
        let mut needs = RowNeeds::default();
        changes.iter().for_each(|change| needs += change.needs);
        let expect = Expect { rows, any, keyless: self.is_keyless(), terms: self.strict_mode.terms(needs) };
        match changes {
            [] => {}
            [first, ..] if first.kind == RowKind::Insert => {
                self.inserts(out, fragments, changes, first);
                return Expect { keyless: false, ..expect };
            }
            [one] => self.one(out, fragments, one),
            [first, ..] if first.kind == RowKind::Delete => {
                // Only the multi-table form accepts an index hint, without which the server would scan and
                // lock all of a small table.
                for part in [b"DELETE ".as_slice(), &self.table, b" FROM "] {
                    out.extend_from_slice(part);
                }
                self.with_index(out);
                self.conditions(out, fragments, changes);
            }
            [first, ..] => self.updates(out, fragments, changes, first),
        }
        expect
    }

    /// Returns the statement that must follow [`Self::push_statement`] if the table has stored generated
    /// columns.
    pub fn generated_check(&self, fragments: &Pieces, changes: &[RowPieces]) -> Option<CheckStatement> {
        let check = self.generated_check.as_ref()?;
        let rows = changes
            .iter()
            .filter_map(|change| change.check)
            .map(|key| (fragments.get(key), fragments.get(key + 1)));
        rows.clone().any(|(_, values)| !values.is_empty()).then(|| check.statement(rows))
    }

    /// Returns the statements that have to run before a change, with foreign key checks off. They may match any number
    /// of rows. `cascades` says whether the source has performed foreign key actions with the change.
    pub fn preparations<'p>(
        &self,
        fragments: &'p Pieces,
        change: &RowPieces,
        cascades: bool,
    ) -> impl Iterator<Item = &'p [u8]> + use<'p> {
        let (first, count) = change.preparations;
        let count = if cascades || change.kind == RowKind::Insert { count } else { 0 };
        (first..first + count).map(move |fragment| fragments.get(fragment))
    }

    /// Appends a multi-row INSERT, or a REPLACE in safe mode.
    fn inserts(&self, out: &mut Vec<u8>, fragments: &Pieces, changes: &[RowPieces], first: &RowPieces) {
        let included = fragments.get(first.included);
        let replaces = first.again && self.coarse_keys.is_none();
        out.extend_from_slice(if replaces { b"REPLACE INTO " } else { b"INSERT INTO " });
        self.begin_insert(out, |i| has(included, i));
        for (n, change) in changes.iter().enumerate() {
            out.extend_from_slice(if n == 0 { b"(" } else { b",(" });
            let values = self.written(fragments, change).map(|(_, fragment)| fragments.get(fragment));
            let times = self.own_times.inserted().map(|(_, now)| now.as_bytes());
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
    fn written<'p>(
        &self,
        fragments: &'p Pieces,
        change: &RowPieces,
    ) -> impl Iterator<Item = (usize, usize)> + use<'p> {
        let included = fragments.get(change.included);
        (0..self.columns.len()).filter(|i| has(included, *i)).zip(change.values..)
    }

    /// Appends a single-row UPDATE or DELETE.
    fn one(&self, out: &mut Vec<u8>, fragments: &Pieces, change: &RowPieces) {
        if change.kind == RowKind::Delete {
            out.extend_from_slice(b"DELETE FROM ");
            out.extend_from_slice(&self.table);
        } else {
            out.extend_from_slice(b"UPDATE ");
            out.extend_from_slice(&self.table);
            out.extend_from_slice(b" SET ");
            let mut comma = false;
            let mut values = self.written(fragments, change).peekable();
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
            self.set_times(out, comma);
        }
        out.extend_from_slice(b" WHERE ");
        self.condition(out, fragments, change);
        if self.is_keyless() {
            out.extend_from_slice(b" LIMIT 1");
        }
    }

    /// Appends `UPDATE t SET a=CASE key WHEN 1 THEN 'x' WHEN 2 THEN 'y' END WHERE key IN (1,2)`. No key
    /// changes, so the server may update the rows in any order.
    fn updates(&self, out: &mut Vec<u8>, fragments: &Pieces, changes: &[RowPieces], first: &RowPieces) {
        out.extend_from_slice(b"UPDATE ");
        self.with_index(out);
        out.extend_from_slice(b" SET ");
        let key = self.number_key();
        let sorted = key.and_then(|key| ByNumber::new(key, changes, |change| self.key_of(fragments, change)));
        let changed = |i: usize| changes.iter().any(|c| has(fragments.get(c.changed), i));
        // The source may log an update that changes nothing. Its rows must still be matched.
        let nothing_changed = changes.iter().all(|c| c.changes == 0);
        let mut comma = false;
        let mut values = self.written(fragments, first).enumerate().map(|(n, (i, _))| (i, n)).peekable();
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
            let case = |out: &mut Vec<u8>, changes: &mut dyn Iterator<Item = &RowPieces>| {
                out.extend_from_slice(b"CASE");
                if let Some(key) = key {
                    out.push(b' ');
                    out.extend_from_slice(key);
                }
                for change in changes {
                    out.extend_from_slice(b" WHEN ");
                    out.extend_from_slice(self.key_of(fragments, change));
                    out.extend_from_slice(b" THEN ");
                    out.extend_from_slice(fragments.get(change.values + n));
                }
                out.extend_from_slice(b" END");
            };
            match &sorted {
                Some(sorted) => sorted.case(out, case),
                None => case(out, &mut changes.iter()),
            }
        }
        self.set_times(out, comma);
        // On a secondary index, the server would wait for the lock on the row after the range, which another
        // lane may hold.
        let by_primary = self.index.as_deref() == Some(b"`PRIMARY`") && !self.whole_row;
        match key.zip(sorted.filter(|_| by_primary).and_then(|sorted| sorted.range())) {
            Some((key, (first, last))) => {
                for part in [b" WHERE ", key, format!(" BETWEEN {first} AND {last}").as_bytes()] {
                    out.extend_from_slice(part);
                }
            }
            None => self.conditions(out, fragments, changes),
        }
    }

    /// Appends the assignments of target-only DATETIME columns to a SET list, unless the list is empty.
    fn set_times(&self, out: &mut Vec<u8>, has_assignments: bool) {
        for (name, now) in self.own_times.updated().filter(|_| has_assignments) {
            out.extend_from_slice(format!(",{name}={now}").as_bytes());
        }
    }

    /// Returns the quoted key column if the identity key is a single integer, which allows shorter
    /// conditions.
    fn number_key(&self) -> Option<&[u8]> {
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
    fn key_of<'p>(&self, fragments: &'p Pieces, change: &RowPieces) -> &'p [u8] {
        let condition = fragments.get(change.key);
        let number = self.number_key().and_then(|key| condition.strip_prefix(key)?.strip_prefix(b"="));
        number.unwrap_or(condition)
    }

    /// Appends a WHERE clause that matches the rows of all changes.
    fn conditions(&self, out: &mut Vec<u8>, fragments: &Pieces, changes: &[RowPieces]) {
        out.extend_from_slice(b" WHERE ");
        if let Some(key) = self.number_key().filter(|_| !self.whole_row) {
            out.extend_from_slice(key);
            out.extend_from_slice(b" IN (");
            for (n, change) in changes.iter().enumerate() {
                if n > 0 {
                    out.push(b',');
                }
                out.extend_from_slice(self.key_of(fragments, change));
            }
            out.push(b')');
            return;
        }
        for (n, change) in changes.iter().enumerate() {
            out.extend_from_slice(if n == 0 { b"(" } else { b" OR (" });
            self.condition(out, fragments, change);
            out.push(b')');
        }
    }

    /// Appends the condition that matches the row of one change.
    fn condition(&self, out: &mut Vec<u8>, fragments: &Pieces, change: &RowPieces) {
        let (key, rest) = (fragments.get(change.key), fragments.get(change.rest));
        out.extend_from_slice(key);
        if !key.is_empty() && !rest.is_empty() {
            out.extend_from_slice(b" AND ");
        }
        out.extend_from_slice(rest);
    }

    /// Appends the table name with a FORCE INDEX hint for the identity key.
    fn with_index(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.table);
        if let Some(index) = &self.index {
            out.extend_from_slice(b" FORCE INDEX (");
            out.extend_from_slice(index);
            out.push(b')');
        }
    }
}
