//! DM's block-allow-list.

use super::pattern::{FilterError, Pattern};
use crate::name::TableName;

/// Databases that are never migrated, regardless of the rules.
const SYSTEM_SCHEMAS: [&str; 7] = [
    "mysql",
    "sys",
    "information_schema",
    "performance_schema",
    "inspection_schema",
    "metrics_schema",
    "dm_heartbeat",
];

/// Returns whether `schema` is a system database, which is never migrated.
pub fn is_system_schema(schema: &str) -> bool {
    SYSTEM_SCHEMAS.iter().any(|s| s.eq_ignore_ascii_case(schema))
}

/// One entry of `do-tables` or `ignore-tables`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePattern {
    /// `db-name`.
    pub schema: String,
    /// `tbl-name`.
    pub table: String,
}

/// The rules as written in the task file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockAllowRules {
    /// `do-dbs`.
    pub do_dbs: Vec<String>,
    /// `do-tables`.
    pub do_tables: Vec<TablePattern>,
    /// `ignore-dbs`.
    pub ignore_dbs: Vec<String>,
    /// `ignore-tables`.
    pub ignore_tables: Vec<TablePattern>,
}

/// Why the block-allow list includes or excludes a table. Indexes are positions in the lists of the task
/// file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowReason {
    /// The table is in a system database.
    System,
    /// `do-dbs` is not empty and does not match the database.
    NotInDoDbs,
    /// An entry of `ignore-dbs` matches the database.
    IgnoreDb(usize),
    /// An entry of `do-tables` matches the table.
    DoTable(usize),
    /// An entry of `ignore-tables` matches the table.
    IgnoreTable(usize),
    /// `do-tables` is not empty and does not match the table.
    NotInDoTables,
    /// No entry excludes the table.
    Allowed,
}

impl AllowReason {
    /// Returns whether the table is migrated.
    pub fn allows(self) -> bool {
        matches!(self, AllowReason::Allowed | AllowReason::DoTable(_))
    }
}

/// An entry of the block-allow list that affects no existing table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnusedEntry {
    /// The list's key in the file.
    pub list: &'static str,
    /// The position of the entry in its list.
    pub index: usize,
    /// The list that takes precedence, so that this entry has no effect.
    pub overruled_by: Option<&'static str>,
}

/// A compiled [`TablePattern`].
#[derive(Debug, Clone)]
pub(super) struct TableMatcher {
    schema: Pattern,
    table: Pattern,
}

impl TableMatcher {
    pub(super) fn new(pattern: &TablePattern, case_sensitive: bool) -> Result<Self, FilterError> {
        Ok(Self {
            schema: Pattern::new(&pattern.schema, case_sensitive)?,
            table: Pattern::new(&pattern.table, case_sensitive)?,
        })
    }

    pub(super) fn matches(&self, schema: &str, table: &str) -> bool {
        self.schema.matches(schema) && self.table.matches(table)
    }
}

/// A compiled block-allow list. The database and table patterns of the same rule must both match. DM matches
/// them separately if one of them is a regular expression.
#[derive(Debug, Clone)]
pub struct BlockAllowList {
    do_dbs: Vec<Pattern>,
    do_tables: Vec<TableMatcher>,
    ignore_dbs: Vec<Pattern>,
    ignore_tables: Vec<TableMatcher>,
}

impl BlockAllowList {
    /// Compiles the rules. Without `case_sensitive` both sides are compared in lower case.
    pub fn new(rules: &BlockAllowRules, case_sensitive: bool) -> Result<Self, FilterError> {
        let names = |list: &[String]| {
            list.iter().map(|p| Pattern::new(p, case_sensitive)).collect::<Result<Vec<_>, FilterError>>()
        };
        let tables = |list: &[TablePattern]| {
            list.iter().map(|t| TableMatcher::new(t, case_sensitive)).collect::<Result<Vec<_>, FilterError>>()
        };

        Ok(BlockAllowList {
            do_dbs: names(&rules.do_dbs)?,
            do_tables: tables(&rules.do_tables)?,
            ignore_dbs: names(&rules.ignore_dbs)?,
            ignore_tables: tables(&rules.ignore_tables)?,
        })
    }

    /// Returns whether `do-dbs` and `ignore-dbs` allow a database. A non-empty `do-dbs` overrides
    /// `ignore-dbs`, and system databases are never allowed. Use [`BlockAllowList::allows_table`] for tables,
    /// and [`super::target_databases`] for statements on the database itself.
    pub fn allows_schema(&self, schema: &str) -> bool {
        if is_system_schema(schema) {
            return false;
        }
        if self.do_dbs.is_empty() {
            !self.ignore_dbs.iter().any(|p| p.matches(schema))
        } else {
            self.do_dbs.iter().any(|p| p.matches(schema))
        }
    }

    /// Returns whether a table is migrated.
    pub fn allows_table(&self, schema: &str, table: &str) -> bool {
        self.reason(schema, table).allows()
    }

    /// Returns whether `do-tables` selects tables of a database with a wildcard or a regular expression.
    pub fn selects_by_pattern(&self, schema: &str) -> bool {
        self.allows_schema(schema)
            && self.do_tables.iter().any(|entry| entry.schema.matches(schema) && !entry.table.is_exact())
    }

    /// Returns an example table name for each table rule that applies to a database.
    pub(super) fn sample_table_names(&self, schema: &str) -> impl Iterator<Item = String> {
        let lists = self.do_tables.iter().chain(&self.ignore_tables);
        lists.filter(move |entry| entry.schema.matches(schema)).filter_map(|entry| entry.table.sample())
    }

    /// Returns the entries that affect none of these source tables.
    pub fn unused_entries(&self, tables: &[TableName]) -> Vec<UnusedEntry> {
        let mut unused = Vec::new();
        let mut check = |list, index, matches_any: bool, overruled_by: Option<&'static str>| {
            if !matches_any || overruled_by.is_some() {
                unused.push(UnusedEntry { list, index, overruled_by });
            }
        };

        let matches_any_schema =
            |p: &Pattern| tables.iter().any(|t| !is_system_schema(&t.schema) && p.matches(&t.schema));
        for (index, pattern) in self.do_dbs.iter().enumerate() {
            check("do-dbs", index, matches_any_schema(pattern), None);
        }
        let overruled_by = if self.do_dbs.is_empty() { None } else { Some("do-dbs") };
        for (index, pattern) in self.ignore_dbs.iter().enumerate() {
            check("ignore-dbs", index, matches_any_schema(pattern), overruled_by);
        }

        let applies = |entry: &TableMatcher, name: &TableName| {
            self.allows_schema(&name.schema) && entry.matches(&name.schema, &name.table)
        };
        for (index, entry) in self.do_tables.iter().enumerate() {
            check("do-tables", index, tables.iter().any(|table| applies(entry, table)), None);
        }
        for (index, entry) in self.ignore_tables.iter().enumerate() {
            let matched: Vec<&TableName> = tables.iter().filter(|table| applies(entry, table)).collect();
            let is_listed = |table: &&TableName| self.do_tables.iter().any(|listed| applies(listed, table));
            let is_overruled = !matched.is_empty() && matched.iter().all(is_listed);
            check("ignore-tables", index, !matched.is_empty(), is_overruled.then_some("do-tables"));
        }
        unused
    }

    /// Returns why a table is included or excluded.
    pub fn reason(&self, schema: &str, table: &str) -> AllowReason {
        if is_system_schema(schema) {
            return AllowReason::System;
        }
        if !self.allows_schema(schema) {
            let ignored = self.ignore_dbs.iter().position(|p| p.matches(schema));
            return match ignored {
                Some(index) if self.do_dbs.is_empty() => AllowReason::IgnoreDb(index),
                _ => AllowReason::NotInDoDbs,
            };
        }

        let first_match = |list: &[TableMatcher]| list.iter().position(|entry| entry.matches(schema, table));
        match (first_match(&self.do_tables), first_match(&self.ignore_tables)) {
            (Some(index), _) => AllowReason::DoTable(index),
            (None, Some(index)) => AllowReason::IgnoreTable(index),
            (None, None) if self.do_tables.is_empty() => AllowReason::Allowed,
            (None, None) => AllowReason::NotInDoTables,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(
        do_dbs: &[&str],
        do_tables: &[(&str, &str)],
        ignore_dbs: &[&str],
        ignore: &[(&str, &str)],
    ) -> BlockAllowList {
        let names = |l: &[&str]| l.iter().map(|s| (*s).to_owned()).collect();
        let tables = |l: &[(&str, &str)]| {
            l.iter().map(|(s, t)| TablePattern { schema: (*s).to_owned(), table: (*t).to_owned() }).collect()
        };
        let rules = BlockAllowRules {
            do_dbs: names(do_dbs),
            do_tables: tables(do_tables),
            ignore_dbs: names(ignore_dbs),
            ignore_tables: tables(ignore),
        };
        BlockAllowList::new(&rules, false).unwrap()
    }

    #[test]
    fn empty_allows_all_but_system() {
        let l = list(&[], &[], &[], &[]);
        assert!(l.allows_table("a", "b"));
        assert!(!l.allows_table("MySQL", "user"));
        assert!(!l.allows_schema("sys"));
    }

    #[test]
    fn lists_select_databases_and_tables() {
        let l = list(&["shop*", "~^log[0-9]$"], &[], &[], &[("shop1", "tmp_*")]);
        assert!(l.allows_table("SHOP1", "t"));
        assert!(!l.allows_table("shop1", "tmp_a"));
        assert!(l.allows_table("log3", "x"));
        assert!(!l.allows_table("log33", "x"));
        assert!(!l.allows_table("other", "x"));

        let l = list(&[], &[("db?", "t[0-3]"), ("x", "[!a]b")], &["db9"], &[]);
        assert!(l.allows_table("db1", "t0"));
        assert!(!l.allows_table("db9", "t0"));
        assert!(!l.allows_table("db1", "t4"));
        assert!(l.allows_table("x", "bb"));
        assert!(!l.allows_table("x", "ab"));
        assert!(l.allows_schema("anything"));
        // Both parts of one entry have to match, whatever the kinds of their patterns are.
        let l = list(&[], &[("db1", "t1"), ("~^db2$", "t2"), ("db3", "~^t3$")], &[], &[]);
        assert!(l.allows_table("db1", "t1") && l.allows_table("db2", "t2") && l.allows_table("db3", "t3"));
        for (schema, table) in [("db1", "t2"), ("db1", "t3"), ("db2", "t1"), ("db2", "t3"), ("db3", "t1")] {
            assert!(!l.allows_table(schema, table), "{schema}.{table}");
        }

        // `do-tables` takes precedence over `ignore-tables`.
        let l = list(&[], &[("a", "t1")], &[], &[("a", "*")]);
        assert!(l.allows_table("a", "t1"));
        assert!(!l.allows_table("a", "t2"));
    }

    #[test]
    fn unused_entries_are_found() {
        let tables =
            [TableName::new("shop", "t1"), TableName::new("log", "t2"), TableName::new("mysql", "user")];
        let found = |l: BlockAllowList| {
            let all = l.unused_entries(&tables).into_iter();
            all.map(|e| format!("{}[{}] {}", e.list, e.index, e.overruled_by.unwrap_or("-")))
                .collect::<Vec<_>>()
        };
        let all =
            list(&["shop", "gone", "mysql"], &[("shop", "t*"), ("log", "*")], &["log"], &[("shop", "t1")]);
        assert_eq!(
            found(all),
            [
                "do-dbs[1] -",
                "do-dbs[2] -",
                "ignore-dbs[0] do-dbs",
                "do-tables[1] -",
                "ignore-tables[0] do-tables"
            ]
        );
        assert!(found(list(&[], &[], &["log"], &[("sh*", "t?")])).is_empty());
        assert_eq!(found(list(&[], &[], &["log"], &[("log", "t2")])), ["ignore-tables[0] -"]);
    }

    #[test]
    fn case_and_special_characters() {
        let rules = BlockAllowRules { do_dbs: vec!["Db.x".into()], ..Default::default() };
        let l = BlockAllowList::new(&rules, true).unwrap();
        assert!(l.allows_schema("Db.x") && !l.allows_schema("db.x") && !l.allows_schema("Dbxx"));
        let bad = BlockAllowRules { do_dbs: vec!["~(".into()], ..Default::default() };
        assert!(matches!(BlockAllowList::new(&bad, true), Err(FilterError::Regex { .. })));
    }
}
