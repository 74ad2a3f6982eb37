//! Tracks the tables that the unread part of the binlog creates. They need no load, because the binlog
//! contains all their rows.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

/// The tables that a sequence of DDL statements creates.
#[derive(Debug, Default)]
pub(super) struct CreatedTables {
    tables: BTreeSet<TableName>,
    /// The tables of `CREATE TABLE IF NOT EXISTS`, which may have existed before, each with the statement's
    /// time.
    possibly_created: BTreeMap<TableName, u32>,
    /// The tables that are known to have been absent at some point.
    dropped: BTreeSet<TableName>,
    /// The databases that are known to have been empty at some point.
    emptied_databases: BTreeSet<String>,
}

impl CreatedTables {
    /// Records the next DDL statement.
    ///
    /// `uncertain_at` is the statement's time, if its event does not show whether it had any effect.
    /// `is_migrated` returns whether the target already has all earlier rows of a table.
    pub(super) fn record(
        &mut self,
        part: &DdlStatement,
        uncertain_at: Option<u32>,
        is_migrated: impl Fn(&TableName) -> bool,
    ) {
        let Some(name) = part.tables.first() else { return };
        match part.kind {
            DdlKind::CreateDatabase if !part.if_not_exists => {
                self.emptied_databases.insert(name.schema.clone());
            }
            DdlKind::DropDatabase => {
                self.tables.retain(|t| t.schema != name.schema);
                self.possibly_created.retain(|t, _| t.schema != name.schema);
                self.emptied_databases.insert(name.schema.clone());
            }
            DdlKind::CreateTable | DdlKind::CreateTableLike | DdlKind::CreateTableSelect => {
                let was_absent = self.emptied_databases.contains(&name.schema) || self.dropped.contains(name);
                match uncertain_at {
                    Some(at) if part.if_not_exists && !was_absent => {
                        if !self.tables.contains(name) {
                            self.possibly_created.entry(name.clone()).or_insert(at);
                        }
                    }
                    _ => {
                        self.possibly_created.remove(name);
                        self.tables.insert(name.clone());
                    }
                }
            }
            DdlKind::DropTable => {
                self.forget(name);
                self.dropped.insert(name.clone());
            }
            _ => {
                // After other DDL, the table's `CREATE_TIME` does not show when it was created, so a possibly created
                // table counts as one that existed before.
                self.possibly_created.remove(name);
                if let Some(new) = &part.new_name {
                    let complete = self.tables.contains(name) || is_migrated(name);
                    self.forget(name);
                    self.forget(&new.name);
                    if complete {
                        self.tables.insert(new.name.clone());
                    }
                }
            }
        }
    }

    /// Removes a table from the created and the possibly created tables.
    fn forget(&mut self, name: &TableName) {
        self.tables.remove(name);
        self.possibly_created.remove(name);
    }

    /// Returns whether the recorded statements created the table. For `CREATE TABLE IF NOT EXISTS`, the
    /// server's `create_time` decides.
    pub(super) fn contains(&self, name: &TableName, create_time: Option<u64>) -> bool {
        if self.tables.contains(name) {
            return true;
        }
        match (self.possibly_created.get(name), create_time) {
            (Some(&statement_time), Some(create_time)) => create_time >= u64::from(statement_time),
            _ => false,
        }
    }

    /// Returns whether [`Self::contains`] needs the table's creation time to decide.
    pub(super) fn needs_create_time(&self, name: &TableName) -> bool {
        self.possibly_created.contains_key(name)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::{SqlMode, ddl::parse};

    use super::*;

    fn record_uncertain(statements: &[&str]) -> CreatedTables {
        record_all(statements, Some(100))
    }

    fn record_all(statements: &[&str], uncertain_at: Option<u32>) -> CreatedTables {
        let mut created = CreatedTables::default();
        for sql in statements {
            for part in parse(sql, SqlMode::default(), "b").unwrap() {
                created.record(&part, uncertain_at, |name| name.schema == "a");
            }
        }
        created
    }

    fn creates(statements: &[&str], table: &str) -> bool {
        record_uncertain(statements).contains(&TableName::new("b", table), Some(90))
    }

    #[test]
    fn a_table_created_in_the_binlog_needs_no_load() {
        assert!(creates(&["CREATE TABLE t (a INT)"], "t"));
        assert!(creates(&["CREATE TABLE x (a INT)", "RENAME TABLE x TO t"], "t"));
        assert!(creates(&["CREATE TABLE t LIKE old"], "t"));
        // The target has the table under its previous name.
        assert!(creates(&["RENAME TABLE a.t TO b.t"], "t"));
        assert!(creates(&["ALTER TABLE a.t RENAME TO b.t"], "t"));
        assert!(creates(
            &["CREATE DATABASE b", "CREATE TABLE IF NOT EXISTS b.t (a INT)", "ALTER TABLE t ADD x INT"],
            "t"
        ));
        assert!(creates(&["DROP TABLE IF EXISTS t", "CREATE TABLE IF NOT EXISTS t (a INT)"], "t"));
    }

    #[test]
    fn a_table_that_existed_before_needs_a_load() {
        assert!(!creates(&[], "t"));
        assert!(!creates(&["ALTER TABLE t ADD x INT"], "t"));
        assert!(!creates(&["RENAME TABLE old TO t"], "t"));
        assert!(!creates(&["CREATE TABLE t (a INT)", "RENAME TABLE t TO x, old TO t"], "t"));
        assert!(!creates(&["CREATE TABLE t (a INT)", "DROP TABLE t", "RENAME TABLE old TO t"], "t"));
        assert!(!creates(&["CREATE DATABASE IF NOT EXISTS b"], "t"));
    }

    /// Many applications run this statement at every start.
    #[test]
    fn the_creation_time_decides_for_create_if_not_exists() {
        let name = TableName::new("b", "t");
        let created = record_uncertain(&["CREATE TABLE IF NOT EXISTS t (a INT)"]);
        assert!(created.needs_create_time(&name));
        for (at, expected) in [(Some(99), false), (Some(100), true), (None, false)] {
            assert_eq!(created.contains(&name, at), expected, "{at:?}");
        }
        let altered = record_uncertain(&["CREATE TABLE IF NOT EXISTS t (a INT)", "ALTER TABLE t ADD x INT"]);
        assert!(!altered.contains(&name, Some(101)), "the server reports the time of the ALTER TABLE");
    }

    /// Newer servers record in the event that the statement had an effect.
    #[test]
    fn a_statement_with_a_known_effect_creates_the_table() {
        let created = record_all(&["CREATE TABLE IF NOT EXISTS t (a INT)", "ALTER TABLE t ADD x INT"], None);
        assert!(created.contains(&TableName::new("b", "t"), None));
    }
}
