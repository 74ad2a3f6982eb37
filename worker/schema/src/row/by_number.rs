//! An UPDATE of many rows whose key is one number. Sorted by it, the server finds each row's values with few comparisons.

use std::io::Write as _;

use super::pieces::RowPieces;

/// Fewer rows gain nothing.
const LEAST_ROWS: usize = 20;

/// Changes in the order of their keys.
pub(super) struct ByNumber<'a> {
    /// Quoted.
    column: &'a [u8],
    changes: Vec<(i128, &'a RowPieces)>,
}

impl<'a> ByNumber<'a> {
    /// `key` gives a change's number as text. `None` for few changes.
    pub(super) fn new<'k>(
        column: &'a [u8],
        changes: &'a [RowPieces],
        key: impl Fn(&RowPieces) -> &'k [u8],
    ) -> Option<Self> {
        if changes.len() < LEAST_ROWS {
            return None;
        }
        let numbered = |change| Some((std::str::from_utf8(key(change)).ok()?.parse().ok()?, change));
        let mut changes: Vec<(i128, &RowPieces)> = changes.iter().map(numbered).collect::<Option<_>>()?;
        changes.sort_by_key(|(number, _)| *number);
        Some(Self { column, changes })
    }

    /// `CASE WHEN key<=10 THEN .. WHEN key<=20 THEN .. END`; `of_group` writes the value for some of the changes.
    pub(super) fn case(
        &self,
        out: &mut Vec<u8>,
        of_group: impl Fn(&mut Vec<u8>, &mut dyn Iterator<Item = &RowPieces>),
    ) {
        out.extend_from_slice(b"CASE");
        for group in self.changes.chunks(self.changes.len().isqrt()) {
            let Some((last, _)) = group.last() else { continue };
            out.extend_from_slice(b" WHEN ");
            out.extend_from_slice(self.column);
            // Writing to memory does not fail.
            let _ = write!(out, "<={last} THEN ");
            of_group(out, &mut group.iter().map(|(_, change)| *change));
        }
        out.extend_from_slice(b" END");
    }

    /// The first key and the last one, if the rows are all that there can be between them.
    pub(super) fn range(&self) -> Option<(i128, i128)> {
        let follow = self.changes.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0);
        Some((self.changes.first()?.0, self.changes.last()?.0)).filter(|_| follow)
    }
}
