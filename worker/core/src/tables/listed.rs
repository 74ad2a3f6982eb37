//! Lists source tables that may have no stored definition because none of their rows has arrived. Other
//! sources consult the list before they drop a shared target table; see `other_sources.rs`.
use std::collections::BTreeSet;

use dm_schema::TableName;

/// The table names that this source publishes to the other sources. They are unknown until the source has
/// been queried.
#[derive(Debug, Default)]
pub struct ListedTables {
    names: Option<BTreeSet<TableName>>,
    changed: bool,
}

impl ListedTables {
    /// Sets the tables that the source has when the stream starts.
    pub fn initialise(&mut self, names: BTreeSet<TableName>) {
        self.names = Some(names);
        self.changed = true;
    }

    /// Adds a table to the list. Does nothing before [`Self::initialise`].
    pub fn add(&mut self, name: TableName) {
        self.changed |= self.names.as_mut().is_some_and(|names| names.insert(name));
    }

    pub fn remove_matching(&mut self, gone: impl Fn(&TableName) -> bool) {
        let Some(names) = &mut self.names else { return };
        let before = names.len();
        names.retain(|name| !gone(name));
        self.changed |= names.len() != before;
    }

    /// Returns all names if the list has changed since the last call.
    pub fn take_changed(&mut self) -> Option<impl Iterator<Item = &TableName>> {
        if !self.changed {
            return None;
        }
        self.changed = false;
        self.names.as_ref().map(BTreeSet::iter)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn list_is_stored_only_after_a_change() {
        let name = |table: &str| TableName::new("d", table);
        let mut listed = ListedTables::default();
        listed.add(name("a"));
        assert!(listed.take_changed().is_none(), "the list is not initialised");
        listed.initialise(BTreeSet::from([name("a")]));
        assert_eq!(listed.take_changed().unwrap().count(), 1);
        listed.add(name("a"));
        listed.remove_matching(|gone| *gone == name("b"));
        assert!(listed.take_changed().is_none());
        listed.add(name("b"));
        listed.remove_matching(|gone| *gone == name("a"));
        assert_eq!(listed.take_changed().unwrap().collect::<Vec<_>>(), [&name("b")]);
    }
}
