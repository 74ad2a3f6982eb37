//! The properties of a table that decide whether safe mode can replay a change.

use crate::model::{Key, TableModel};

/// The key columns and target-only columns that restrict safe mode.
#[derive(Debug, Clone, Default)]
pub(crate) struct SafeModeKeys {
    /// The source positions of the columns in the target's unique keys. It is `None` if a key has an
    /// expression or a target-only column, so that images cannot be compared.
    pub unique: Option<Vec<usize>>,
    /// Like `unique`, but for all indexes, because foreign keys may reference any of them.
    pub keys: Option<Vec<usize>>,
    /// A target-only column, which REPLACE would reset to its default.
    pub target_only_column: Option<String>,
    /// Whether the target-only columns may be those of other shards.
    pub has_other_shards: bool,
    /// Whether other tables feed the target, so that a key alone does not identify a row.
    pub is_merged: bool,
    /// The number of unique keys of the target table.
    pub unique_key_count: usize,
    /// A deliberate fault for tests: partial row images are treated as full.
    #[cfg(feature = "broken")]
    pub partial: bool,
}

impl SafeModeKeys {
    pub(crate) fn for_table(source: &TableModel, target: &TableModel, is_merged: bool) -> Self {
        let target_only =
            target.columns.iter().find(|c| !c.is_generated() && source.column_index(&c.name).is_none());
        Self {
            unique: source_positions(source, target.keys.iter().filter(|key| key.unique)),
            keys: source_positions(source, target.keys.iter()),
            target_only_column: target_only.map(|c| c.name.clone()),
            has_other_shards: false,
            is_merged,
            unique_key_count: target.unique_keys().count(),
            #[cfg(feature = "broken")]
            partial: false,
        }
    }

    /// Returns whether a test has enabled the replay of partial row images.
    #[cfg(feature = "broken")]
    pub(crate) fn allows_partial_images(&self) -> bool {
        self.partial
    }

    /// Returns false: only builds for negative controls replay partial row images.
    #[cfg(not(feature = "broken"))]
    #[allow(clippy::unused_self)] // the test-only variant reads it
    pub(crate) fn allows_partial_images(&self) -> bool {
        false
    }
}

/// Returns the source positions of the keys' columns, or `None` if a part is not a column of the source.
fn source_positions<'k>(source: &TableModel, keys: impl Iterator<Item = &'k Key>) -> Option<Vec<usize>> {
    keys.flat_map(|key| &key.parts).map(|part| source.column_index(part.column.as_ref()?)).collect()
}
