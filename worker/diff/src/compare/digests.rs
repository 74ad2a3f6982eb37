//! Hashes the differing rows of a table, so that a later comparison can recognise an acknowledged difference.
use dm_schema::diff::TableComparison;
use prost::Message;
use xxhash_rust::xxh3::Xxh3;

use super::{Difference, DifferenceKind};
use crate::session::Values;

/// The sum of the hashes for each kind of difference. It is stored, so its tags must never change.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct RowDigests {
    #[prost(fixed64, tag = "1")]
    pub missing: u64,
    #[prost(fixed64, tag = "2")]
    pub extra: u64,
    #[prost(fixed64, tag = "3")]
    pub changed: u64,
}

impl RowDigests {
    /// Adds the key of a differing row and its wrong values. The application may keep changing its other columns.
    pub fn add(&mut self, comparison: &TableComparison, difference: &Difference<'_>) {
        let mut columns = comparison.key_columns().to_vec();
        if columns.is_empty() {
            columns.extend(0..comparison.column_names().len());
        }

        let (sum, row) = match &difference.kind {
            DifferenceKind::Missing { source, .. } => (&mut self.missing, source),
            DifferenceKind::Extra { target } => (&mut self.extra, target),
            DifferenceKind::Changed { target, columns: differing, .. } => {
                columns.extend(differing);
                (&mut self.changed, target)
            }
        };
        *sum =
            sum.wrapping_add(hash_columns(comparison, &row.values, &columns).wrapping_mul(difference.count));
    }

    pub fn merge(&mut self, other: Self) {
        self.missing = self.missing.wrapping_add(other.missing);
        self.extra = self.extra.wrapping_add(other.extra);
        self.changed = self.changed.wrapping_add(other.changed);
    }
}

fn hash_columns(comparison: &TableComparison, row: &Values, columns: &[usize]) -> u64 {
    let mut hasher = Xxh3::new();
    for &column in columns {
        let value = row[column].as_deref();
        hasher.update(comparison.column_names()[column].as_bytes());
        hasher.update(&value.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
        hasher.update(value.unwrap_or_default());
    }
    hasher.digest()
}
