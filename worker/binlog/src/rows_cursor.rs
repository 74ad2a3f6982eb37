//! Iterates over the rows of a row event.

use crate::error::DecodeError;
use crate::reader::Reader;
use crate::rows_image::{ColumnPlan, ColumnSet, read_image};
use crate::rows_partial::read_partial_image;
use crate::table_map::TableMap;
use crate::value::Value;

/// Facts about a column that come from the table definition, because the binlog may lack them.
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

/// A cursor over the rows of one event, which reuses its buffers.
#[derive(Debug)]
pub struct RowCursor<'r> {
    reader: Reader<'r>,
    plan: Vec<ColumnPlan>,
    /// The number of columns before the first hidden one.
    visible: usize,
    before: Option<&'r ColumnSet>,
    after: Option<&'r ColumnSet>,
    /// Whether the after images may contain partial JSON updates.
    partial: bool,
    /// The event holds one row that takes no bytes, and it has not been returned yet.
    empty_row: bool,
    row: Row<'r>,
    /// The event's deferred error, which is returned instead of any row.
    error: Option<DecodeError>,
}

impl<'r> RowCursor<'r> {
    /// Creates a cursor over the row images in `reader`. `before` and `after` are the columns present in each
    /// image. If `error` is set, the cursor returns only that error.
    pub(crate) fn new(
        reader: Reader<'r>,
        table: &'r TableMap,
        before: Option<&'r ColumnSet>,
        after: Option<&'r ColumnSet>,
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
        let empty_row =
            reader.is_empty() && before.is_none() && after.is_some_and(|set| set.present_count() == 0);

        let visible =
            hints.iter().position(|hint| hint.hidden).unwrap_or(usize::MAX).min(table.columns.len());
        Self { reader, plan, visible, before, after, partial, empty_row, row, error }
    }

    /// Decodes and returns the next row, or `None` after the last row. The cursor is unusable after an error.
    pub fn advance(&mut self) -> Result<Option<&Row<'r>>, DecodeError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if self.empty_row {
            self.empty_row = false;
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
            // A row without columns takes no bytes, so the remaining bytes cannot be rows.
            return Err(DecodeError::invalid(at, "row event: it has row data but no columns"));
        }

        for image in [&mut self.row.before, &mut self.row.after].into_iter().flatten() {
            image.truncate(self.visible);
        }
        Ok(Some(&self.row))
    }
}
