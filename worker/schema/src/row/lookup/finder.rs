//! Builds a condition that finds a changed row on both the source and the target.

use dm_binlog::{ColumnHint, TableMap, Value};

use crate::{
    model::{TableModel, TypeKind},
    quote::{push_quoted_bytes, quote_identifier},
    row::{
        TextReading, ValueRules,
        change::RowImage,
        columns::plan::{ColumnPlan, StringEncoding, plan_columns},
        error::WriteError,
        values::{byte_literal::introducer, literal::push_value},
        writer::{fragments::is_unchanged, predicate::push_key_condition},
    },
};

/// The bit in a column mask that means that the row was inserted or deleted. See
/// [`RowFinder::changed_columns`].
pub const ROW_EXISTENCE_BIT: u64 = 1 << 63;

/// Returns the bit of a column in a column mask. In tables with more than 63 columns, several columns share a
/// bit.
pub(crate) fn column_bit(column: usize) -> u64 {
    1 << (column % 63)
}

/// One column of the key by which a [`RowFinder`] finds rows.
#[derive(Debug, Clone)]
struct FinderColumn {
    /// The position of the column in a row image.
    index: usize,
    plan: ColumnPlan,
    /// The members of an ENUM column.
    labels: Vec<String>,
}

/// Turns the key of a row image into a condition that finds the row on the source and on the target.
///
/// Text is compared by its exact characters, because the servers may use different collations.
#[derive(Debug, Clone)]
pub struct RowFinder {
    table: String,
    key: Vec<FinderColumn>,
    hints: Vec<ColumnHint>,
    /// The mask of the columns on which it depends whether the target has a row.
    condition_mask: u64,
}

impl RowFinder {
    /// Creates a finder, or returns `None` if no key identifies rows exactly. The caller must copy the
    /// target's `utf8_only` to `source`.
    pub fn new(source: &TableModel, rules: &ValueRules) -> Option<Self> {
        let all = plan_columns(source, source, &ValueRules::default()).ok()?;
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
            let column = &source.columns[index];
            if rules.reading_of(column) == TextReading::KeepBytes {
                // The servers have the same bytes, but take them for different characters.
                plan.encoding = StringEncoding::Binary;
            } else if plan.source_kind.is_text()
                && !source.utf8_only
                && let Some(charset) = &column.charset
            {
                plan.encoding = StringEncoding::Introduced(introducer(charset));
            }
            key.push(FinderColumn { index, plan, labels: column.ty.labels.clone() });
        }

        Some(Self { table: source.name.quoted(), key, hints: source.column_hints(), condition_mask: 0 })
    }

    /// Makes a change of the columns in `mask`, which a row condition uses, count as an INSERT or a DELETE.
    #[must_use]
    pub fn with_condition_mask(self, mask: u64) -> Self {
        Self { condition_mask: mask, ..self }
    }

    /// Returns the names of the key columns.
    pub fn key_columns(&self) -> impl Iterator<Item = &str> {
        self.key.iter().map(|column| column.plan.name.as_str())
    }

    /// Returns the column hints for decoding row events.
    pub fn hints(&self) -> &[ColumnHint] {
        &self.hints
    }

    /// Returns whether a TABLE_MAP event matches `source` up to the last key column. Later columns may have
    /// been added or dropped since the event.
    pub fn key_matches_map(&self, source: &TableModel, map: &TableMap) -> bool {
        let needed = self.key.iter().map(|column| column.index + 1).max().unwrap_or(0);
        if map.columns.len() < needed {
            return false;
        }

        let mut head = source.clone();
        head.columns.truncate(needed);
        let first = TableMap { columns: map.columns[..needed].into(), ..map.clone() };
        head.verify_against(&first).is_ok()
    }

    /// Appends the condition on the key of `image`. Columns that the image omits are taken from `fallback`,
    /// the before image of an UPDATE.
    ///
    /// # Errors
    /// Fails if a key column is missing from both images.
    pub fn push_condition(
        &self,
        out: &mut Vec<u8>,
        image: RowImage<'_, '_>,
        fallback: Option<RowImage<'_, '_>>,
    ) -> Result<(), WriteError> {
        for (n, FinderColumn { index, plan, labels }) in self.key.iter().enumerate() {
            let in_fallback = || fallback.and_then(|fallback| fallback.get(*index).copied().flatten());
            let value = image.get(*index).copied().flatten().or_else(in_fallback);
            let value = value.ok_or_else(|| WriteError::ImageNotFull {
                table: self.table.clone(),
                column: plan.name.clone(),
            })?;

            if n > 0 {
                out.extend_from_slice(b" AND ");
            }

            // ENUM indexes may differ between the source and the target, but labels do not, so the label is compared.
            if let Some(label) = enum_label(labels, &value) {
                out.extend_from_slice(&plan.quoted);
                out.extend_from_slice(b"=_utf8mb4");
                push_quoted_bytes(out, label.as_bytes());
                continue;
            }

            push_key_condition(out, plan, &value)?;
            if !plan.source_kind.is_text() {
                continue;
            }

            let name = quote_identifier(&plan.name);
            if plan.encoding == StringEncoding::Binary {
                out.extend_from_slice(format!(" AND CAST({name} AS BINARY)=").as_bytes());
                push_value(out, plan, &value)?;
            } else {
                out.extend_from_slice(
                    format!(" AND CAST(CONVERT({name} USING utf8mb4) AS BINARY)=CAST(CONVERT(").as_bytes(),
                );
                push_value(out, plan, &value)?;
                out.extend_from_slice(b" USING utf8mb4) AS BINARY)");
            }
        }
        Ok(())
    }

    /// Returns a bit mask of the columns that an UPDATE changes. If the images have a different column count,
    /// all columns count as changed.
    pub fn changed_columns(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> u64 {
        if before.len() != after.len()
            || before.len() != self.hints.iter().filter(|hint| !hint.hidden).count()
        {
            return if self.condition_mask == 0 { !ROW_EXISTENCE_BIT } else { !0 };
        }

        let mut changed = 0;
        for (column, (old, new)) in before.iter().zip(after).enumerate() {
            if !is_unchanged(*old, *new) {
                changed |= column_bit(column);
            }
        }
        if changed & self.condition_mask == 0 { changed } else { !0 }
    }

    /// Returns whether an UPDATE changes the row's key.
    pub fn changes_key(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        self.key.iter().any(|column| {
            let i = column.index;
            matches!(after.get(i), Some(Some(_))) && !is_unchanged(before[i], after[i])
        })
    }
}

/// Returns the label of an ENUM value, or `None` for other values and for labels that are not known exactly.
fn enum_label<'a>(labels: &'a [String], value: &Value<'_>) -> Option<&'a String> {
    let Value::Enum(number) = value else { return None };
    let label = labels.get(usize::from(*number).checked_sub(1)?)?;
    // The server may have printed another character as `?`, and that label would match no row.
    if label.contains(['?', char::REPLACEMENT_CHARACTER]) { None } else { Some(label) }
}
