//! The inputs of the DDL rules.
//!
//! A rule is a pure function of a statement and of [`Facts`]. If it needs a fact that has not been read from
//! a server yet, it returns [`RuleError::MissingFact`], and is called again once the fact is available. So
//! only the necessary queries run, and tests can supply the results themselves.
use std::collections::BTreeMap;

use dm_schema::{Dialect, TableModel, TableName, ddl::DdlStatement};
use dm_table_state::TableFacts;
use dm_target::{DdlTracking, Profile};
use dm_worker_core::{
    tables::{OtherSourcesSnapshot, SchemaTracker},
    target_server::DatabaseContents,
};
use dm_worker_db::{failure::Failure, server::ServerInfo};

use super::zone_rules::ZoneRules;

/// Everything that a rule may read apart from the statement. A method fails with [`RuleError::MissingFact`]
/// until its query has run.
pub(crate) struct Facts<'a> {
    /// The source's table definitions at this binlog position, and the task's filters and routes.
    pub catalog: &'a SchemaTracker,
    /// The flavour, version and settings of the source server.
    pub source: &'a ServerInfo,
    pub target: &'a Profile,
    pub dialect: &'a Dialect,
    /// The `timezone` of the task.
    pub task_time_zone: Option<&'a str>,
    pub cache: &'a FactCache,
}

/// One of the task's two servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Source,
    Target,
}

/// A query that reads a table of the target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TargetScan {
    pub query: String,
    /// A SET statement that runs first.
    pub setup: Option<String>,
}

/// Builds the scan for any one row of `table` that `clauses` select. It selects two constants, because every scan
/// returns two integer columns.
pub(crate) fn any_row_query(table: &TableName, clauses: &str) -> String {
    format!("SELECT 1, 1 FROM {} {clauses} LIMIT 1", table.quoted())
}

/// A fact that a rule needs from a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FactRequest {
    /// The source's current definition of a table.
    SourceTable(TableName),
    /// The names of all tables of the source.
    SourceTableNames,
    /// The default character sets of the source's databases.
    SourceCharsets,
    /// The source's current `SHOW CREATE TABLE`.
    SourceCreateTable(TableName),
    /// The statements that change a source table or database, from the current one to the end of the binlog.
    LaterDdl(TableName),
    /// The value of a global variable of the source.
    SourceGlobal(&'static str),
    /// The rules of the time zone that a server knows by this name.
    TimeZone(Side, String),
    /// The target's definition of a table.
    TargetTable(TableName),
    /// The target's `SHOW CREATE TABLE`, after the optional `SET time_zone` statement in `zone`.
    TargetCreateTable { table: TableName, zone: Option<String> },
    /// The options and objects of a target database.
    TargetDatabase(String),
    /// Whether a table of the target has rows, once all rows before the statement are applied.
    TargetHasRows(TableName),
    /// The result of a query for pairs of numbers on the target, once all rows before the statement are applied.
    TargetScan(TargetScan),
    /// The tables of the task's other sources, and the target tables that they are removing.
    OtherSources,
    /// The evidence that these target tables hold rows which the source lacks.
    TargetOnlyRows(Vec<TableName>),
}

/// The reason why a rule has returned no result.
#[derive(Debug)]
pub(crate) enum RuleError {
    /// The rule must be called again once this fact is available.
    MissingFact(FactRequest),
    /// The statement cannot be executed.
    Rejected(Box<Failure>),
}

impl From<Failure> for RuleError {
    fn from(failure: Failure) -> Self {
        Self::Rejected(Box::new(failure))
    }
}

/// The query results for one evaluation of a rule. A map value of `None` means that the object does not
/// exist.
#[derive(Debug, Default)]
pub(crate) struct FactCache {
    pub source_tables: BTreeMap<TableName, Option<TableModel>>,
    pub source_table_names: Option<Vec<TableName>>,
    pub source_charsets: Option<Vec<(String, String)>>,
    pub source_create_tables: BTreeMap<TableName, Option<String>>,
    /// `None` means that the backlog is too long to read.
    pub later_ddl: BTreeMap<TableName, Option<Vec<DdlStatement>>>,
    pub source_globals: BTreeMap<&'static str, Option<String>>,
    pub time_zones: BTreeMap<(Side, String), Option<ZoneRules>>,
    pub target_scans: BTreeMap<TargetScan, Vec<(i64, i64)>>,
    pub target_tables: BTreeMap<TableName, Option<TableModel>>,
    pub target_create_tables: BTreeMap<(TableName, Option<String>), Option<String>>,
    pub target_databases: BTreeMap<String, Option<DatabaseContents>>,
    pub target_has_rows: BTreeMap<TableName, bool>,
    pub other_sources: Option<OtherSourcesSnapshot>,
    pub table_facts: BTreeMap<TableName, TableFacts>,
}

impl<'a> Facts<'a> {
    /// Returns a table's current definition on the source, which may be newer than the statement.
    pub(crate) fn source_table(&self, name: &TableName) -> Result<Option<&'a TableModel>, RuleError> {
        let known = self.cache.source_tables.get(name);
        known
            .map(Option::as_ref)
            .ok_or_else(|| RuleError::MissingFact(FactRequest::SourceTable(name.clone())))
    }

    /// Returns the names of all tables that currently exist on the source.
    pub(crate) fn source_table_names(&self) -> Result<&'a [TableName], RuleError> {
        self.cache.source_table_names.as_deref().ok_or(RuleError::MissingFact(FactRequest::SourceTableNames))
    }

    /// Returns the name and the current default character set of each source database.
    pub(crate) fn source_charsets(&self) -> Result<&'a [(String, String)], RuleError> {
        self.cache.source_charsets.as_deref().ok_or(RuleError::MissingFact(FactRequest::SourceCharsets))
    }

    /// Returns a table's current `SHOW CREATE TABLE` on the source.
    pub(crate) fn source_create_table(&self, name: &TableName) -> Result<Option<&'a str>, RuleError> {
        let known = self.cache.source_create_tables.get(name);
        known
            .map(Option::as_deref)
            .ok_or_else(|| RuleError::MissingFact(FactRequest::SourceCreateTable(name.clone())))
    }

    /// Returns the statements after the current one that change its table or database `name`, or `None` if the
    /// backlog is too long to read.
    pub(crate) fn later_ddl(&self, name: &TableName) -> Result<Option<&'a [DdlStatement]>, RuleError> {
        // The first unapplied statement is the one that is being planned.
        Ok(self.unapplied_ddl(name)?.map(|parts| parts.get(1..).unwrap_or_default()))
    }

    /// Returns the statements that change `name`, from the current one on, or `None` if the backlog is too long to
    /// read.
    pub(crate) fn unapplied_ddl(&self, name: &TableName) -> Result<Option<&'a [DdlStatement]>, RuleError> {
        let known = self.cache.later_ddl.get(name);
        known.map(Option::as_deref).ok_or_else(|| RuleError::MissingFact(FactRequest::LaterDdl(name.clone())))
    }

    /// Returns the current value of a global variable of the source.
    pub(crate) fn source_global(&self, variable: &'static str) -> Result<Option<&'a str>, RuleError> {
        let known = self.cache.source_globals.get(variable);
        known.map(Option::as_deref).ok_or(RuleError::MissingFact(FactRequest::SourceGlobal(variable)))
    }

    /// Returns the rules of a time zone on one server, or `None` if that server does not know the name.
    pub(crate) fn time_zone(&self, side: Side, name: &str) -> Result<Option<&'a ZoneRules>, RuleError> {
        let known = self.cache.time_zones.get(&(side, name.to_owned()));
        known
            .map(Option::as_ref)
            .ok_or_else(|| RuleError::MissingFact(FactRequest::TimeZone(side, name.to_owned())))
    }

    /// Returns the result of a query for two integer columns, run on the target after all earlier rows are
    /// applied.
    pub(crate) fn target_scan(&self, query: String) -> Result<&'a [(i64, i64)], RuleError> {
        self.target_scan_with_setup(TargetScan { query, setup: None })
    }

    /// Returns the result of a query on the target like [`Self::target_scan`], after an optional SET
    /// statement.
    pub(crate) fn target_scan_with_setup(&self, scan: TargetScan) -> Result<&'a [(i64, i64)], RuleError> {
        let known = self.cache.target_scans.get(&scan);
        known.map(Vec::as_slice).ok_or(RuleError::MissingFact(FactRequest::TargetScan(scan)))
    }

    /// Returns whether `clauses`, such as a WHERE clause, select any row of a target table.
    pub(crate) fn target_finds_row(&self, table: &TableName, clauses: &str) -> Result<bool, RuleError> {
        Ok(!self.target_scan(any_row_query(table, clauses))?.is_empty())
    }

    /// Returns whether `old_alter_table` is enabled on the source. The binlog does not record the variable,
    /// so the global value stands in for the session's.
    pub(crate) fn source_has_old_alter_table(&self) -> Result<bool, RuleError> {
        Ok(self.source_global("old_alter_table")?.is_some_and(|value| ["ON", "1", "COPY"].contains(&value)))
    }

    pub(crate) fn source_is_mysql_57(&self) -> bool {
        self.source.version.starts_with("5.")
    }

    /// Returns whether the source is MySQL 8.0 or later.
    pub(crate) fn source_is_mysql_8(&self) -> bool {
        self.source.flavor == dm_binlog::Flavor::MySql && !self.source_is_mysql_57()
    }

    /// Returns whether the target is MySQL 8.0 or later.
    pub(crate) fn target_is_mysql_8(&self) -> bool {
        !self.target.mariadb && !self.target_is_tidb() && !self.target_is_mysql_57()
    }

    pub(crate) fn target_is_tidb(&self) -> bool {
        self.target.ddl == DdlTracking::Jobs
    }

    pub(crate) fn target_is_mysql_57(&self) -> bool {
        !self.target.mariadb && self.target.version.starts_with("5.")
    }

    /// Returns the parsed definition of a target table, or `None` if the table does not exist.
    pub(crate) fn target_table(&self, name: &TableName) -> Result<Option<&'a TableModel>, RuleError> {
        let known = self.cache.target_tables.get(name);
        known
            .map(Option::as_ref)
            .ok_or_else(|| RuleError::MissingFact(FactRequest::TargetTable(name.clone())))
    }

    /// Returns a table's `SHOW CREATE TABLE` on the target. `zone` is a `SET time_zone` statement, which
    /// affects TIMESTAMP defaults.
    pub(crate) fn target_create_table(
        &self,
        name: &TableName,
        zone: Option<&str>,
    ) -> Result<Option<&'a str>, RuleError> {
        let key = (name.clone(), zone.map(str::to_owned));
        let known = self.cache.target_create_tables.get(&key);
        let (table, zone) = key;
        known
            .map(Option::as_deref)
            .ok_or(RuleError::MissingFact(FactRequest::TargetCreateTable { table, zone }))
    }

    /// Returns the options and objects of a target database, or `None` if it does not exist.
    pub(crate) fn target_database(&self, schema: &str) -> Result<Option<&'a DatabaseContents>, RuleError> {
        let known = self.cache.target_databases.get(schema);
        known
            .map(Option::as_ref)
            .ok_or_else(|| RuleError::MissingFact(FactRequest::TargetDatabase(schema.to_owned())))
    }

    /// Returns whether a target table has rows after all earlier changes are applied.
    pub(crate) fn target_has_rows(&self, name: &TableName) -> Result<bool, RuleError> {
        let known = self.cache.target_has_rows.get(name);
        known.copied().ok_or_else(|| RuleError::MissingFact(FactRequest::TargetHasRows(name.clone())))
    }

    /// Returns the tables and pending removals of the task's other sources, by source id.
    pub(crate) fn other_sources(&self) -> Result<&'a OtherSourcesSnapshot, RuleError> {
        self.cache.other_sources.as_ref().ok_or(RuleError::MissingFact(FactRequest::OtherSources))
    }

    /// Returns the facts from which the permits of a DDL statement on these target tables follow.
    pub(crate) fn table_facts(&self, tables: &[TableName]) -> Result<Vec<TableFacts>, RuleError> {
        let known = tables.iter().map(|table| self.cache.table_facts.get(table).cloned());
        known
            .collect::<Option<_>>()
            .ok_or_else(|| RuleError::MissingFact(FactRequest::TargetOnlyRows(tables.to_vec())))
    }

    /// Returns a source table's definition before the statement: the stored one, or else that of its target
    /// table. Returns `None` for a table that is not migrated, which the account may not be allowed to read.
    ///
    /// A target table has the source's unique keys and foreign keys under every `transform`, but may have other types and
    /// fewer columns. So the result must never be used to decode rows or to apply a rule.
    pub(crate) fn table_before(&self, table: &TableName) -> Result<Option<TableModel>, RuleError> {
        if let Some(known) = self.catalog.get(table) {
            return Ok(Some(known.model()?));
        }
        let Some(target) = self.catalog.rules.target_of(table)? else { return Ok(None) };
        Ok(self.target_table(&target)?.cloned())
    }
}
