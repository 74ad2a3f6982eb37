//! Safe mode: idempotent statements for changes that may already have been applied.

use super::{
    encode::WriteMode,
    fragments::{EncodedChange, SqlFragments},
    row_writer::RowWriter,
};
use crate::row::{
    change::{RowChange, RowImage},
    error::WriteError,
};

impl RowWriter {
    /// Returns whether safe mode applies to a change. In a table without an identity key, it needs a value in a unique
    /// key. Other changes are written as usual.
    pub fn can_replay(&self, change: RowChange<'_, '_>) -> bool {
        let (before, after) = change.images();
        let loses_column = after.is_some() && self.safe.target_only_column.is_some();
        if !self.is_keyless() {
            // REPLACE would reset a target-only column, and is rejected. If that column may belong to other shards, the
            // change is written as usual, because any rolling schema change would stop the shards that are behind.
            return !(loses_column && self.safe.has_other_shards);
        }

        !loses_column
            && after.is_none_or(|after| self.first_missing_column(after).is_none())
            && before.into_iter().chain(after).any(|image| self.has_unique_value(image))
    }

    /// Returns the condition by which safe mode finds a row through a nullable unique key. Returns `None` if the table
    /// has an identity key, is merged or has coarse keys, or if the image has no complete unique value.
    pub(crate) fn nullable_key_condition(
        &self,
        before: RowImage<'_, '_>,
    ) -> Result<Option<Vec<u8>>, WriteError> {
        let is_exact = self.is_keyless() && !self.safe.is_merged && self.coarse_keys.is_none();
        Ok(if is_exact { self.key_conditions(before)?.pop() } else { None })
    }

    /// Encodes a change that may already have been applied. An INSERT becomes a REPLACE, which removes any
    /// row with an equal unique key. It is rejected if the row image is not full or the target has additional
    /// columns. An UPDATE or DELETE may match no row.
    pub fn encode_replay(
        &self,
        out: &mut SqlFragments,
        change: RowChange<'_, '_>,
    ) -> Result<EncodedChange, WriteError> {
        if let RowChange::Insert { after } = change {
            self.check_replacing_row(after)?;
        }
        self.encode_with_mode(out, change, WriteMode::Replay)
    }

    /// Encodes a replayed INSERT as a DELETE of the row with the same identity, and an ordinary INSERT. Unlike a REPLACE,
    /// that fails if another row has one of its other unique values.
    pub fn encode_replay_by_identity(
        &self,
        out: &mut SqlFragments,
        after: RowImage<'_, '_>,
    ) -> Result<[EncodedChange; 2], WriteError> {
        self.check_replacing_row(after)?;

        let mode = if self.is_keyless() { WriteMode::Replay } else { WriteMode::ReplayByKey };
        let delete = self.encode_with_mode(out, RowChange::Delete { before: after }, mode)?;
        let insert = self.encode(out, RowChange::Insert { after })?;

        // Neither may be merged with another change, which could alter their order or their conditions.
        Ok([delete, insert].map(|change| EncodedChange { standalone: true, ..change }))
    }

    /// Fails if a row that takes the place of an existing one would lack some of its values.
    fn check_replacing_row(&self, after: RowImage<'_, '_>) -> Result<(), WriteError> {
        if let Some(column) = &self.safe.target_only_column {
            let table = self.target().quoted();
            return Err(WriteError::TargetColumnOnly { table, column: column.clone() });
        }
        match self.first_missing_column(after) {
            Some(i) if !self.safe.allows_partial_images() => Err(self.missing_column_error(i)),
            _ => Ok(()),
        }
    }

    /// Returns whether a REPLACE can remove a row with another identity, through a second unique key of the target.
    pub fn replaces_other_rows(&self) -> bool {
        self.safe.unique_key_count > 1
    }

    /// Replays partial row images as if they were full, as a deliberate fault for tests.
    #[cfg(feature = "broken")]
    pub fn replay_partial_images(&mut self) {
        self.safe.partial = true;
    }

    /// Returns whether both images are known to have the same values in every unique key.
    pub fn same_unique_keys(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        columns_are_equal(self.safe.unique.as_deref(), before, after)
    }

    /// Returns whether both images are known to have the same values in every index, unique or not.
    pub fn same_keys(&self, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
        columns_are_equal(self.safe.keys.as_deref(), before, after)
    }
}

/// Returns whether both images contain all `columns` with equal values. Returns `false` if the columns are
/// unknown.
fn columns_are_equal(columns: Option<&[usize]>, before: RowImage<'_, '_>, after: RowImage<'_, '_>) -> bool {
    columns.is_some_and(|columns| {
        columns.iter().all(|&i| {
            let before = before.get(i).and_then(Option::as_ref);
            let after = after.get(i).and_then(Option::as_ref);
            before.is_some() && before == after
        })
    })
}
