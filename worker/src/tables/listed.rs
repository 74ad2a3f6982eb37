//! Tables that the source has and that no stored definition names: their rows have not come yet. Other sources look whether they have
//! one before they drop a table of the same name at the target, see `other_sources.rs`.
use std::collections::BTreeSet;

use dm_schema::TableName;

/// Unknown until the source was asked.
#[derive(Debug, Default)]
pub struct Listed {
    names: Option<BTreeSet<TableName>>,
    changed: bool,
}

impl Listed {
    /// What the source says when the stream begins.
    pub fn begin(&mut self, names: BTreeSet<TableName>) {
        (self.names, self.changed) = (Some(names), true);
    }

    pub fn add(&mut self, name: TableName) {
        self.changed |= self.names.as_mut().is_some_and(|names| names.insert(name));
    }

    pub fn remove(&mut self, gone: impl Fn(&TableName) -> bool) {
        let Some(names) = &mut self.names else { return };
        let before = names.len();
        names.retain(|name| !gone(name));
        self.changed |= names.len() != before;
    }

    /// All of them, if that is to be stored.
    pub fn take_changed(&mut self) -> Option<impl Iterator<Item = &TableName>> {
        let changed = std::mem::take(&mut self.changed);
        self.names.as_ref().filter(|_| changed).map(|names| names.iter())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_news_is_stored() {
        let name = |table: &str| TableName::new("d", table);
        let mut listed = Listed::default();
        listed.add(name("a"));
        assert!(listed.take_changed().is_none(), "nobody knows the others");
        listed.begin(BTreeSet::from([name("a")]));
        assert_eq!(listed.take_changed().unwrap().count(), 1);
        listed.add(name("a"));
        listed.remove(|gone| *gone == name("b"));
        assert!(listed.take_changed().is_none());
        listed.add(name("b"));
        listed.remove(|gone| *gone == name("a"));
        assert_eq!(listed.take_changed().unwrap().collect::<Vec<_>>(), [&name("b")]);
    }
}
