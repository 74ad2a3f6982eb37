//! Encodes a row change as SQL fragments.

use dm_binlog::Value;

use super::{
    fragments::{EncodedChange, FragmentRange, RowKind, SqlFragments, is_unchanged, push_bitmap},
    predicate::{push_exact_condition, push_json_value_condition, push_key_condition},
    row_writer::RowWriter,
};
use crate::{
    quote::quote_identifier,
    row::{
        change::{RowChange, RowImage},
        columns::{
            omitted_value::OmittedValue,
            plan::ColumnPlan,
            strict_mode::{StrictModeNeeds, is_valid_text},
        },
        error::WriteError,
        values::{json_numbers::is_json_expression, literal::push_value},
    },
};

/// How a change is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteMode {
    Normal,
    /// The change may have been applied before.
    Replay,
    /// Like `Replay`, for a DELETE of whichever row has the identity key.
    ReplayByKey,
    /// The columns that the after image omits get the source's defaults, as in an INSERT.
    ResetOmitted,
}

impl RowWriter {
    /// Appends the SQL fragments of a change to `out` and returns their indexes. Fails, leaving `out`
    /// unchanged, if a value does not fit the target or an image lacks a required column.
    pub fn encode(
        &self,
        out: &mut SqlFragments,
        change: RowChange<'_, '_>,
    ) -> Result<EncodedChange, WriteError> {
        self.encode_with_mode(out, change, WriteMode::Normal)
    }

    /// Encodes an UPDATE that also resets the columns which its after image omits to their defaults.
    pub fn encode_resetting_omitted(
        &self,
        out: &mut SqlFragments,
        change: RowChange<'_, '_>,
    ) -> Result<EncodedChange, WriteError> {
        self.encode_with_mode(out, change, WriteMode::ResetOmitted)
    }

    /// Encodes a change in the given mode. On an error, `out` is unchanged.
    pub(crate) fn encode_with_mode(
        &self,
        out: &mut SqlFragments,
        change: RowChange<'_, '_>,
        mode: WriteMode,
    ) -> Result<EncodedChange, WriteError> {
        let text_length = out.text.len();
        let fragment_count = out.ends.len();

        let written = match change {
            RowChange::Insert { after } => self.push_fragments(out, RowKind::Insert, None, Some(after), mode),
            RowChange::Update { before, after } => {
                // A partial image may have had only excluded columns. An UPDATE needs an assignment, so it then sets
                // the values that the row already has.
                let is_empty = mode == WriteMode::Normal && self.is_emptied_by_exclusion(after);
                let after = if is_empty { before } else { after };
                self.push_fragments(out, RowKind::Update, Some(before), Some(after), mode)
            }
            RowChange::Delete { before } => {
                self.push_fragments(out, RowKind::Delete, Some(before), None, mode)
            }
        };
        if written.is_err() {
            out.truncate(text_length, fragment_count);
        }
        written
    }

    /// Returns whether the table has excluded columns, and an image has no other value to write.
    fn is_emptied_by_exclusion(&self, image: RowImage<'_, '_>) -> bool {
        !self.excluded.is_empty()
            && self.columns.iter().zip(image).all(|(plan, value)| plan.generated || value.is_none())
    }

    /// Appends the conditions, column bitmaps, values and auxiliary statements of a change. On an error,
    /// `out` may contain some of them.
    fn push_fragments(
        &self,
        out: &mut SqlFragments,
        kind: RowKind,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
        mode: WriteMode,
    ) -> Result<EncodedChange, WriteError> {
        for image in [before, after].into_iter().flatten() {
            self.check_column_count(image)?;
        }
        let is_replay = matches!(mode, WriteMode::Replay | WriteMode::ReplayByKey);
        let resets_omitted = mode == WriteMode::ResetOmitted;
        let is_update = kind == RowKind::Update;
        let begin = out.text.len();

        // The first fragments find the row: by its key, by its other columns, and among the rows of a statement.
        let key = out.next_index();
        self.push_identity_condition(&mut out.text, before, after)?;
        // In a replay, the row may already be deleted, and the target's coarser key could then match another row. The
        // condition therefore also compares the key as the source does.
        if is_replay
            && before.is_some()
            && let Some(keys) = &self.coarse_keys
            && let Some(identity) = &self.identity
        {
            keys.push_source_conditions(&mut out.text, identity, |i, plan| {
                key_literal(plan, column_value(before, i))
            });
        }
        out.end_fragment();
        let key_bytes = out.text.len() - begin;

        let extra_condition = out.next_index();
        if let Some(before) = before
            && mode != WriteMode::ReplayByKey
        {
            if is_replay && let Some(condition) = self.nullable_key_condition(before)? {
                out.text.extend_from_slice(&condition);
            } else {
                self.push_full_row_condition(&mut out.text, before)?;
            }
        }
        out.end_fragment();

        let lookup = out.next_index();
        // A scan must find every row, but a replayed change may match none, so it gets no number and joins no scan.
        let number =
            if is_replay && self.is_keyless() { None } else { self.push_lookup(out, before, after)? };

        // Two bitmaps follow: the columns that have a value, and those of them that change.
        // An INSERT writes the source's defaults for the columns that its image omits.
        let gets_default = |i: usize| {
            (kind == RowKind::Insert || resets_omitted)
                && self.columns[i].omitted_value != OmittedValue::Generated
        };
        let is_written = |i: usize| {
            let has_value = column_value(after, i).is_some() || gets_default(i);
            after.is_some() && has_value && !self.columns[i].generated
        };
        let included = out.next_index();
        let values_written = push_bitmap(&mut out.text, self.columns.len(), is_written);
        out.end_fragment();

        let changed = out.next_index();
        // A verified generated column has to be computed from the source's values, also where a filter has skipped an
        // earlier change of the row. With such a column, all columns outside the unique keys are therefore set.
        let is_always_set = |i: usize| {
            self.columns[i].unreliable || (self.generated_check.is_some() && !self.key_columns.contains(&i))
        };
        let is_changed = |i: usize| !is_unchanged(column_value(before, i), column_value(after, i));
        let must_set = |i: usize| is_written(i) && (is_always_set(i) || is_changed(i));
        let changed_count = push_bitmap(&mut out.text, self.columns.len(), must_set);
        out.end_fragment();

        // Each written value is a fragment of its own.
        let values = out.next_index();
        let mut needs = StrictModeNeeds::default();
        for (i, (plan, value)) in self.columns.iter().zip(after.unwrap_or_default()).enumerate() {
            if !is_written(i) {
                continue;
            }
            match (value, &plan.omitted_value) {
                (Some(value), _) => {
                    plan.check_value(value).map_err(|error| error.with_row_key(out.get(key)))?;
                    needs += self.strict_mode.needs_of_value(plan, value);
                    push_value(&mut out.text, plan, value)?;
                }
                (None, OmittedValue::Null) => out.text.extend_from_slice(b"NULL"),
                (None, OmittedValue::Default(text)) => out.text.extend_from_slice(text),
                (None, OmittedValue::Generated | OmittedValue::Unknown) => {
                    return Err(self.missing_column_error(i));
                }
            }

            out.end_fragment();
        }

        // The last fragments belong to other statements, which run before and after that of the change.
        let statements = match (before, &self.coarse_keys) {
            (Some(before), _) => {
                self.cascade_statements([out.get(key), out.get(extra_condition)], before, after)?
            }
            (None, Some(keys)) if is_replay => {
                keys.deletions(|i, plan| key_literal(plan, column_value(after, i)))
            }
            (None, _) => Vec::new(),
        };
        let preparations = FragmentRange { first: out.next_index(), count: statements.len() };
        for statement in &statements {
            out.text.extend_from_slice(statement);
            out.end_fragment();
        }

        let checked = match (&self.generated_check, after) {
            (Some(check), Some(after)) => check.logged_row(&self.columns, before, after)?,
            _ => None,
        };
        let check = checked.as_ref().map(|_| out.next_index());
        for fragment in checked.iter().flat_map(|row| [&row.key, &row.values]) {
            out.text.extend_from_slice(fragment);
            out.end_fragment();
        }

        // A multi-row UPDATE sets values with CASE, which warns differently, so an UPDATE that writes ENUM index 0
        // needs its own statement. So does an UPDATE that resets omitted columns.
        let needs_plain_update = is_update && (resets_omitted || needs.has_enum_zeros());
        let is_excluded_from_scan = self.is_keyless() && before.is_some() && number.is_none();
        let standalone = self.needs_own_statement(kind, before, after)
            || needs_plain_update
            || is_excluded_from_scan
            || !statements.is_empty();

        // A multi-row UPDATE repeats `WHEN key THEN` for each column, or a checksum and a share of its expression.
        let selection_bytes =
            self.key_list.as_ref().map_or(0, |key| key.operand().len() / 2) + key_bytes + 16;
        let repeated_bytes = if is_update { values_written * selection_bytes } else { 0 };
        let check_bytes = checked.map_or(0, |row| row.bytes());
        let bytes = out.text.len() - begin + repeated_bytes + self.auto_datetimes.bytes() + check_bytes + 32;

        Ok(EncodedChange {
            kind,
            key,
            extra_condition,
            number,
            lookup,
            has_expression: is_update
                && !self.is_keyless()
                && (values..values + values_written).any(|value| is_json_expression(out.get(value))),
            changes_unique_key: is_update && self.key_columns.iter().any(|&i| is_changed(i)),
            values,
            included,
            changed,
            changed_count,
            preparations,
            removals: FragmentRange::default(),
            check,
            standalone,
            is_replay,
            needs,
            bytes,
        })
    }

    /// Appends the fragments by which a statement for many rows finds the changed row, and returns the row's number.
    fn push_lookup(
        &self,
        out: &mut SqlFragments,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> Result<Option<i128>, WriteError> {
        if let Some((scan, before)) = self.scan.as_ref().zip(before) {
            return Ok(scan.encode(out, &self.columns, before)?.map(i128::from));
        }

        // Only the check of generated columns has to find an inserted row, so an INSERT otherwise needs no lookup.
        let image = if self.generated_check.is_some() { before.or(after) } else { before };
        let Some((key, image)) = self.key_list.as_ref().zip(image) else { return Ok(None) };
        let number = key.encode(&mut out.text, &self.columns, image)?;
        out.end_fragment();
        Ok(number)
    }

    /// Returns the foreign key actions that the worker performs for an UPDATE or DELETE of the row with `conditions`.
    fn cascade_statements(
        &self,
        conditions: [&[u8]; 2],
        before: RowImage<'_, '_>,
        after: Option<RowImage<'_, '_>>,
    ) -> Result<Vec<Vec<u8>>, WriteError> {
        let Some(cascades) = &self.cascades else { return Ok(Vec::new()) };

        let conditions: Vec<_> = conditions.into_iter().filter(|condition| !condition.is_empty()).collect();
        let mut assignments = Vec::new();
        for (i, plan) in self.columns.iter().enumerate() {
            if let Some(value) = column_value(after, i)
                && !is_unchanged(before[i], Some(value))
            {
                let mut literal = Vec::new();
                push_value(&mut literal, plan, &value)?;
                assignments.push((quote_identifier(&plan.name.to_lowercase()), literal));
            }
        }

        let table = self.target().quoted();
        let condition = conditions.join(b" AND ".as_slice());
        cascades.statements(&table, &condition, after.map(|_| assignments)).ok_or_else(|| WriteError::Value {
            table,
            column: "(foreign keys)".to_owned(),
            reason:
                "the foreign key cascades have too many paths to preserve the ON UPDATE CURRENT_TIMESTAMP \
             columns of the child tables; remove that attribute on the target"
                    .to_owned(),
        })
    }

    /// Returns whether a change could interfere with other rows in a multi-row statement.
    fn needs_own_statement(
        &self,
        kind: RowKind,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> bool {
        // The rows of one INSERT are inserted in their order, so they cannot interfere with each other.
        if kind == RowKind::Insert {
            return false;
        }

        let changes = |i: usize| !is_unchanged(column_value(before, i), column_value(after, i));
        // A statement for several rows sets only changed columns. A generated column may change with the time zone
        // alone, so such an UPDATE needs its own statement, which sets every column.
        let recomputes = || {
            self.needs_offsets() && (0..self.columns.len()).any(|i| self.columns[i].generated && changes(i))
        };
        kind == RowKind::Update && (self.identity.iter().flatten().any(|&i| changes(i)) || recomputes())
    }

    /// Appends the condition on the identity key, from the before image or, for an INSERT, the after image.
    pub(crate) fn push_identity_condition(
        &self,
        out: &mut Vec<u8>,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> Result<(), WriteError> {
        let Some(image) = before.or(after) else { return Ok(()) };

        for (n, &i) in self.identity.as_deref().unwrap_or_default().iter().enumerate() {
            let value = match &image[i] {
                Some(value) => value,
                // The target generates the key, and an INSERT needs no condition.
                None if before.is_none() => return Ok(()),
                None => return Err(self.missing_column_error(i)),
            };
            if n > 0 {
                out.extend_from_slice(b" AND ");
            }
            push_key_condition(out, &self.columns[i], value)?;
        }
        Ok(())
    }

    /// Appends exact conditions on the columns that the key does not determine, if the writer matches full
    /// rows. Generated and unreliable columns are skipped. For a table without a key, the text may end with
    /// ORDER BY.
    pub(crate) fn push_full_row_condition(
        &self,
        out: &mut Vec<u8>,
        before: RowImage<'_, '_>,
    ) -> Result<(), WriteError> {
        if !self.matches_full_row {
            return Ok(());
        }

        let key = self.identity.as_deref().unwrap_or_default();
        let mut needs_and = false;
        let mut order_by = Vec::new();
        for (i, (plan, value)) in self.columns.iter().zip(before).enumerate() {
            // The key condition matches text only by collation, but other key columns exactly.
            let is_covered_by_key = key.contains(&i) && !plan.target_kind.is_text();
            // Servers print a document in different ways, and with a key a change that finds no row does not stop the
            // task. A JSON value in a text column is therefore not compared, because the change could be lost silently.
            let is_printed_json =
                !key.is_empty() && plan.target_kind.is_text() && matches!(value, Some(Value::Json(_)));
            if plan.generated || plan.unreliable || is_covered_by_key || is_printed_json {
                continue;
            }
            let value: &Value<'_> = match value {
                Some(value) => value,
                // Without this column, the condition might match another shard's row.
                None => return Err(self.missing_column_error(i)),
            };

            if needs_and {
                out.extend_from_slice(b" AND ");
            }
            needs_and = true;

            // No index supports the exact comparison of text, so an indexed column is also compared by its collation.
            // That comparison is omitted for invalid text, which could make it fail.
            if plan.target_kind.is_text()
                && self.scan.as_ref().is_some_and(|scan| scan.is_indexed(i))
                && matches!(value, Value::Bytes(text) if is_valid_text(plan, text))
            {
                push_key_condition(out, plan, value)?;
                out.extend_from_slice(b" AND ");
            }
            let is_tolerant = push_json_value_condition(out, plan, value)?;
            if !is_tolerant {
                push_exact_condition(out, plan, value)?;
            } else if self.is_keyless() {
                let separator: &[u8] = if order_by.is_empty() { b" ORDER BY " } else { b"," };
                order_by.extend_from_slice(separator);
                push_exact_condition(&mut order_by, plan, value)?;
                order_by.extend_from_slice(b" DESC");
            }
        }

        for condition in &self.default_conditions {
            if needs_and {
                out.extend_from_slice(b" AND ");
            }
            needs_and = true;
            out.extend_from_slice(condition.as_bytes());
        }

        // Prefer the row with the same JSON text among rows with equal values.
        out.extend_from_slice(&order_by);
        Ok(())
    }
}

fn column_value<'v>(image: Option<RowImage<'_, 'v>>, column: usize) -> Option<Value<'v>> {
    image.and_then(|image| image[column])
}

/// Returns the SQL literal of a key value, or `None` if it is NULL or missing. A corrupt value fails when the
/// row itself is written.
fn key_literal(plan: &ColumnPlan, value: Option<Value<'_>>) -> Option<Vec<u8>> {
    let value = value.filter(|value| !matches!(value, Value::Null))?;
    let mut literal = Vec::new();
    push_value(&mut literal, plan, &value).ok()?;
    Some(literal)
}
