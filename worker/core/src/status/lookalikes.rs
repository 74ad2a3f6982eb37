//! The lookalike tables of a source, which all units of its subtask share. `rules/lookalikes.rs` defines them.
use std::{collections::BTreeSet, sync::Arc};

use dm_schema::TableName;
use parking_lot::RwLock;

/// A handle to a set of source tables, which is initially unknown. Clones refer to the same set.
#[derive(Debug, Clone, Default)]
pub struct Lookalikes(Arc<RwLock<Option<BTreeSet<TableName>>>>);

impl Lookalikes {
    pub fn contains(&self, name: &TableName) -> bool {
        self.0.read().as_ref().is_some_and(|names| names.contains(name))
    }

    pub fn names(&self) -> BTreeSet<TableName> {
        self.0.read().clone().unwrap_or_default()
    }

    pub fn set(&self, names: BTreeSet<TableName>) {
        *self.0.write() = Some(names);
    }

    pub fn set_if_unknown(&self, names: BTreeSet<TableName>) {
        self.0.write().get_or_insert(names);
    }

    pub fn extend(&self, names: impl IntoIterator<Item = TableName>) {
        self.0.write().get_or_insert_default().extend(names);
    }
}
