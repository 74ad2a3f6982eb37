//! Verifies that the target has computed the source's values of stored generated columns.
//!
//! A client cannot write such a column, and its value depends on more than the row: on `sql_mode`, on variables of the
//! session that opened the table, on collations and on the server's version. So each statement that writes rows is
//! followed, in the same transaction, by a statement that matches the rows whose values differ from the source's.

use std::sync::Arc;

use dm_binlog::{DecodeError, Value};

use crate::{
    ALLOW_ZERO_DATES_SQL,
    model::{Column, Generated, TableModel, TypeKind},
    quote::quote_identifier,
    row::{
        change::RowImage,
        columns::plan::ColumnPlan,
        statements::{
            key_list::KeyList,
            sorted_rows::{SortedRows, parse_integer, push_integer},
        },
        values::literal::{push_selected, shift_timestamp_literal},
        writer::predicate::{push_exact_condition, push_json_value_condition, push_key_condition},
    },
};

/// A longer comparison is omitted, because it could push a row that fits beyond `max_allowed_packet`.
const MAX_COMPARISON_BYTES: usize = 64 << 10;

/// A statement that must match no row.
#[derive(Debug, Clone)]
pub struct CheckStatement {
    /// The statement.
    pub sql: Vec<u8>,
    /// The error message if the statement matches a row.
    pub finding: Arc<str>,
    /// The workaround for that error.
    pub remedy: Arc<str>,
}

/// The SQL text of one row in a check statement.
#[derive(Clone, Copy)]
pub(crate) struct RowTexts<'t> {
    /// The condition on the row's key or, for a [`KeyList`], the literals of that key.
    pub key: &'t [u8],
    /// The condition that holds if the row has the source's values. It may be empty.
    pub values: &'t [u8],
}

/// The check of one table.
#[derive(Debug, Clone)]
pub(crate) struct GeneratedCheck {
    /// The statement up to its condition.
    head: Vec<u8>,
    /// The positions of the key's columns in the source's rows.
    pub key: Vec<usize>,
    is_primary: bool,
    /// The quoted name of the only verified column, if it is an integer.
    integer_column: Option<String>,
    /// The positions of the verified columns in the source's rows.
    pub stored: Vec<usize>,
    finding: Arc<str>,
    remedy: Arc<str>,
}

impl GeneratedCheck {
    /// Creates the check. Returns `None` if the table has no stored generated column, or no key, without
    /// which each check would scan the table.
    pub(crate) fn for_table(source: &TableModel, target: &TableModel) -> Option<Self> {
        let mut stored = Vec::new();
        let mut verified = Vec::new();
        for (position, column) in source.columns.iter().enumerate() {
            if column.generated == Generated::Stored
                && let Some(other) = target.column(&column.name)
                && other.generated == Generated::Stored
            {
                stored.push(position);
                verified.push(other);
            }
        }
        let first = quote_identifier(&verified.first()?.name);

        // A key with a generated column would not find the rows that differ, so the check uses the first unique key
        // whose columns are all ordinary and NOT NULL.
        let source_position = |i: usize| {
            let column = &target.columns[i];
            if column.nullable || column.is_generated() { None } else { source.column_index(&column.name) }
        };
        let (index, key) = target.unique_keys().find_map(|key| {
            let positions = target.full_key_columns(key)?.into_iter().map(source_position);
            Some((&key.name, positions.collect::<Option<Vec<_>>>()?))
        })?;

        let table = target.name.quoted();
        // Without the hint the server would scan a small table, and lock the rows of other lanes.
        let hint = if index.is_empty() {
            String::new()
        } else {
            format!(" FORCE INDEX ({})", quote_identifier(index))
        };

        let ordinary = |column: &&Column| {
            format!("MODIFY {}", Column { generated: Generated::No, ..Column::clone(column) }.definition())
        };
        let names: Vec<String> = verified.iter().map(|column| quote_identifier(&column.name)).collect();
        let finding = format!(
            "the target computes a different value than the source has stored in a generated column of {table} ({})",
            names.join(", ")
        );
        let remedy = format!(
            "Convert the generated columns to ordinary columns, which receive the source's values: \
             execute \"{ALLOW_ZERO_DATES_SQL}; ALTER TABLE {table} {};\" on the target, then resume the task.",
            verified.iter().map(ordinary).collect::<Vec<_>>().join(", ")
        );

        let integer_column =
            matches!(verified[..], [only] if only.ty.kind.is_integer()).then(|| first.clone());

        // The UPDATE needs an assignment that changes nothing. TiDB rejects DEFAULT for a NOT NULL column, so a key
        // column is assigned to itself there. On other servers, that would be slower than DEFAULT.
        let assignment = if target.utf8_only {
            let column = quote_identifier(&source.columns[*key.first()?].name);
            format!("{column}={column}")
        } else {
            format!("{first}=DEFAULT")
        };
        let head = format!("UPDATE {table}{hint} SET {assignment} WHERE ").into_bytes();

        Some(Self {
            head,
            key,
            is_primary: index == "PRIMARY",
            integer_column,
            stored,
            finding: finding.into(),
            remedy: remedy.into(),
        })
    }

    /// Returns the conditions on the key and the stored generated columns of a binlog row, or `None` if its
    /// images lack the key. Generated columns that `after` omits are not compared.
    pub(crate) fn logged_row(
        &self,
        plans: &[ColumnPlan],
        before: Option<RowImage<'_, '_>>,
        after: RowImage<'_, '_>,
    ) -> Result<Option<CheckedRow>, DecodeError> {
        let mut row = CheckedRow::default();
        for &i in &self.key {
            let Some(value) = after[i].or_else(|| before?[i]) else { return Ok(None) };
            push_term(&mut row.key, |out| push_key_condition(out, &plans[i], &value))?;
        }
        for &i in &self.stored {
            if let Some(value) = &after[i] {
                row.push_comparison(|out| push_comparison(out, &plans[i], value))?;
            }
        }
        Ok(Some(row))
    }

    /// Works like [`Self::statement`], but compares each row only with its own values.
    pub(crate) fn sorted_statement<'t, T>(
        &self,
        key: &KeyList,
        sorted: &SortedRows<'_, T>,
        texts: impl Fn(&T) -> RowTexts<'t>,
    ) -> CheckStatement {
        let mut sql = self.head.clone();
        key.push_condition(&mut sql, sorted, true, |row| texts(row).key);
        sql.extend_from_slice(b" AND ");

        let integer = |row: &T| {
            let column = self.integer_column.as_ref()?;
            let literal = texts(row).values.strip_prefix(column.as_bytes())?.strip_prefix(b"=")?;
            parse_integer(literal)
        };
        match &self.integer_column {
            // The server parses a number much faster than a comparison, so ELT lists only the expected numbers.
            Some(column) if sorted.rows.iter().all(|(_, row)| integer(row).is_some()) => {
                sql.extend_from_slice(format!("(CONCAT({column}+0)=").as_bytes());
                sorted.push_elt(&mut sql, sorted.operand, |out, row| {
                    push_integer(out, integer(row).unwrap_or_default())
                });
                sql.push(b')');
            }
            _ => sorted.push_conditions(&mut sql, |row| texts(row).values),
        }
        sql.extend_from_slice(b" IS NOT TRUE");
        CheckStatement { sql, finding: Arc::clone(&self.finding), remedy: Arc::clone(&self.remedy) }
    }

    /// Returns the check for rows of a load. `key` is the first column of the key.
    pub(crate) fn loaded_statement(&self, key: &ColumnPlan, rows: &[CheckedRow]) -> CheckStatement {
        let rows: Vec<_> = rows.iter().map(|row| RowTexts { key: &row.key, values: &row.values }).collect();
        // This parses the number in `column=number`. It fails for a key of several columns, whose condition has more
        // text after the number.
        let key_number = |row: &RowTexts<'_>, column: &[u8]| parse_integer(row.key.get(column.len() + 1..)?);
        if let Some(list) = KeyList::new(std::slice::from_ref(key), &[0], self.is_primary)
            && let Some(column) = list.integer_column()
            && let Some(sorted) = list.sort(&rows, |row| key_number(row, column))
        {
            return self.sorted_statement(&list, &sorted, |row| *row);
        }
        self.statement(rows.iter().copied())
    }

    /// Returns a statement that matches the written rows whose generated values differ from the source's.
    /// A key may occur more than once, as in a REPLACE.
    pub(crate) fn statement<'r>(&self, rows: impl Iterator<Item = RowTexts<'r>> + Clone) -> CheckStatement {
        let mut out = self.head.clone();
        for (n, row) in rows.clone().enumerate() {
            out.extend_from_slice(if n == 0 { b"(" } else { b" OR " });
            out.extend_from_slice(row.key);
        }

        for (n, RowTexts { key, values }) in rows.enumerate() {
            out.extend_from_slice(if n == 0 { b") AND (" } else { b" OR " });
            out.extend_from_slice(key);
            if !values.is_empty() {
                out.extend_from_slice(b" AND ");
                out.extend_from_slice(values);
            }
        }
        out.extend_from_slice(b") IS NOT TRUE");
        CheckStatement { sql: out, finding: Arc::clone(&self.finding), remedy: Arc::clone(&self.remedy) }
    }
}

/// Returns whether a table has stored generated columns but lacks the key that is needed to verify them.
pub fn has_unchecked_generated_columns(table: &TableModel) -> bool {
    table.columns.iter().any(|column| column.generated == Generated::Stored)
        && GeneratedCheck::for_table(table, table).is_none()
}

/// The conditions that find one written row, and that hold if it has the source's values.
#[derive(Debug, Clone, Default)]
pub struct CheckedRow {
    pub(crate) key: Vec<u8>,
    pub(crate) values: Vec<u8>,
}

impl CheckedRow {
    /// Returns the number of bytes that the row adds to the check statement.
    pub fn bytes(&self) -> usize {
        2 * self.key.len() + self.values.len() + 16
    }

    /// Adds a key column with the text that SELECT returned, for a session with this offset from UTC.
    pub(crate) fn push_selected_key(&mut self, plan: &ColumnPlan, text: &[u8], offset: i16) {
        begin_term(&mut self.key);
        push_equality(&mut self.key, plan, text, offset);
    }

    /// Adds a key column with its SQL literal.
    pub(crate) fn push_literal_key(&mut self, plan: &ColumnPlan, literal: &[u8]) {
        begin_term(&mut self.key);
        self.key.extend_from_slice(&[&plan.quoted, b"=".as_slice(), literal].concat());
    }

    /// Adds a verified column with the text that SELECT returned.
    pub(crate) fn push_selected_value(
        &mut self,
        plan: &ColumnPlan,
        text: Option<&[u8]>,
        offset: i16,
    ) -> Result<(), DecodeError> {
        let kind = plan.source_kind;
        self.push_comparison(|out| match text {
            None => push_comparison(out, plan, &Value::Null),
            Some(text) if kind == TypeKind::Geometry => push_comparison(out, plan, &Value::Geometry(text)),
            Some(text) if kind == TypeKind::Json || kind.is_text() => {
                push_comparison(out, plan, &Value::Bytes(text))
            }
            Some(text) => {
                push_equality(out, plan, text, offset);
                Ok(())
            }
        })
    }

    /// Adds the comparison that `push` writes, unless it exceeds [`MAX_COMPARISON_BYTES`].
    fn push_comparison(
        &mut self,
        push: impl FnOnce(&mut Vec<u8>) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let start = self.values.len();
        push_term(&mut self.values, push)?;
        if self.values.len() - start > MAX_COMPARISON_BYTES {
            self.values.truncate(start);
        }
        Ok(())
    }
}

/// Appends ` AND ` unless the condition is empty.
fn begin_term(out: &mut Vec<u8>) {
    if !out.is_empty() {
        out.extend_from_slice(b" AND ");
    }
}

/// Adds the term that `push` writes to a conjunction.
fn push_term(
    out: &mut Vec<u8>,
    push: impl FnOnce(&mut Vec<u8>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    begin_term(out);
    push(out)
}

/// Appends a condition that the column has exactly `value`, allowing for different spellings of JSON numbers.
fn push_comparison(out: &mut Vec<u8>, plan: &ColumnPlan, value: &Value<'_>) -> Result<(), DecodeError> {
    if push_json_value_condition(out, plan, value)? { Ok(()) } else { push_exact_condition(out, plan, value) }
}

/// Appends `column=value` for text that SELECT returned, shifting a TIMESTAMP by `offset` minutes.
fn push_equality(out: &mut Vec<u8>, plan: &ColumnPlan, text: &[u8], offset: i16) {
    out.extend_from_slice(&plan.quoted);
    out.push(b'=');
    let start = out.len();
    push_selected(out, plan, text);
    if plan.target_kind == TypeKind::Timestamp {
        shift_timestamp_literal(out, start, offset);
    }
}
