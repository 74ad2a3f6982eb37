//! The unique indexes of a target table, in terms of the source's columns.

use super::coarse_keys::SourceComparison;
use crate::model::{Key, KeyPart, TableModel, same_name};

/// A unique index of the target that consists of source columns.
#[derive(Debug, Clone)]
pub(crate) struct UniqueKey {
    pub(super) name: String,
    pub(super) parts: Vec<UniquePart>,
    /// The source cannot have two rows with the same value either.
    pub(super) is_unique_on_source: bool,
}

#[derive(Debug, Clone)]
pub(super) struct UniquePart {
    /// The position of the column on the source.
    pub(super) column: usize,
    pub(super) prefix: Option<u32>,
    /// How the source compares the column, if the target's comparison is coarser.
    pub(super) source: Option<SourceComparison>,
}

impl UniqueKey {
    /// Returns the target's unique indexes, except those with an expression or a column that the source lacks.
    pub(crate) fn for_table(source: &TableModel, target: &TableModel) -> Vec<Self> {
        let part = |part: &KeyPart| {
            let name = part.column.as_deref()?;
            Some(UniquePart {
                column: source.column_index(name)?,
                prefix: part.prefix,
                source: SourceComparison::if_coarser(source.column(name)?, target.column(name)?),
            })
        };
        let key = |key: &Key| {
            Some(Self {
                name: key.name.clone(),
                parts: key.parts.iter().map(part).collect::<Option<_>>()?,
                is_unique_on_source: source.unique_keys().any(|own| determines(key, own)),
            })
        };
        target.unique_keys().filter_map(key).collect()
    }
}

impl UniquePart {
    pub(super) fn indexed_prefix(&self, operand: &[u8]) -> Vec<u8> {
        match self.prefix {
            Some(length) => [b"LEFT(", operand, format!(",{length})").as_bytes()].concat(),
            None => operand.to_vec(),
        }
    }
}

/// Returns whether rows that are equal in `key` are also equal in `other`.
fn determines(key: &Key, other: &Key) -> bool {
    let includes = |part: &KeyPart, wanted: &KeyPart| {
        part.column.as_ref().zip(wanted.column.as_ref()).is_some_and(|(a, b)| same_name(a, b))
            && part.prefix.unwrap_or(u32::MAX) >= wanted.prefix.unwrap_or(u32::MAX)
    };
    other.parts.iter().all(|wanted| key.parts.iter().any(|part| includes(part, wanted)))
}
