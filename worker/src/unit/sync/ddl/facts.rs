//! The inputs of the DDL rules.
//!
//! A rule is a pure function of a statement and of [`Facts`]. If it needs a fact that has not been read from
//! a server yet, it returns [`RuleError::MissingFact`], and is called again once the fact is available. So
//! only the necessary queries run, and tests can supply the results themselves.
use std::collections::BTreeMap;

use dm_schema::{Dialect, TableModel, TableName};
use dm_target::{DdlTracking, Profile};

use super::zone_rules::ZoneRules;
use crate::{
    failure::Failure,
    source::SourceIdentity,
    tables::{catalog::Catalog, other_sources::OtherSourcesNow},
    target::Contents,
};

/// Everything that a rule may read apart from the statement. A method fails with [`RuleError::MissingFact`]
/// until its query has run.
pub struct Facts<'a> {
    /// The source's table definitions at this binlog position, and the task's filters and routes.
    pub catalog: &'a Catalog,
    /// The flavour, version and settings of the source server.
    pub source: &'a SourceIdentity,
    pub target: &'a Profile,
    pub dialect: &'a Dialect,
    /// The `timezone` of the task.
    pub task_time_zone: Option<&'a str>,
    pub answers: &'a Answers,
}

/// One of the task's two servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Source,
    Target,
}

/// A query that reads a table of the target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scan {
    pub query: String,
    /// A SET statement that runs first.
    pub setup: Option<String>,
}

/// A fact that a rule needs from a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// The source's current definition of a table.
    SourceTable(TableName),
    /// The names of all tables of the source.
    SourceTableNames,
    /// The default character sets of the source's databases.
    SourceCharsets,
    /// The source's current `SHOW CREATE TABLE`.
    SourceText(TableName),
    /// The value of a global variable of the source.
    SourceGlobal(&'static str),
    /// The rules of the time zone that a server knows by this name.
    TimeZone(Side, String),
    /// The target's definition of a table.
    TargetTable(TableName),
    /// The target's `SHOW CREATE TABLE`, after the optional `SET time_zone` statement in `zone`.
    TargetText { table: TableName, zone: Option<String> },
    /// The options and objects of a target database.
    TargetDatabase(String),
    /// Whether a table of the target has rows, once all rows before the statement are applied.
    TargetRows(TableName),
    /// The result of a query for pairs of numbers on the target, once all rows before the statement are applied.
    TargetScan(Scan),
    /// The tables of the task's other sources, and the target tables that they are removing.
    OtherSources,
}

/// The reason why a rule has returned no result.
#[derive(Debug)]
pub enum Stop {
    /// The rule must be called again once this fact is available.
    Ask(Question),
    /// The statement cannot be executed.
    Refuse(Box<Failure>),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Refuse(Box::new(failure))
    }
}

/// The query results for one evaluation of a rule. A map value of `None` means that the object does not
/// exist.
#[derive(Debug, Default)]
pub struct Answers {
    pub source_tables: BTreeMap<TableName, Option<TableModel>>,
    pub source_table_names: Option<Vec<TableName>>,
    pub source_charsets: Option<Vec<(String, String)>>,
    pub source_texts: BTreeMap<TableName, Option<String>>,
    pub source_globals: BTreeMap<&'static str, Option<String>>,
    pub time_zones: BTreeMap<(Side, String), Option<ZoneRules>>,
    pub target_scans: BTreeMap<Scan, Vec<(i64, i64)>>,
    pub target_tables: BTreeMap<TableName, Option<TableModel>>,
    pub target_texts: BTreeMap<(TableName, Option<String>), Option<String>>,
    pub target_databases: BTreeMap<String, Option<Contents>>,
    pub target_rows: BTreeMap<TableName, bool>,
    pub other_sources: Option<OtherSourcesNow>,
}

impl<'a> Facts<'a> {
    /// Returns a table's current definition on the source, which may be newer than the statement.
    pub fn source_table(&self, name: &TableName) -> Result<Option<&'a TableModel>, Stop> {
        let known = self.answers.source_tables.get(name);
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::SourceTable(name.clone())))
    }

    /// Returns the names of all tables that currently exist on the source.
    pub fn source_table_names(&self) -> Result<&'a [TableName], Stop> {
        self.answers.source_table_names.as_deref().ok_or(Stop::Ask(Question::SourceTableNames))
    }

    /// Returns the name and the current default character set of each source database.
    pub fn source_charsets(&self) -> Result<&'a [(String, String)], Stop> {
        self.answers.source_charsets.as_deref().ok_or(Stop::Ask(Question::SourceCharsets))
    }

    /// Returns a table's current `SHOW CREATE TABLE` on the source.
    pub fn source_text(&self, name: &TableName) -> Result<Option<&'a str>, Stop> {
        let known = self.answers.source_texts.get(name);
        known.map(Option::as_deref).ok_or_else(|| Stop::Ask(Question::SourceText(name.clone())))
    }

    /// Returns the current value of a global variable of the source.
    pub fn source_global(&self, variable: &'static str) -> Result<Option<&'a str>, Stop> {
        let known = self.answers.source_globals.get(variable);
        known.map(Option::as_deref).ok_or(Stop::Ask(Question::SourceGlobal(variable)))
    }

    /// Returns the rules of a time zone on one server, or `None` if that server does not know the name.
    pub fn time_zone(&self, side: Side, name: &str) -> Result<Option<&'a ZoneRules>, Stop> {
        let known = self.answers.time_zones.get(&(side, name.to_owned()));
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::TimeZone(side, name.to_owned())))
    }

    /// Returns the result of a query for two integer columns, run on the target after all earlier rows are
    /// applied.
    pub fn target_scan(&self, query: String) -> Result<&'a [(i64, i64)], Stop> {
        self.target_scan_after(Scan { query, setup: None })
    }

    /// Returns the result of a query on the target like [`Self::target_scan`], after an optional SET
    /// statement.
    pub fn target_scan_after(&self, scan: Scan) -> Result<&'a [(i64, i64)], Stop> {
        let known = self.answers.target_scans.get(&scan);
        known.map(Vec::as_slice).ok_or(Stop::Ask(Question::TargetScan(scan)))
    }

    /// Returns whether `old_alter_table` is enabled on the source. The binlog does not record the variable,
    /// so the global value stands in for the session's.
    pub fn source_has_old_alter_table(&self) -> Result<bool, Stop> {
        Ok(self.source_global("old_alter_table")?.is_some_and(|value| ["ON", "1", "COPY"].contains(&value)))
    }

    pub fn source_is_mysql_57(&self) -> bool {
        self.source.version.starts_with("5.")
    }

    /// Returns whether the source is MySQL 8.0 or later.
    pub fn source_is_mysql_8(&self) -> bool {
        self.source.flavor == dm_binlog::Flavor::MySql && !self.source_is_mysql_57()
    }

    /// Returns whether the target is MySQL 8.0 or later.
    pub fn target_is_mysql_8(&self) -> bool {
        !self.target.mariadb && !self.target_is_tidb() && !self.target_is_mysql_57()
    }

    pub fn target_is_tidb(&self) -> bool {
        self.target.ddl == DdlTracking::Jobs
    }

    pub fn target_is_mysql_57(&self) -> bool {
        !self.target.mariadb && self.target.version.starts_with("5.")
    }

    /// Returns the parsed definition of a target table, or `None` if the table does not exist.
    pub fn target_table(&self, name: &TableName) -> Result<Option<&'a TableModel>, Stop> {
        let known = self.answers.target_tables.get(name);
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::TargetTable(name.clone())))
    }

    /// Returns a table's `SHOW CREATE TABLE` on the target. `zone` is a `SET time_zone` statement, which
    /// affects TIMESTAMP defaults.
    pub fn target_text(&self, name: &TableName, zone: Option<&str>) -> Result<Option<&'a str>, Stop> {
        let key = (name.clone(), zone.map(str::to_owned));
        let known = self.answers.target_texts.get(&key);
        known.map(Option::as_deref).ok_or(Stop::Ask(Question::TargetText { table: key.0, zone: key.1 }))
    }

    /// Returns the options and objects of a target database, or `None` if it does not exist.
    pub fn target_database(&self, schema: &str) -> Result<Option<&'a Contents>, Stop> {
        let known = self.answers.target_databases.get(schema);
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::TargetDatabase(schema.to_owned())))
    }

    /// Returns whether a target table has rows after all earlier changes are applied.
    pub fn target_has_rows(&self, name: &TableName) -> Result<bool, Stop> {
        let known = self.answers.target_rows.get(name);
        known.copied().ok_or_else(|| Stop::Ask(Question::TargetRows(name.clone())))
    }

    /// Returns the tables and pending removals of the task's other sources, by source id.
    pub fn other_sources(&self) -> Result<&'a OtherSourcesNow, Stop> {
        self.answers.other_sources.as_ref().ok_or(Stop::Ask(Question::OtherSources))
    }

    /// Returns a source table's definition before the statement: the stored one, or else that of its target
    /// table.
    pub fn table_before(&self, table: &TableName) -> Result<Option<TableModel>, Stop> {
        if let Some(known) = self.catalog.get(table) {
            return Ok(Some(known.model()?));
        }
        // A table that is not migrated, such as the parent of a foreign key, keeps its name.
        let target = self.catalog.rules.target_of(table)?;
        Ok(self.target_table(target.as_ref().unwrap_or(table))?.cloned())
    }
}
