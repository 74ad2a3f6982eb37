//! A change of one row, as the binlog has it.

use dm_binlog::Value;

/// One row image: a value per column of the source table, None where the image leaves the column out.
pub type RowImage<'r, 'v> = &'r [Option<Value<'v>>];

/// A change of one row.
#[derive(Debug, Clone, Copy)]
pub enum RowChange<'r, 'v> {
    /// A new row.
    Insert {
        /// The row.
        after: RowImage<'r, 'v>,
    },
    /// A changed row.
    Update {
        /// The row as it was.
        before: RowImage<'r, 'v>,
        /// The row as it is.
        after: RowImage<'r, 'v>,
    },
    /// A row that is gone.
    Delete {
        /// The row as it was.
        before: RowImage<'r, 'v>,
    },
}
