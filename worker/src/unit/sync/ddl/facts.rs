//! What the rules for a DDL may know.
//!
//! A rule is a function of the statement and of [`Facts`]. Where it has to know something of a server that was not asked for it yet, it
//! ends with [`Stop::Ask`]; once there is an answer it is called again. So only what a statement needs is asked, and tests give the answers
//! themselves.
use std::collections::BTreeMap;

use dm_schema::{Dialect, TableModel, TableName};

use crate::{
    downstream::Contents,
    failure::Failure,
    unit::sync::tables::{catalog::Catalog, other_sources::OtherSourcesNow},
    upstream::SourceIdentity,
};

/// Everything that a rule may look at beside the statement.
pub struct Facts<'a> {
    /// The source's tables at this position of the binlog, and where they go.
    pub catalog: &'a Catalog,
    /// The source's server.
    pub source: &'a SourceIdentity,
    pub dialect: &'a Dialect,
    pub answers: &'a Answers,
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
    /// The offset of a time zone that the source knows by this name, at a time.
    TimeZone { name: String, timestamp: u32 },
    /// The target's definition of a table.
    TargetTable(TableName),
    /// The same as text, as a session shows it whose time zone this statement sets.
    TargetText { table: TableName, zone: Option<String> },
    /// What a database of the target holds.
    TargetDatabase(String),
    /// Whether a table of the target has rows, once all rows before the statement are applied.
    TargetRows(TableName),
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
    pub time_zones: BTreeMap<(String, u32), String>,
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

    pub fn time_zone(&self, name: &str, timestamp: u32) -> Result<&'a str, Stop> {
        let key = (name.to_owned(), timestamp);
        let known = self.answers.time_zones.get(&key);
        known.map(String::as_str).ok_or(Stop::Ask(Question::TimeZone { name: key.0, timestamp }))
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
