//! Types of binlog events, as event filters name them.

/// Every name that `events` may hold.
pub const EVENT_NAMES: &[&str] = &[
    "all",
    "all dml",
    "all ddl",
    "none",
    "none dml",
    "none ddl",
    "incompatible ddl changes",
    "insert",
    "update",
    "delete",
    "create database",
    "create schema",
    "drop database",
    "drop schema",
    "alter database",
    "alter schema",
    "create table",
    "drop table",
    "truncate table",
    "rename table",
    "create index",
    "drop index",
    "create view",
    "drop view",
    "alter table",
    "add column",
    "drop column",
    "modify column",
    "rename column",
    "value range decrease",
    "precision decrease",
    "modify default value",
    "set default value",
    "modify columns order",
    "modify charset",
    "modify collation",
    "remove auto increment",
    "rename index",
    "alter index visibility",
    "add primary key",
    "drop primary key",
    "drop unique key",
    "add foreign key",
    "drop foreign key",
    "modify constraint",
    "modify storage engine",
    "rebase auto id",
    "add table partition",
    "drop table partition",
    "truncate table partition",
    "reorganize table partition",
    "rebuild table partition",
    "coalesce table partition",
    "split table partition",
    "exchange table partition",
    "modify schema charset and collation",
    "modify schema charset and collate",
    "modify table charset and collate",
    "modify table comment",
    "multi schema change",
    "alter table partitioning",
    "remove table partitioning",
    "recover table",
    "alter ttl info",
    "alter ttl remove",
];

/// Event types that are accepted in `events` but never match.
pub const NEVER: [&str; 6] = [
    "create view",
    "drop view",
    "split table partition",
    "recover table",
    "alter ttl info",
    "alter ttl remove",
];

/// Event types that can only be detected by comparing the table definitions before and after the statement.
pub(super) const DEFINITION_DEPENDENT_EVENTS: [&str; 11] = [
    "modify column",
    "set default value",
    "value range decrease",
    "precision decrease",
    "modify default value",
    "modify columns order",
    "modify charset",
    "modify collation",
    "remove auto increment",
    "drop unique key",
    "incompatible ddl changes",
];

/// The event types that `incompatible ddl changes` includes.
const INCOMPATIBLE_EVENTS: &[&str] = &[
    "modify column",
    "value range decrease",
    "precision decrease",
    "rename column",
    "rename index",
    "drop column",
    "drop index",
    "drop table",
    "drop database",
    "truncate table",
    "rename table",
    "truncate table partition",
    "drop table partition",
    "drop primary key",
    "drop unique key",
    "modify default value",
    "modify constraint",
    "modify columns order",
    "modify charset",
    "modify collation",
    "remove auto increment",
    "modify storage engine",
    "reorganize table partition",
    "rebuild table partition",
    "coalesce table partition",
    "split table partition",
    "exchange table partition",
    "modify schema charset and collation",
];

/// All event types that apply to one change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventTypes {
    pub(super) ddl: bool,
    names: Vec<&'static str>,
    /// Whether event types may be missing because the table definitions are unknown.
    pub(super) definitions_unknown: bool,
    /// Whether the clause is a MODIFY or CHANGE of a column.
    pub(super) redefines_column: bool,
    /// Whether the clause changes how values are stored or computed, which makes it incompatible whatever its names.
    pub(super) converts_values: bool,
}

impl EventTypes {
    /// Creates the event type of a row change: `insert`, `update` or `delete`.
    pub fn dml(name: &'static str) -> Self {
        EventTypes { ddl: false, names: vec![name], ..Self::default() }
    }

    pub(super) fn ddl(names: &[&'static str]) -> Self {
        EventTypes { ddl: true, names: names.to_vec(), ..Self::default() }
    }

    pub(super) fn add(&mut self, name: &'static str) {
        if !self.names.contains(&name) {
            self.names.push(name);
        }
    }

    /// Returns `Some(true)` if an entry of `events` includes this change, `Some(false)` if it excludes the
    /// change, as `none` does, and `None` if it does not apply.
    pub(super) fn covered_by(&self, entry: &str) -> Option<bool> {
        match entry {
            "all" => Some(true),
            "none" => Some(false),
            "all ddl" | "none ddl" => self.ddl.then_some(entry == "all ddl"),
            "all dml" | "none dml" => (!self.ddl).then_some(entry == "all dml"),
            "incompatible ddl changes" => (!self.matching_names(entry).is_empty()).then_some(true),
            "create schema" => self.covered_by("create database"),
            "drop schema" => self.covered_by("drop database"),
            "alter schema" => self.covered_by("alter database"),
            "modify schema charset and collate" => self.covered_by("modify schema charset and collation"),
            "modify table charset and collate" => {
                let either = ["modify charset", "modify collation"].map(|n| self.covered_by(n));
                (!self.redefines_column && either.contains(&Some(true))).then_some(true)
            }
            "set default value" => self.covered_by("modify default value"),
            name => self.names.contains(&name).then_some(true),
        }
    }

    /// Returns the names for which an entry of `events` includes this change.
    pub(super) fn matching_names<'a>(&self, entry: &'a str) -> Vec<&'a str> {
        match entry {
            "incompatible ddl changes" => {
                let mut names = self.names.clone();
                names.retain(|name| INCOMPATIBLE_EVENTS.contains(name));
                if names.is_empty() && self.converts_values {
                    names.push("incompatible ddl changes");
                }
                names
            }
            "all" | "all ddl" | "all dml" => self.names.clone(),
            name => vec![name],
        }
    }
}
