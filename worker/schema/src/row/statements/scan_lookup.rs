//! Encodes the before images by which a scan (`keyless_scan`) identifies the rows of a table without a key.

use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::{DecodeError, Value};

use super::{
    key_list::max_listed_values,
    row_hash::RowHash,
    sorted_rows::{push_all, push_list},
};
use crate::row::{
    change::RowImage,
    columns::plan::ColumnPlan,
    values::literal::push_value,
    writer::{
        fragments::{EncodedChange, SqlFragments},
        predicate::push_exact_condition,
    },
};

/// A row with longer lookup fragments is excluded from scans. An UPDATE repeats the conditions, which could push a row
/// that fits beyond `max_allowed_packet`.
const MAX_LOOKUP_BYTES: usize = 64 << 10;

/// How the rows of a table without a key are identified in a scan.
#[derive(Debug, Clone)]
pub(crate) struct KeylessScan {
    pub(super) hash: RowHash,
    /// The columns that the digest does not determine.
    pub(super) compared: Vec<usize>,
    /// The leading columns of each index.
    pub(super) indexes: Vec<Vec<usize>>,
    pub(super) warns_of_assignments: bool,
}

impl KeylessScan {
    /// Returns the row limit of one statement.
    pub(crate) fn max_rows(&self) -> usize {
        let limit = self.indexes.iter().map(|index| max_listed_values(index.len())).min();
        limit.map_or(usize::MAX, |limit| limit.div_ceil(self.indexes.len().isqrt()))
    }

    pub(crate) fn is_indexed(&self, column: usize) -> bool {
        self.indexes.iter().any(|index| index.contains(&column))
    }

    /// Appends the fragments of a before image: its digest, the condition on the other columns, and the literal of each
    /// index column. Returns its checksum. Returns `None`, and appends nothing, if the row is too large for a scan.
    pub(crate) fn encode(
        &self,
        out: &mut SqlFragments,
        plans: &[ColumnPlan],
        before: RowImage<'_, '_>,
    ) -> Result<Option<u32>, DecodeError> {
        let start = out.len();
        let first = out.next_index();
        let value = |i: usize| before[i].unwrap_or(Value::Null);

        self.hash.push_digest(&mut out.text, plans, before)?;
        out.end_fragment();

        for (n, &i) in self.compared.iter().enumerate() {
            if n > 0 {
                out.text.extend_from_slice(b" AND ");
            }
            push_exact_condition(&mut out.text, &plans[i], &value(i))?;
        }
        out.end_fragment();

        for &i in self.indexes.iter().flatten() {
            push_value(&mut out.text, &plans[i], &value(i))?;
            out.end_fragment();
        }

        if out.len() - start > MAX_LOOKUP_BYTES {
            out.truncate(start, first);
            return Ok(None);
        }
        self.hash.checksum(plans, before).map(Some)
    }

    /// Appends a condition and ` AND ` for each index, so that the server need not read the entire table.
    pub(super) fn push_index_conditions(
        &self,
        out: &mut Vec<u8>,
        plans: &[ColumnPlan],
        fragments: &SqlFragments,
        changes: &[EncodedChange],
    ) {
        // The literals follow the two fragments of the digest and the condition.
        let mut offset = 2;
        for index in &self.indexes {
            // IN never matches NULL, so each combination of NULL columns has its own list.
            let mut lists: BTreeMap<Vec<bool>, BTreeSet<Vec<u8>>> = BTreeMap::new();
            for change in changes {
                let literals = (0..index.len()).map(|n| fragments.get(change.lookup + offset + n));
                let nulls = literals.clone().map(|literal| literal == b"NULL").collect();
                let values: Vec<_> = literals.filter(|literal| *literal != b"NULL").collect();
                lists.entry(nulls).or_default().insert(values.join(&b','));
            }
            offset += index.len();

            out.push(b'(');
            push_list(out, b" OR ", &lists, |out, (nulls, tuples)| {
                let columns = |is_null: bool| {
                    let wanted = index.iter().zip(nulls).filter(move |(_, null)| **null == is_null);
                    wanted.map(|(&i, _)| plans[i].quoted.as_slice())
                };
                for column in columns(true) {
                    push_all(out, &[column, b" IS NULL AND "]);
                }
                if columns(false).next().is_none() {
                    // The constant completes the last AND.
                    out.push(b'1');
                    return;
                }
                push_all(out, &[b"(", &columns(false).collect::<Vec<_>>().join(&b','), b") IN (("]);
                push_list(out, b"),(", tuples, |out, tuple| out.extend_from_slice(tuple));
                out.extend_from_slice(b"))");
            });
            out.extend_from_slice(b") AND ");
        }
    }
}
