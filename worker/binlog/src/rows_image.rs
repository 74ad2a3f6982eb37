//! Row images: which columns they hold, and their values.

use crate::column::ColumnType;
use crate::error::DecodeError;
use crate::reader::Reader;
use crate::value::Value;
use crate::value_decode::read_value;

/// Which columns of a table are in a row image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnSet {
    bits: Box<[u8]>,
    columns: usize,
    present: usize,
}

impl ColumnSet {
    /// Reads the bitmap of present columns for a table with `columns` columns.
    pub(crate) fn read(reader: &mut Reader<'_>, columns: usize) -> Result<Self, DecodeError> {
        let bits: Box<[u8]> = reader.take(columns.div_ceil(8))?.into();
        let mut set = Self { bits, columns, present: 0 };
        set.present = (0..columns).filter(|i| set.contains(*i)).count();
        Ok(set)
    }

    /// Returns whether the column is in the image.
    #[inline]
    pub fn contains(&self, column: usize) -> bool {
        self.bits.get(column / 8).is_some_and(|b| b & (1 << (column % 8)) != 0)
    }

    /// Returns the number of columns in the image.
    pub fn present_count(&self) -> usize {
        self.present
    }

    /// Returns whether all columns are in the image (`binlog_row_image=FULL`).
    pub fn is_full(&self) -> bool {
        self.present == self.columns
    }
}

/// The parameters for decoding the values of one column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ColumnPlan {
    pub kind: ColumnType,
    pub unsigned: bool,
    pub old_decimals: u8,
}

/// Decodes one row image into `values`, with `None` for each column that is not in `set`. The image consists
/// of a NULL bitmap for the present columns and their values.
#[inline]
pub(crate) fn read_image<'r>(
    reader: &mut Reader<'r>,
    plan: &[ColumnPlan],
    set: &ColumnSet,
    values: &mut Vec<Option<Value<'r>>>,
) -> Result<(), DecodeError> {
    values.clear();
    let nulls = reader.take(set.present_count().div_ceil(8))?;
    let full = set.is_full();

    let mut present_index = 0usize;
    for (i, column) in plan.iter().enumerate() {
        if !full && !set.contains(i) {
            values.push(None);
            continue;
        }
        let null = nulls[present_index / 8] & (1 << (present_index % 8)) != 0;
        present_index += 1;
        values.push(Some(if null {
            Value::Null
        } else {
            read_value(reader, column.kind, column.unsigned, column.old_decimals)?
        }));
    }
    Ok(())
}
