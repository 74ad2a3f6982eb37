//! Statements that may be run again over rows that have them already.

use super::change::{RowChange, RowImage};
use super::error::WriteError;
use super::pieces::{Pieces, RowPieces};
use super::writer::RowWriter;
use super::writer_pieces::WriteMode;

impl RowWriter {
    /// Appends the pieces of a change that may have been carried out before: a REPLACE, which removes whatever has an equal
    /// unique key and needs a whole image, or a DELETE that may find no row.
    pub fn again(&self, out: &mut Pieces, change: RowChange<'_, '_>) -> Result<RowPieces, WriteError> {
        if let RowChange::Insert { after } = change {
            if let Some(column) = &self.safe.extra {
                let table = self.target().quoted();
                return Err(WriteError::TargetColumnOnly { table, column: column.clone() });
            }
            if let Some(i) = self.lacks(after).filter(|_| !self.safe.takes_partial()) {
                return Err(self.not_full(i));
            }
        }
        self.append_pieces(out, change, WriteMode::Replay)
    }

    /// Breaks a promise, for a test: an image that leaves columns out is written again as if it were whole.
    #[cfg(feature = "broken")]
    pub fn replay_partial_images(&mut self) {
        self.safe.partial = true;
    }

    /// Both images are known to have the same values in every unique key.
    pub fn same_unique_keys(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        same(self.safe.unique.as_deref(), before, after)
    }

    /// Both images are known to have the same values in every key, unique or not.
    pub fn same_keys(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        same(self.safe.keys.as_deref(), before, after)
    }
}

fn same(columns: Option<&[usize]>, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
    columns.is_some_and(|columns| {
        columns.iter().all(|&i| {
            let (before, after) =
                (before.get(i).and_then(Option::as_ref), after.get(i).and_then(Option::as_ref));
            before.is_some() && before == after
        })
    })
}
