//! Hashes the differing rows of a table, so that a later comparison can recognise an acknowledged difference.
use dm_schema::diff::TableComparison;
use xxhash_rust::xxh3::Xxh3;

use super::{Difference, DifferenceKind};
use crate::{findings::RowDigests, session::Values};

impl RowDigests {
    /// Adds the key of a differing row and its wrong values. The row's other columns are not hashed, because the
    /// application may keep changing them.
    pub(crate) fn add(&mut self, comparison: &TableComparison, difference: &Difference<'_>) {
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
        let hash = hash_columns(comparison, &row.values, &columns);
        *sum = sum.wrapping_add(hash.wrapping_mul(difference.count));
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
