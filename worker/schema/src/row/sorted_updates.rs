//! Sorts a multi-row UPDATE by its integer key, so that the server finds each row's values with few
//! comparisons.

use std::io::Write as _;

use super::fragments::EncodedChange;

/// Sorting does not pay off for fewer rows.
const MIN_ROWS: usize = 20;

/// Changes in the order of their keys.
pub(super) struct SortedUpdates<'a> {
    /// The quoted key column.
    column: &'a [u8],
    changes: Vec<(i128, &'a EncodedChange)>,
}

impl<'a> SortedUpdates<'a> {
    /// Sorts changes by the integer whose text `key` returns. Returns `None` if there are too few changes or
    /// a key is not an integer.
    pub(super) fn new<'k>(
        column: &'a [u8],
        changes: &'a [EncodedChange],
        key: impl Fn(&EncodedChange) -> &'k [u8],
    ) -> Option<Self> {
        if changes.len() < MIN_ROWS {
            return None;
        }
        let numbered = |change| Some((std::str::from_utf8(key(change)).ok()?.parse().ok()?, change));
        let mut changes: Vec<(i128, &EncodedChange)> = changes.iter().map(numbered).collect::<Option<_>>()?;
        changes.sort_by_key(|(number, _)| *number);
        Some(Self { column, changes })
    }

    /// Appends `CASE WHEN key<=10 THEN .. WHEN key<=20 THEN .. END`. `push_group` appends the expression for
    /// each group of changes.
    pub(super) fn push_case(
        &self,
        out: &mut Vec<u8>,
        push_group: impl Fn(&mut Vec<u8>, &mut dyn Iterator<Item = &EncodedChange>),
    ) {
        out.extend_from_slice(b"CASE");
        for group in self.changes.chunks(self.changes.len().isqrt()) {
            let Some((last, _)) = group.last() else { continue };
            out.extend_from_slice(b" WHEN ");
            out.extend_from_slice(self.column);
            // Writing to memory does not fail.
            let _ = write!(out, "<={last} THEN ");
            push_group(out, &mut group.iter().map(|(_, change)| *change));
        }
        out.extend_from_slice(b" END");
    }

    /// Returns the first and the last key if all keys are consecutive.
    pub(super) fn consecutive_range(&self) -> Option<(i128, i128)> {
        let are_consecutive = self.changes.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0);
        Some((self.changes.first()?.0, self.changes.last()?.0)).filter(|_| are_consecutive)
    }
}
