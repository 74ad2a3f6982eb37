//! Writes the ENUM column of a shard to a text column, while the shards of a merged table change between these types.

use dm_binlog::Value;

use super::capacity::{is_charset_subset, text_fits};
use crate::{
    model::{Column, ColumnType, TableModel, TypeKind},
    row::writer::row_writer::RowWriter,
};

impl Column {
    /// Returns a text column for the labels of this ENUM column, if `target` is a text column that holds them all.
    pub(crate) fn enum_as_text(&self, target: &Self) -> Option<Self> {
        if self.ty.kind != TypeKind::Enum || !target.ty.kind.is_text() || target.is_generated() {
            return None;
        }

        let labels = &self.ty.labels;
        let length = u32::try_from(labels.iter().map(|label| label.chars().count()).max()?).ok()?;
        let charset = if labels.iter().all(|label| label.is_ascii()) { "ascii" } else { "utf8mb4" };

        // `SHOW CREATE TABLE` prints `?` for some characters, so a label with `?` may not be the real text.
        let is_exact = !labels.iter().any(|label| label.contains(['?', char::REPLACEMENT_CHARACTER]));
        let fits = text_fits(&target.ty, length.into(), u64::from(length) * 4)
            && is_charset_subset(charset, target.charset.as_deref()?);
        if !is_exact || !fits {
            return None;
        }

        Some(Self {
            ty: ColumnType { length: Some(length), ..ColumnType::plain(TypeKind::Char) },
            charset: Some(charset.to_owned()),
            collation: None,
            ..self.clone()
        })
    }
}

impl TableModel {
    /// Returns this shard with text columns in place of the ENUM columns that `target` stores as text.
    #[must_use]
    pub fn with_enums_as_text(&self, target: &Self) -> Self {
        let convert = |column: &Column| column.enum_as_text(target.column(&column.name)?);
        let columns =
            self.columns.iter().map(|column| convert(column).unwrap_or_else(|| column.clone())).collect();
        Self { columns, ..self.clone() }
    }
}

impl RowWriter {
    /// Makes [`Self::convert_image`] replace ENUM values by their labels. The writer must have been created for
    /// `source.with_enums_as_text(..)`.
    pub fn write_enums_as_text(&mut self, source: &TableModel) {
        self.enum_labels.clear();
        for (position, (column, plan)) in source.columns.iter().zip(&self.columns).enumerate() {
            if column.ty.kind != plan.source_kind {
                self.enum_labels.push((position, column.ty.labels.clone()));
            }
        }
    }

    /// Replaces the values of the ENUM columns that are written as text by their labels.
    pub(crate) fn replace_enums<'a>(&'a self, image: &mut [Option<Value<'a>>]) {
        for (position, labels) in &self.enum_labels {
            if let Some(Some(value)) = image.get_mut(*position)
                && let Value::Enum(index) = *value
            {
                // Index 0 is the error value, whose text is empty.
                let label = usize::from(index).checked_sub(1).and_then(|n| labels.get(n));
                *value = Value::Bytes(label.map_or("", |label| label.trim_end_matches(' ')).as_bytes());
            }
        }
    }
}
