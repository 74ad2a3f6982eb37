//! Which row a change of the source is about, in words that source and target understand alike.

use dm_binlog::{ColumnHint, TableMap, Value};

use super::byte_literal::introducer;
use super::change::RowImage;
use super::error::WriteError;
use super::pieces::same;
use super::plan::{Bytes, ColumnPlan, plans};
use super::predicate::push_key_condition;
use crate::model::{TableModel, TypeKind};
use crate::quote::quote_identifier;

/// Bit of [`RowFinder::touched`] for the row itself: it came, or it went.
pub const ROW_ITSELF: u64 = 1 << 63;

/// The bit of a column; columns far to the right share theirs.
pub(super) fn column_bit(column: usize) -> u64 {
    1 << (column % 63)
}

/// Turns the key of row images into a condition that finds the row at either end.
///
/// Text is compared by its characters, not by its collation: the ends may have different ones.
#[derive(Debug, Clone)]
pub struct RowFinder {
    table: String,
    key: Vec<(usize, ColumnPlan)>,
    labels: Vec<Vec<String>>,
    hints: Vec<ColumnHint>,
}

impl RowFinder {
    /// `None` for a table without a key that tells its rows apart exactly. Set `utf8_only` of the model where the target has it.
    pub fn new(source: &TableModel) -> Option<Self> {
        let all = plans(source, source).ok()?;
        let (_, columns) = source.identity_key()?;
        let mut key = Vec::new();
        for index in columns {
            let mut plan = all.get(index)?.clone();
            if matches!(
                plan.source_kind,
                TypeKind::Float | TypeKind::Double | TypeKind::Set | TypeKind::Json | TypeKind::Geometry
            ) {
                return None;
            }
            if let (true, Some(charset)) =
                (plan.source_kind.is_text() && !source.utf8_only, &source.columns[index].charset)
            {
                plan.bytes = Bytes::Introduced(introducer(charset));
            }
            key.push((index, plan));
        }
        let labels = key.iter().map(|(i, _)| source.columns[*i].ty.labels.clone()).collect();
        Some(Self { table: source.name.quoted(), key, labels, hints: source.column_hints() })
    }

    /// Names of the key's columns.
    pub fn key_columns(&self) -> impl Iterator<Item = &str> {
        self.key.iter().map(|(_, plan)| plan.name.as_str())
    }

    /// What decoding the rows needs.
    pub fn hints(&self) -> &[ColumnHint] {
        &self.hints
    }

    /// Whether rows with this map have the key where it is now: the table may have got or lost columns behind it since.
    pub fn fits(&self, source: &TableModel, map: &TableMap) -> bool {
        let needed = self.key.iter().map(|(i, _)| i + 1).max().unwrap_or(0);
        if map.columns.len() < needed {
            return false;
        }
        let mut head = source.clone();
        head.columns.truncate(needed);
        let first = TableMap { columns: map.columns[..needed].into(), ..map.clone() };
        head.verify_against(&first).is_ok()
    }

    /// Appends the condition. An UPDATE's after image may leave out what it does not change: `rest` has it then.
    ///
    /// # Errors
    /// Neither image has a column of the key.
    pub fn condition(
        &self,
        out: &mut Vec<u8>,
        image: RowImage<'_, '_>,
        rest: Option<RowImage<'_, '_>>,
    ) -> Result<(), WriteError> {
        for (n, ((index, plan), labels)) in self.key.iter().zip(&self.labels).enumerate() {
            let in_rest = || rest.and_then(|rest| rest.get(*index).copied().flatten());
            let value = image.get(*index).copied().flatten().or_else(in_rest);
            let value = value.ok_or_else(|| WriteError::ImageNotFull {
                table: self.table.clone(),
                column: plan.name.clone(),
            })?;
            if n > 0 {
                out.extend_from_slice(b" AND ");
            }
            // Numbers of members may differ between the ends, their names do not.
            if let Some(label) = member(labels, &value) {
                out.extend_from_slice(&plan.quoted);
                out.extend_from_slice(b"=_utf8mb4");
                crate::quote::push_quoted_bytes(out, label.as_bytes());
                continue;
            }
            push_key_condition(out, plan, &value)?;
            if plan.source_kind.is_text() {
                let name = quote_identifier(&plan.name);
                out.extend_from_slice(
                    format!(" AND CAST(CONVERT({name} USING utf8mb4) AS BINARY)=CAST(CONVERT(").as_bytes(),
                );
                super::literal::push_value(out, plan, &value)?;
                out.extend_from_slice(b" USING utf8mb4) AS BINARY)");
            }
        }
        Ok(())
    }

    /// Bits of the columns that an UPDATE changes. Those of another definition count for all.
    pub fn touched(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> u64 {
        if before.len() != after.len()
            || before.len() != self.hints.iter().filter(|hint| !hint.hidden).count()
        {
            return !ROW_ITSELF;
        }
        let changed = before.iter().zip(after).enumerate().filter(|(_, (b, a))| !same(**b, **a));
        changed.fold(0, |bits, (column, _)| bits | column_bit(column))
    }

    /// Whether an UPDATE gives the row another key.
    pub fn moves(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        let at = |image: RowImage<'_, '_>, i: usize| image.get(i).copied().flatten().is_some();
        self.key.iter().any(|(i, _)| at(after, *i) && !same(before[*i], after[*i]))
    }
}

fn member<'a>(labels: &'a [String], value: &Value<'_>) -> Option<&'a String> {
    match value {
        Value::Enum(number) => {
            // The server may have printed another character as `?`, and that label would find no row at either end.
            labels
                .get(usize::from(*number).checked_sub(1)?)
                .filter(|label| !label.contains(['?', char::REPLACEMENT_CHARACTER]))
        }
        _ => None,
    }
}
