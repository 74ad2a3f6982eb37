//! A row change from the binlog.

use dm_binlog::Value;

/// A row image with one entry per source column. The entry is `None` if the image omits the column.
pub type RowImage<'r, 'v> = &'r [Option<Value<'v>>];

/// A change of one row.
#[derive(Debug, Clone, Copy)]
pub enum RowChange<'r, 'v> {
    /// An inserted row.
    Insert {
        /// The new row.
        after: RowImage<'r, 'v>,
    },
    /// An updated row.
    Update {
        /// The row before the update.
        before: RowImage<'r, 'v>,
        /// The row after the update.
        after: RowImage<'r, 'v>,
    },
    /// A deleted row.
    Delete {
        /// The row before the deletion.
        before: RowImage<'r, 'v>,
    },
}

impl<'r, 'v> RowChange<'r, 'v> {
    /// Returns the before image and the after image.
    pub(super) fn images(self) -> (Option<RowImage<'r, 'v>>, Option<RowImage<'r, 'v>>) {
        match self {
            Self::Insert { after } => (None, Some(after)),
            Self::Update { before, after } => (Some(before), Some(after)),
            Self::Delete { before } => (Some(before), None),
        }
    }
}
