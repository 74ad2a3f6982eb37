//! Finds the tables that DDL removes, so that a task that runs for months can forget them.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

/// The number of a database's removed tables that are remembered for one target table. Two names are enough to show
/// that the target table has had several shards, even if one of them is created again.
const MAX_NAMES_PER_DATABASE: usize = 2;

/// Returns the names that the parts of a statement drop or rename, and that no later part gives to another table. A
/// dropped database has an empty table name.
pub fn removed_names(parts: &[DdlStatement]) -> BTreeSet<&TableName> {
    let mut removed = BTreeSet::new();
    for part in parts {
        let Some(subject) = part.subject() else { continue };
        if let Some(new) = &part.new_name {
            removed.insert(subject);
            removed.remove(&new.name);
        } else if matches!(part.kind, DdlKind::DropTable | DdlKind::DropDatabase) {
            removed.insert(subject);
        }
    }
    removed
}

/// The source tables that are gone, but whose rows the target may still have because of a filter or a merge.
#[derive(Debug, Default)]
pub(super) struct RemovedTables {
    by_target: BTreeMap<TableName, Vec<TableName>>,
}

impl RemovedTables {
    /// Adds a source table. A merged table may lose a shard every day, so only a few of their names are kept.
    pub(super) fn add(&mut self, source: TableName, target: TableName) {
        let sources = self.by_target.entry(target).or_default();
        let same_database = sources.iter().filter(|other| other.schema == source.schema);
        if same_database.count() < MAX_NAMES_PER_DATABASE && !sources.contains(&source) {
            sources.push(source);
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &TableName> {
        self.by_target.values().flatten()
    }

    /// Forgets the source tables of a target table that no longer exists.
    pub(super) fn forget_target(&mut self, target: &TableName) {
        self.by_target.remove(target);
    }

    pub(super) fn forget_source_database(&mut self, schema: &str) {
        self.by_target.retain(|_, sources| {
            sources.retain(|source| source.schema != schema);
            !sources.is_empty()
        });
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::{SqlMode, ddl::parse};

    use super::*;

    #[test]
    fn a_name_that_a_statement_reuses_is_not_removed() {
        for (sql, expected) in [
            ("DROP TABLE a, b", &["a", "b"][..]),
            ("ALTER TABLE a RENAME TO b", &["a"]),
            ("RENAME TABLE a TO tmp, b TO a, tmp TO b", &["tmp"]),
            ("DROP DATABASE d", &[""]),
            ("CREATE OR REPLACE TABLE a (id INT)", &[]),
            ("TRUNCATE TABLE a", &[]),
        ] {
            let parts = parse(sql, SqlMode::default(), "d").unwrap();
            let removed = Vec::from_iter(removed_names(&parts).into_iter().map(|name| name.table.as_str()));
            assert_eq!(removed, expected, "{sql}");
        }
    }

    #[test]
    fn a_merged_table_remembers_two_of_its_shards_until_it_is_dropped() {
        let target = TableName::new("merged", "days");
        let mut removed = RemovedTables::default();
        for day in [1, 1, 2, 3, 4] {
            removed.add(TableName::new("d", format!("day_{day}")), target.clone());
        }
        assert_eq!(Vec::from_iter(removed.names().map(|name| name.table.as_str())), ["day_1", "day_2"]);

        removed.forget_target(&target);
        assert_eq!(removed.names().count(), 0);
    }
}
