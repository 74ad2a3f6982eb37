//! What the rules for a DDL may know.
//!
//! A rule is a function of the statement and of [`Facts`]. Where it has to know something of a server that was not asked for it yet, it
//! ends with [`Stop::Ask`]; once there is an answer it is called again. So only what a statement needs is asked, and tests give the answers
//! themselves.
use std::collections::BTreeMap;

use dm_schema::{Dialect, TableModel, TableName};
use dm_target::{DdlTracking, Profile};

use super::zone_rules::ZoneRules;
use crate::{
    failure::Failure,
    source::SourceIdentity,
    target::Contents,
    unit::sync::tables::{catalog::Catalog, other_sources::OtherSourcesNow},
};

/// Everything that a rule may look at beside the statement.
pub struct Facts<'a> {
    /// The source's tables at this position of the binlog, and where they go.
    pub catalog: &'a Catalog,
    /// The source's server.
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

/// What a server has to be asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// The source's present definition of a table.
    SourceTable(TableName),
    /// The names of all tables of the source.
    SourceTableNames,
    /// The default character sets of the source's databases.
    SourceCharsets,
    /// The source's present `SHOW CREATE TABLE`.
    SourceText(TableName),
    /// The value of a global variable of the source.
    SourceGlobal(&'static str),
    /// The rules of the time zone that a server knows by this name.
    TimeZone(Side, String),
    /// The target's definition of a table.
    TargetTable(TableName),
    /// The same as text, as a session shows it whose time zone this statement sets.
    TargetText { table: TableName, zone: Option<String> },
    /// What a database of the target holds.
    TargetDatabase(String),
    /// Whether a table of the target has rows, once all rows before the statement are applied.
    TargetRows(TableName),
    /// The result of a query for pairs of numbers on the target, once all rows before the statement are applied.
    TargetScan(Scan),
    /// What the task's other sources have.
    OtherSources,
}

/// Why a rule gives no decision.
#[derive(Debug)]
pub enum Stop {
    /// It has to know this first.
    Ask(Question),
    /// The statement can't be executed.
    Refuse(Box<Failure>),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Refuse(Box::new(failure))
    }
}

/// What the servers have answered; `None` in it: there is no such object.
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
    pub fn source_table(&self, name: &TableName) -> Result<Option<&'a TableModel>, Stop> {
        let known = self.answers.source_tables.get(name);
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::SourceTable(name.clone())))
    }

    pub fn source_table_names(&self) -> Result<&'a [TableName], Stop> {
        self.answers.source_table_names.as_deref().ok_or(Stop::Ask(Question::SourceTableNames))
    }

    pub fn source_charsets(&self) -> Result<&'a [(String, String)], Stop> {
        self.answers.source_charsets.as_deref().ok_or(Stop::Ask(Question::SourceCharsets))
    }

    pub fn source_text(&self, name: &TableName) -> Result<Option<&'a str>, Stop> {
        let known = self.answers.source_texts.get(name);
        known.map(Option::as_deref).ok_or_else(|| Stop::Ask(Question::SourceText(name.clone())))
    }

    pub fn source_global(&self, variable: &'static str) -> Result<Option<&'a str>, Stop> {
        let known = self.answers.source_globals.get(variable);
        known.map(Option::as_deref).ok_or(Stop::Ask(Question::SourceGlobal(variable)))
    }

    pub fn time_zone(&self, side: Side, name: &str) -> Result<Option<&'a ZoneRules>, Stop> {
        let known = self.answers.time_zones.get(&(side, name.to_owned()));
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::TimeZone(side, name.to_owned())))
    }

    pub fn target_scan(&self, query: String) -> Result<&'a [(i64, i64)], Stop> {
        self.target_scan_after(Scan { query, setup: None })
    }

    pub fn target_scan_after(&self, scan: Scan) -> Result<&'a [(i64, i64)], Stop> {
        let known = self.answers.target_scans.get(&scan);
        known.map(Vec::as_slice).ok_or(Stop::Ask(Question::TargetScan(scan)))
    }

    /// The binlog does not record the variable, so the global value is the only evidence of the session's.
    pub fn source_has_old_alter_table(&self) -> Result<bool, Stop> {
        Ok(self.source_global("old_alter_table")?.is_some_and(|value| ["ON", "1", "COPY"].contains(&value)))
    }

    pub fn source_is_mysql_57(&self) -> bool {
        self.source.version.starts_with("5.")
    }

    pub fn source_is_mysql_8(&self) -> bool {
        self.source.flavor == dm_binlog::Flavor::MySql && !self.source_is_mysql_57()
    }

    pub fn target_is_mysql_8(&self) -> bool {
        !self.target.mariadb && !self.target_is_tidb() && !self.target_is_mysql_57()
    }

    pub fn target_is_tidb(&self) -> bool {
        self.target.ddl == DdlTracking::Jobs
    }

    pub fn target_is_mysql_57(&self) -> bool {
        !self.target.mariadb && self.target.version.starts_with("5.")
    }

    pub fn target_table(&self, name: &TableName) -> Result<Option<&'a TableModel>, Stop> {
        let known = self.answers.target_tables.get(name);
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::TargetTable(name.clone())))
    }

    pub fn target_text(&self, name: &TableName, zone: Option<&str>) -> Result<Option<&'a str>, Stop> {
        let key = (name.clone(), zone.map(str::to_owned));
        let known = self.answers.target_texts.get(&key);
        known.map(Option::as_deref).ok_or(Stop::Ask(Question::TargetText { table: key.0, zone: key.1 }))
    }

    pub fn target_database(&self, schema: &str) -> Result<Option<&'a Contents>, Stop> {
        let known = self.answers.target_databases.get(schema);
        known.map(Option::as_ref).ok_or_else(|| Stop::Ask(Question::TargetDatabase(schema.to_owned())))
    }

    pub fn target_has_rows(&self, name: &TableName) -> Result<bool, Stop> {
        let known = self.answers.target_rows.get(name);
        known.copied().ok_or_else(|| Stop::Ask(Question::TargetRows(name.clone())))
    }

    pub fn other_sources(&self) -> Result<&'a OtherSourcesNow, Stop> {
        self.answers.other_sources.as_ref().ok_or(Stop::Ask(Question::OtherSources))
    }

    /// A table of the source as it was before the statement, as far as that is known.
    pub fn table_before(&self, table: &TableName) -> Result<Option<TableModel>, Stop> {
        if let Some(known) = self.catalog.get(table) {
            return Ok(Some(known.model()?));
        }
        // A table that is not migrated, such as the parent of a foreign key, keeps its name.
        let target = self.catalog.rules.target_of(table)?;
        Ok(self.target_table(target.as_ref().unwrap_or(table))?.cloned())
    }
}
