//! Safe mode: idempotent statements for changes that may already have been applied.

use super::change::{RowChange, RowImage};
use super::error::WriteError;
use super::pieces::{Pieces, RowPieces};
use super::writer::RowWriter;
use super::writer_pieces::WriteMode;

impl RowWriter {
    /// Encodes a change that may already have been applied. An INSERT becomes a REPLACE, which needs a full
    /// row image and removes any row with an equal unique key. A DELETE may match no row.
    pub fn again(&self, out: &mut Pieces, change: RowChange<'_, '_>) -> Result<RowPieces, WriteError> {
        if let RowChange::Insert { after } = change {
            if let Some(column) = &self.safe.extra {
                let table = self.target().quoted();
                return Err(WriteError::TargetColumnOnly { table, column: column.clone() });
            }
            if let Some(i) = self.lacks(after).filter(|_| !self.safe.allows_partial_images()) {
                return Err(self.not_full(i));
            }
        }
        self.append_pieces(out, change, WriteMode::Replay)
    }

    /// Replays partial row images as if they were full, as a deliberate fault for tests.
    #[cfg(feature = "broken")]
    pub fn replay_partial_images(&mut self) {
        self.safe.partial = true;
    }

    /// Returns whether both images are known to have the same values in every unique key.
    pub fn same_unique_keys(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        same(self.safe.unique.as_deref(), before, after)
    }

    /// Returns whether both images are known to have the same values in every index, unique or not.
    pub fn same_keys(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        same(self.safe.keys.as_deref(), before, after)
    }
}

/// Returns whether both images contain all `columns` with equal values. Returns `false` if the columns are
/// unknown.
fn same(columns: Option<&[usize]>, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
    columns.is_some_and(|columns| {
        columns.iter().all(|&i| {
            let (before, after) =
                (before.get(i).and_then(Option::as_ref), after.get(i).and_then(Option::as_ref));
            before.is_some() && before == after
        })
    })
}
