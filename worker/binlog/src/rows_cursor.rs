//! Walking the rows of a row event.

use crate::error::DecodeError;
use crate::reader::Reader;
use crate::rows_image::{ColumnPlan, ColumnSet, read_image};
use crate::rows_partial::read_partial_image;
use crate::table_map::TableMap;
use crate::value::Value;

/// What a table's definition knows of a column and its events may not tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ColumnHint {
    /// UNSIGNED; used when the table map has no signedness (MariaDB's default).
    pub unsigned: bool,
    /// Fraction digits of a temporal column in the form before MySQL 5.6.
    pub old_temporal_decimals: u8,
    /// The server has added the column for its own use. Rows end before the first such column.
    pub hidden: bool,
}

/// One changed row: values by column, `None` for a column that is not in the image.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Row<'r> {
    /// The row before the change, of UPDATE and DELETE.
    pub before: Option<Vec<Option<Value<'r>>>>,
    /// The row after the change, of WRITE and UPDATE.
    pub after: Option<Vec<Option<Value<'r>>>>,
}

/// Walks the rows of one event, reusing its buffers.
#[derive(Debug)]
pub struct RowCursor<'r> {
    reader: Reader<'r>,
    plan: Vec<ColumnPlan>,
    /// The number of columns before the first hidden one.
    visible: usize,
    before: Option<&'r ColumnSet>,
    after: Option<&'r ColumnSet>,
    /// After images may hold parts of values only.
    partial: bool,
    /// The event holds one row that takes no bytes, and it has not been returned yet.
    empty_row: bool,
    row: Row<'r>,
    /// There is nothing to walk.
    error: Option<DecodeError>,
}

impl<'r> RowCursor<'r> {
    pub(crate) fn new(
        reader: Reader<'r>,
        table: &'r TableMap,
        (before, after): (Option<&'r ColumnSet>, Option<&'r ColumnSet>),
        partial: bool,
        hints: &[ColumnHint],
        error: Option<DecodeError>,
    ) -> Self {
        let plan = table
            .columns
            .iter()
            .enumerate()
            .map(|(i, column)| {
                let hint = hints.get(i).copied().unwrap_or_default();
                ColumnPlan {
                    kind: column.kind,
                    unsigned: column.unsigned.unwrap_or(hint.unsigned),
                    old_decimals: hint.old_temporal_decimals,
                }
            })
            .collect();
        let image = |set: Option<&ColumnSet>| set.map(|_| Vec::with_capacity(table.columns.len()));
        let row = Row { before: image(before), after: image(after) };
        // With minimal images MySQL logs `INSERT INTO t () VALUES ()` without any column. It rejects a statement that
        // would add a second row of this kind to the event.
        let empty_row = reader.is_empty() && before.is_none() && after.is_some_and(|set| set.present() == 0);
        let visible =
            hints.iter().position(|hint| hint.hidden).unwrap_or(usize::MAX).min(table.columns.len());
        Self { reader, plan, visible, before, after, partial, empty_row, row, error }
    }

    /// The next row; `None` after the last. After an error the cursor is of no more use.
    pub fn advance(&mut self) -> Result<Option<&Row<'r>>, DecodeError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if std::mem::take(&mut self.empty_row) {
            self.row.after = Some(vec![None; self.visible]);
            return Ok(Some(&self.row));
        }
        if self.reader.is_empty() {
            return Ok(None);
        }
        let at = self.reader.offset();
        if let (Some(set), Some(values)) = (self.before, self.row.before.as_mut()) {
            read_image(&mut self.reader, &self.plan, set, values)?;
        }
        if let (Some(set), Some(values)) = (self.after, self.row.after.as_mut()) {
            if self.partial {
                let before = self.row.before.as_deref().unwrap_or_default();
                read_partial_image(&mut self.reader, &self.plan, set, before, values)?;
            } else {
                read_image(&mut self.reader, &self.plan, set, values)?;
            }
        }
        if self.reader.offset() == at {
            // No column in any image: the row takes no bytes, so what is left cannot be rows.
            return Err(DecodeError::invalid(at, "row image: bytes behind rows without columns"));
        }
        for image in [&mut self.row.before, &mut self.row.after].into_iter().flatten() {
            image.truncate(self.visible);
        }
        Ok(Some(&self.row))
    }
}
