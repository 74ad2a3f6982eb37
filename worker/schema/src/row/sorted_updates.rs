//! Sorts a multi-row UPDATE by its integer key, so that the server finds each row's values with few
//! comparisons.

use std::io::Write as _;

use super::{
    fragments::EncodedChange,
    plan::{ColumnPlan, StringEncoding},
};
use crate::model::TypeKind;

/// Sorting does not pay off for fewer rows.
const MIN_ROWS: usize = 20;

/// Parses an integer literal.
pub(super) fn parse_integer(literal: &[u8]) -> Option<i128> {
    std::str::from_utf8(literal).ok()?.parse().ok()
}

/// Returns whether a column stores the same value after `ELT` has converted its literal to a string. That is not
/// true of BIT, ENUM, SET and floating-point numbers, for example.
pub(super) fn supports_elt(plan: &ColumnPlan) -> bool {
    use TypeKind::{Date, DateTime, Decimal, Timestamp};
    match (plan.source_kind, plan.target_kind) {
        (Decimal, Decimal) | (Date, Date) | (DateTime, DateTime) | (Timestamp, Timestamp) => plan.offset == 0,
        (source, target) if source.is_text() && target.is_text() => plan.encoding == StringEncoding::Same,
        (source, target) => source.is_integer() && target.is_integer(),
    }
}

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
        let numbered = |change| Some((parse_integer(key(change))?, change));
        let mut changes: Vec<(i128, &EncodedChange)> = changes.iter().map(numbered).collect::<Option<_>>()?;
        changes.sort_by_key(|(number, _)| *number);
        Some(Self { column, changes })
    }

    /// Appends `CASE WHEN key<=10 THEN .. WHEN key<=20 THEN .. END`. `push_group` appends the expression for
    /// each group of changes that has a value other than NULL.
    pub(super) fn push_case(
        &self,
        out: &mut Vec<u8>,
        is_null: impl Fn(&EncodedChange) -> bool,
        push_group: impl Fn(&mut Vec<u8>, &mut dyn Iterator<Item = &EncodedChange>),
    ) {
        out.extend_from_slice(b"CASE");
        for group in self.changes.chunks(self.changes.len().isqrt()) {
            let Some((last, _)) = group.last() else { continue };
            out.extend_from_slice(b" WHEN ");
            out.extend_from_slice(self.column);
            // Writing to memory does not fail.
            let _ = write!(out, "<={last} THEN ");
            // On MySQL 5.7, a CASE of only NULLs is a string, and would turn the other groups' numbers into strings.
            match group.iter().all(|(_, change)| is_null(change)) {
                true => out.extend_from_slice(b"NULL"),
                false => push_group(out, &mut group.iter().map(|(_, change)| *change)),
            }
        }
        out.extend_from_slice(b" END");
    }

    /// Appends `ELT(key-first+1,a,b,..)`, which needs no comparison. The keys must be consecutive from `first`.
    pub(super) fn push_elt<'v>(
        &self,
        out: &mut Vec<u8>,
        first: i128,
        value: impl Fn(&EncodedChange) -> &'v [u8],
    ) {
        out.extend_from_slice(b"ELT(");
        out.extend_from_slice(self.column);
        // Writing to memory does not fail.
        let _ = write!(out, "-{first}+1");
        for (_, change) in &self.changes {
            out.push(b',');
            out.extend_from_slice(value(change));
        }
        out.push(b')');
    }

    /// Returns the first and the last key if all keys are consecutive.
    pub(super) fn consecutive_range(&self) -> Option<(i128, i128)> {
        let are_consecutive = self.changes.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0);
        Some((self.changes.first()?.0, self.changes.last()?.0)).filter(|_| are_consecutive)
    }
}
