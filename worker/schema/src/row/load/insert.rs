//! Formats rows that were read with SELECT as INSERT statements.

use super::load_data::{LoadDataWriter, check_row};
use crate::{
    model::{TableModel, TypeKind},
    name::TableName,
    quote::quote_identifier,
    row::{
        ValueRules,
        columns::{
            auto_datetimes::AutoDatetimes,
            extracted::append_extracted_columns,
            plan::{ColumnPlan, plan_columns},
            strict_mode::{ExecutionMode, StrictModeNeeds, StrictModePolicy},
        },
        error::WriteError,
        generated_columns::{
            check::{CheckStatement, CheckedRow, GeneratedCheck},
            zone_search::ZoneSearch,
        },
        lookup::{coarse_keys::CoarseKeys, collisions::CollatedKeys},
        values::literal::{push_selected, shift_timestamp_literal},
    },
};

/// Turns rows of the text protocol into multi-row INSERT statements.
///
/// The reading session needs `SET NAMES binary` and time zone +00:00, so that strings arrive as they are stored and
/// TIMESTAMP in UTC; the writing session is that of [`crate::row::RowWriter`].
#[derive(Debug, Clone)]
pub struct LoadWriter {
    target: TableName,
    columns: Vec<ColumnPlan>,
    select: String,
    insert: Vec<u8>,
    keeps_existing_rows: bool,
    /// The values of the target-only columns, which end each row.
    row_suffix: Vec<u8>,
    /// The values of the target-only columns as assignments for `LOAD DATA`.
    assignments: Vec<String>,
    strict_mode: StrictModePolicy,
    auto_datetimes: AutoDatetimes,
    coarse_keys: Option<CoarseKeys>,
    zone_search: Option<ZoneSearch>,
    generated_check: Option<LoadCheck>,
    /// The literals of the extracted columns.
    extracted_literals: Vec<Vec<u8>>,
}

/// The check of stored generated columns, with the positions of its values in a selected row.
#[derive(Debug, Clone)]
struct LoadCheck {
    check: GeneratedCheck,
    /// Each column of the key, and its position among the written columns.
    key: Vec<(ColumnPlan, usize)>,
    /// The verified columns, which are selected after the written ones.
    stored: Vec<ColumnPlan>,
}

impl LoadCheck {
    fn new(check: GeneratedCheck, plans: &[ColumnPlan]) -> Self {
        let written_before = |i: usize| plans[..i].iter().filter(|plan| !plan.generated).count();
        let key = check.key.iter().map(|&i| (plans[i].clone(), written_before(i))).collect();
        let stored = check.stored.iter().map(|&i| plans[i].clone()).collect();
        Self { check, key, stored }
    }
}

impl LoadWriter {
    /// Returns whether the target has additional DATETIME columns that are set to the current time. See
    /// [`Self::with_time_zone`].
    pub fn has_auto_datetimes(&self) -> bool {
        !self.auto_datetimes.is_empty()
    }

    /// Makes target-only DATETIME columns get the current time in `zone`, which the target must know.
    pub fn with_time_zone(mut self, zone: &str) -> Self {
        const VALUES: &[u8] = b") VALUES ";
        self.auto_datetimes.set_zone(zone);

        let names = self.insert.len().saturating_sub(VALUES.len());
        self.insert.truncate(names);
        for (name, now) in self.auto_datetimes.insert_values() {
            self.insert.extend_from_slice(format!(",{name}").as_bytes());
            self.row_suffix.extend_from_slice(format!(",{now}").as_bytes());
            self.assignments.push(format!("{name}={now}"));
        }
        self.insert.extend_from_slice(VALUES);
        self
    }

    /// Returns a writer that uses REPLACE, for rows that may conflict with existing ones. With
    /// [`Self::has_coarse_keys`] it still uses INSERT, which must follow the [`Self::deletions`] of its rows.
    pub fn replacing(&self) -> Self {
        if self.has_coarse_keys() {
            return self.clone();
        }
        let rest = self.insert.strip_prefix(b"INSERT").unwrap_or(&self.insert);
        LoadWriter { insert: [b"REPLACE".as_slice(), rest].concat(), ..self.clone() }
    }

    /// Returns a writer that skips a row if the target has its key. It uses neither `INSERT IGNORE` nor `LOAD DATA`,
    /// which also turn other errors into warnings. Generated columns are not verified, because a kept row may differ.
    pub fn keeping_existing_rows(self) -> Self {
        Self { keeps_existing_rows: true, generated_check: None, ..self }
    }

    /// Appends the clause that follows the last row of a statement, if there is one.
    pub fn push_insert_suffix(&self, out: &mut Vec<u8>) {
        if self.keeps_existing_rows
            && let Some(ColumnPlan { quoted, .. }) = self.columns.first()
        {
            // The newline terminates a trailing comment in a dump file.
            out.extend_from_slice(&[b"\nON DUPLICATE KEY UPDATE ".as_slice(), quoted, b"=", quoted].concat());
        }
    }

    /// Returns whether a unique key of the target may treat distinct source rows as duplicates, so that
    /// REPLACE would lose one.
    pub fn has_coarse_keys(&self) -> bool {
        self.coarse_keys.is_some()
    }

    /// Returns the DELETE statements for the rows that a row replaces, if the table
    /// [`Self::has_coarse_keys`].
    pub fn deletions<B: AsRef<[u8]>>(&self, values: &[Option<B>]) -> Vec<Vec<u8>> {
        let Some(keys) = &self.coarse_keys else { return Vec::new() };
        let literal = |column: usize, plan: &ColumnPlan| {
            // The extracted columns follow the selected ones.
            let Some(value) = values.get(column) else {
                return self.extracted_literals.get(column - values.len()).cloned();
            };
            let mut out = Vec::new();
            push_selected(&mut out, plan, value.as_ref()?.as_ref());
            Some(out)
        };
        keys.deletions(literal)
    }

    /// Returns the keys in which distinct rows of the source can collide, if the table has any.
    pub fn collated_keys(&self) -> Option<&CollatedKeys> {
        self.coarse_keys.as_ref().map(|keys| keys.collated.as_ref())
    }

    /// Returns a row's values in the [`Self::collated_keys`], as a [`crate::KeyChange`] has them.
    pub fn collated_values<B: AsRef<[u8]>>(&self, values: &[Option<B>]) -> Option<Vec<u8>> {
        Some(self.collated_keys()?.format_row(|out, position, plan| {
            if let Some(Some(value)) = values.get(position) {
                push_selected(out, plan, value.as_ref());
            }
        }))
    }

    /// Returns a writer that uses `LOAD DATA`, or `None` if the table's columns do not allow it.
    pub fn load_data_writer(&self) -> Option<LoadDataWriter> {
        if self.keeps_existing_rows {
            return None;
        }
        LoadDataWriter::new(&self.target, &self.columns, &self.assignments)
    }

    /// Returns whether each statement must be followed by [`Self::generated_check`].
    pub fn checks_generated_columns(&self) -> bool {
        self.generated_check.is_some()
    }

    /// Creates a writer for all columns that the target does not generate. Fails if a target column is
    /// missing or incompatible.
    pub fn new(source: &TableModel, target: &TableModel) -> Result<Self, WriteError> {
        Self::with_rules(source, target, &ValueRules::default())
    }

    /// Creates a writer that applies the rules for the table's values.
    pub fn with_rules(
        source: &TableModel,
        target: &TableModel,
        rules: &ValueRules,
    ) -> Result<Self, WriteError> {
        let (extended, extracted_values) = append_extracted_columns(source, target, &rules.extracted)?;
        let mut columns = plan_columns(&extended, target, rules)?;
        let extended = rules.as_received(extended, target);

        // The values of extracted columns are the same in every row.
        let mut row_suffix = Vec::new();
        let mut assignments = Vec::new();
        let mut extracted_literals = Vec::new();
        for (plan, value) in columns.iter().skip(source.columns.len()).zip(&extracted_values) {
            row_suffix.push(b',');
            let start = row_suffix.len();
            value.push_literal(&mut row_suffix, plan)?;

            let literal = row_suffix[start..].to_vec();
            let column = String::from_utf8_lossy(&plan.quoted);
            assignments.push(format!("{column}={}", String::from_utf8_lossy(&literal)));
            extracted_literals.push(literal);
        }

        // The following three need the plans of the generated columns too, so they are built before those are removed.
        let strict_mode = StrictModePolicy::for_table(&extended, target, &columns);
        let zone_search = ZoneSearch::for_table(source, target, source, &columns);
        let generated_check =
            GeneratedCheck::for_table(&extended, target).map(|check| LoadCheck::new(check, &columns));

        // The INSERT has the columns that the target does not generate.
        columns.retain(|plan| !plan.generated);
        let names: Vec<&[u8]> = columns.iter().map(|plan| plan.quoted.as_slice()).collect();
        let mut insert = format!("INSERT INTO {} (", target.name.quoted()).into_bytes();
        insert.extend_from_slice(&names.join(&b','));
        insert.extend_from_slice(b") VALUES ");
        let coarse_keys = CoarseKeys::detect(&extended, target, &columns);

        // The SELECT has the same columns as the INSERT, except for the extracted columns at the end, which the source
        // lacks.
        columns.truncate(columns.len() - extracted_values.len());
        let select = columns.iter().map(select_expression).collect::<Vec<_>>().join(",");

        Ok(LoadWriter {
            target: target.name.clone(),
            columns,
            select,
            insert,
            keeps_existing_rows: false,
            row_suffix,
            assignments,
            strict_mode,
            auto_datetimes: AutoDatetimes::for_table(&extended, target),
            coarse_keys,
            zone_search,
            generated_check,
            extracted_literals,
        })
    }

    /// Returns the select list with which rows must be read, such as `` `id`,`f`*1e0 ``.
    pub fn select_list(&self) -> &str {
        &self.select
    }

    /// Returns the position of a column in [`Self::select_list`], or `None` if the column is not written.
    pub fn position_of(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|plan| plan.name.eq_ignore_ascii_case(column))
    }

    /// Returns further items for the select list of a table with stored generated columns, each after a comma. Their values
    /// are for [`Self::take_offset`] and then [`Self::take_checked_row`].
    pub fn extra_select_items(&self) -> String {
        let stored = self.generated_check.iter().flat_map(|check| &check.stored).map(select_expression);
        let offset = self.zone_search.as_ref().map(ZoneSearch::offset_expression);
        stored.chain(offset).flat_map(|item| [",".to_owned(), item]).collect()
    }

    /// Writes long JSON numbers in a spelling that the target parses faster. This does not suit a dump file.
    pub fn respell_numbers(&mut self) {
        for plan in &mut self.columns {
            plan.respells_numbers = true;
        }
    }

    /// Removes the values of the stored generated columns from a row, and returns the row's conditions for
    /// [`Self::generated_check`]. `offset` is the writing session's UTC offset in minutes. Returns `None` if
    /// the table is not checked or a key value is NULL.
    pub fn take_checked_row<B: AsRef<[u8]>>(
        &self,
        values: &mut Vec<Option<B>>,
        offset: i16,
    ) -> Result<Option<CheckedRow>, WriteError> {
        let Some(check) = &self.generated_check else { return Ok(None) };
        let stored = values.split_off(values.len().saturating_sub(check.stored.len()));

        let mut row = CheckedRow::default();
        for (plan, position) in &check.key {
            match values.get(*position) {
                Some(Some(text)) => row.push_selected_key(plan, text.as_ref(), offset),
                // The key is NOT NULL on the target, so the target rejects this row and there is nothing to verify.
                Some(None) => return Ok(None),
                // A position beyond the selected values belongs to an extracted column.
                None => row.push_literal_key(plan, &self.extracted_literals[position - values.len()]),
            }
        }

        for (plan, text) in check.stored.iter().zip(&stored) {
            row.push_selected_value(plan, text.as_ref().map(AsRef::as_ref), offset)?;
        }
        Ok(Some(row))
    }

    /// Returns the statement that verifies the stored generated columns of these rows, if there are any. It
    /// must follow their INSERT and match no row.
    pub fn generated_check(&self, rows: &[CheckedRow]) -> Option<CheckStatement> {
        let load_check = self.generated_check.as_ref()?;
        let (key, _) = load_check.key.first()?;
        if rows.is_empty() {
            return None;
        }
        Some(load_check.check.loaded_statement(key, rows))
    }

    /// Removes the last value from a row and returns it as the UTC offset, in minutes, in which the row must
    /// be written. Fails if no offset reproduces the row's generated columns. Returns 0, and removes nothing,
    /// if these do not depend on the time zone.
    pub fn take_offset<B: AsRef<[u8]>>(&self, values: &mut Vec<Option<B>>) -> Result<i16, WriteError> {
        let Some(search) = &self.zone_search else { return Ok(0) };
        let minutes =
            values.pop().flatten().and_then(|text| std::str::from_utf8(text.as_ref()).ok()?.parse().ok());
        minutes.ok_or_else(|| search.not_found_error())
    }

    /// Returns the properties of a row that decide whether it is written in strict mode.
    pub fn strict_mode_needs<B: AsRef<[u8]>>(&self, values: &[Option<B>]) -> StrictModeNeeds {
        let mut needs = StrictModeNeeds::default();
        for (plan, text) in self.columns.iter().zip(values) {
            if let Some(text) = text {
                needs += self.strict_mode.needs_of_selected(plan, text.as_ref());
            }
        }
        needs
    }

    /// Returns the strict mode needs of an INSERT from a dump file that has `enum_zeros` ENUM values with
    /// index 0.
    pub fn dump_strict_mode_needs(&self, text: &[u8], enum_zeros: u64) -> StrictModeNeeds {
        self.strict_mode.needs_of_dump_statement(&self.columns, text, enum_zeros)
    }

    /// Returns how a statement with these needs must run. An unexpected warning count must stop the load.
    pub fn execution_mode(&self, needs: StrictModeNeeds) -> ExecutionMode {
        self.strict_mode.execution_mode(needs)
    }

    /// Formats the named columns of a row for a message, truncating long values.
    pub fn describe_row<B: AsRef<[u8]>>(&self, names: &[&str], values: &[Option<B>]) -> String {
        const MAX_VALUE_CHARS: usize = 40;
        let value = |plan: &ColumnPlan, value: &Option<B>| {
            let Some(stored) = value.as_ref().map(AsRef::as_ref) else { return "NULL".to_owned() };
            let decoded = plan.source_transcoder().to_utf8(stored);
            String::from_utf8_lossy(decoded.as_deref().unwrap_or(stored))
                .chars()
                .take(MAX_VALUE_CHARS)
                .collect()
        };
        let columns = self.columns.iter().zip(values);
        let wanted = columns.filter(|(plan, _)| names.iter().any(|n| n.eq_ignore_ascii_case(&plan.name)));
        wanted.map(|(plan, v)| format!("{} = {}", plan.name, value(plan, v))).collect::<Vec<_>>().join(", ")
    }

    /// Appends `INSERT INTO t (..) VALUES `.
    pub fn push_insert_header(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.insert);
    }

    /// Appends the parenthesised values of a row, after a comma unless it is the statement's first row. Fails
    /// if a value does not fit its target column.
    pub fn push_row<B: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        first: bool,
        values: &[Option<B>],
    ) -> Result<(), WriteError> {
        self.push_row_with_offset(out, first, values, 0)
    }

    /// Appends a row as [`Self::push_row`] does, for a session whose UTC offset is `offset` minutes.
    pub fn push_row_with_offset<B: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        first: bool,
        values: &[Option<B>],
        offset: i16,
    ) -> Result<(), WriteError> {
        check_row(&self.target, &self.columns, values)?;

        out.extend_from_slice(if first { b"(" } else { b",(" });
        for (i, (plan, value)) in self.columns.iter().zip(values).enumerate() {
            if i > 0 {
                out.push(b',');
            }
            match value {
                None => out.extend_from_slice(b"NULL"),
                Some(text) => {
                    let start = out.len();
                    push_selected(out, plan, text.as_ref());
                    if plan.target_kind == TypeKind::Timestamp {
                        shift_timestamp_literal(out, start, offset);
                    }
                }
            }
        }
        out.extend_from_slice(&self.row_suffix);
        out.push(b')');
        Ok(())
    }
}

/// Returns the select expression that reads a column without losing precision.
pub(crate) fn select_expression(plan: &ColumnPlan) -> String {
    let name = quote_identifier(&plan.name);
    match plan.source_kind {
        // The server prints only six digits of a FLOAT. Multiplying by one, unlike adding zero, keeps the
        // sign of -0.
        TypeKind::Float => format!("{name}*1e0"),
        // `+0` would convert through DOUBLE and corrupt SET values above 2^53.
        TypeKind::Bit | TypeKind::Enum | TypeKind::Set => format!("CAST({name} AS UNSIGNED)"),
        _ => name,
    }
}
