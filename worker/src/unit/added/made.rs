//! Which tables the part of the binlog makes that a task has still to read: of those all rows come with it.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

/// Told by the statements, in their order.
#[derive(Debug, Default)]
pub struct CreatedTables {
    tables: BTreeSet<TableName>,
    /// By `CREATE TABLE IF NOT EXISTS`, at this time: they may have been there before.
    perhaps: BTreeMap<TableName, u32>,
    /// These are gone, or were when the part began.
    dropped: BTreeSet<TableName>,
    /// The same for all tables of a database.
    fresh: BTreeSet<String>,
}

impl CreatedTables {
    /// `doubt`: when it was executed, if its event does not say that it has changed anything. `had`: whether the target has all
    /// rows of the table from before.
    pub fn take(&mut self, part: &DdlStatement, doubt: Option<u32>, had: impl Fn(&TableName) -> bool) {
        let Some(name) = part.tables.first() else { return };
        match part.kind {
            DdlKind::CreateDatabase if !part.if_not_exists => {
                self.fresh.insert(name.schema.clone());
            }
            DdlKind::DropDatabase => {
                self.tables.retain(|t| t.schema != name.schema);
                self.perhaps.retain(|t, _| t.schema != name.schema);
                self.fresh.insert(name.schema.clone());
            }
            DdlKind::CreateTable | DdlKind::CreateTableLike | DdlKind::CreateTableSelect => {
                let absent = self.fresh.contains(&name.schema) || self.dropped.contains(name);
                match doubt.filter(|_| part.if_not_exists && !absent) {
                    None => {
                        self.perhaps.remove(name);
                        self.tables.insert(name.clone());
                    }
                    Some(_) if self.tables.contains(name) => {}
                    Some(at) => {
                        self.perhaps.entry(name.clone()).or_insert(at);
                    }
                }
            }
            DdlKind::DropTable => {
                self.forget(name);
                self.dropped.insert(name.clone());
            }
            _ => {
                // When it was made can't be seen any more.
                self.perhaps.remove(name);
                if let Some(new) = &part.new_name {
                    let whole = self.tables.contains(name) || had(name);
                    self.forget(name);
                    self.forget(&new.name);
                    if whole {
                        self.tables.insert(new.name.clone());
                    }
                }
            }
        }
    }

    fn forget(&mut self, name: &TableName) {
        self.tables.remove(name);
        self.perhaps.remove(name);
    }

    /// `made`: when the server says that the table was made.
    pub fn has(&self, name: &TableName, made: Option<u64>) -> bool {
        let since = self.perhaps.get(name).is_some_and(|at| made.is_some_and(|made| made >= u64::from(*at)));
        since || self.tables.contains(name)
    }

    /// Whether [`Self::has`] needs that time.
    pub fn may_have(&self, name: &TableName) -> bool {
        self.perhaps.contains_key(name)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::{SqlMode, ddl::parse};

    use super::*;

    fn made(statements: &[&str]) -> CreatedTables {
        executed(statements, Some(100))
    }

    fn executed(statements: &[&str], doubt: Option<u32>) -> CreatedTables {
        let mut made = CreatedTables::default();
        for sql in statements {
            for part in parse(sql, SqlMode::default(), "b").unwrap() {
                made.take(&part, doubt, |name| name.schema == "a");
            }
        }
        made
    }

    fn has(statements: &[&str], table: &str) -> bool {
        made(statements).has(&TableName::new("b", table), Some(90))
    }

    #[test]
    fn a_table_comes_whole_if_the_binlog_makes_it() {
        assert!(has(&["CREATE TABLE t (a INT)"], "t"));
        assert!(has(&["CREATE TABLE x (a INT)", "RENAME TABLE x TO t"], "t"));
        assert!(has(&["CREATE TABLE t LIKE old"], "t"));
        // It is at the target under its former name.
        assert!(has(&["RENAME TABLE a.t TO b.t"], "t"));
        assert!(has(&["ALTER TABLE a.t RENAME TO b.t"], "t"));
        assert!(has(
            &["CREATE DATABASE b", "CREATE TABLE IF NOT EXISTS b.t (a INT)", "ALTER TABLE t ADD x INT"],
            "t"
        ));
        assert!(has(&["DROP TABLE IF EXISTS t", "CREATE TABLE IF NOT EXISTS t (a INT)"], "t"));
    }

    #[test]
    fn a_table_that_was_there_before_does_not() {
        assert!(!has(&[], "t"));
        assert!(!has(&["ALTER TABLE t ADD x INT"], "t"));
        assert!(!has(&["RENAME TABLE old TO t"], "t"));
        assert!(!has(&["CREATE TABLE t (a INT)", "RENAME TABLE t TO x, old TO t"], "t"));
        assert!(!has(&["CREATE TABLE t (a INT)", "DROP TABLE t", "RENAME TABLE old TO t"], "t"));
        assert!(!has(&["CREATE DATABASE IF NOT EXISTS b"], "t"));
    }

    /// Applications do so each time they start.
    #[test]
    fn the_server_says_whether_create_if_not_exists_has_made_it() {
        let name = TableName::new("b", "t");
        let made_then = made(&["CREATE TABLE IF NOT EXISTS t (a INT)"]);
        assert!(made_then.may_have(&name));
        for (at, expected) in [(Some(99), false), (Some(100), true), (None, false)] {
            assert_eq!(made_then.has(&name, at), expected, "{at:?}");
        }
        let altered = made(&["CREATE TABLE IF NOT EXISTS t (a INT)", "ALTER TABLE t ADD x INT"]);
        assert!(!altered.has(&name, Some(101)), "the server tells when it was altered");
    }

    /// Newer servers say in the event that it has changed something.
    #[test]
    fn what_has_surely_been_executed_has_made_it() {
        let made = executed(&["CREATE TABLE IF NOT EXISTS t (a INT)", "ALTER TABLE t ADD x INT"], None);
        assert!(made.has(&TableName::new("b", "t"), None));
    }
}
