//! The `transform` rules of one case, as its script states them.
//!
//! | line | rule |
//! |---|---|
//! | `transform charset`, `transform charset COLLATION` | converts all text to utf8mb4 |
//! | `transform latin1 CHOICE` | is the choice, `convert` or `utf8`, for all latin1 columns |
//! | `transform TABLE alter CLAUSE` | has `MODIFY COLUMN TYPE` or `ADD INDEX NAME (COLUMNS)` |
//! | `transform TABLE exclude COLUMN` | excludes a column |
//! | `transform TABLE where CONDITION` | selects rows |
//! | `transform TABLE latin1 COLUMN CHOICE` | is the choice for one column |
//!
//! `TABLE` is in `d1`.
use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail};
use serde_json::json;

/// The database of all tables that have rules of their own.
pub(super) const RULED_DATABASE: &str = "d1";

#[derive(Default)]
pub(super) struct Rules {
    pub converts_text: bool,
    pub collation: Option<String>,
    latin1: Option<String>,
    pub tables: BTreeMap<String, TableRules>,
}

#[derive(Clone, Default)]
pub(super) struct TableRules {
    clauses: Vec<String>,
    /// The stated type of each column, in lower case.
    pub types: BTreeMap<String, String>,
    pub indexes: Vec<AddedIndex>,
    pub excluded: Vec<String>,
    pub condition: Option<String>,
    latin1: BTreeMap<String, String>,
}

#[derive(Clone)]
pub(super) struct AddedIndex {
    pub clause: String,
    pub columns: Vec<String>,
}

impl Rules {
    /// Adds the rule in the rest of a `transform` line.
    pub(super) fn add(&mut self, line: &str) -> Result<()> {
        let (subject, rest) = line.split_once(' ').unwrap_or((line, ""));
        match subject {
            "charset" => {
                self.converts_text = true;
                self.collation = (!rest.is_empty()).then(|| rest.to_owned());
            }
            "latin1" => self.latin1 = Some(rest.to_owned()),
            table => {
                let rules = self.tables.entry(table.to_owned()).or_default();
                rules.add(rest).with_context(|| format!("invalid rule: {line}"))?;
            }
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.converts_text && self.tables.is_empty()
    }

    /// Returns the rules that name a table.
    pub(super) fn for_table(&self, database: &str, table: &str) -> Option<&TableRules> {
        if database == RULED_DATABASE { self.tables.get(table) } else { None }
    }

    /// Returns the user's choice for a latin1 column.
    pub(super) fn latin1_choice<'a>(&'a self, table: &'a TableRules, column: &str) -> Option<&'a str> {
        table.latin1.get(column).or(self.latin1.as_ref()).map(String::as_str)
    }

    /// Returns the `transform` block of the task file as one line. JSON is YAML, and needs no quoting rules here.
    pub(super) fn to_task_line(&self) -> String {
        let tables = self.tables.iter().map(|(name, rules)| {
            json!({
                "schema": RULED_DATABASE,
                "table": name,
                "alter": rules.clauses,
                "exclude-columns": rules.excluded,
                "where": rules.condition,
                "latin1": rules.latin1,
            })
        });
        let block = json!({
            "charset": self.converts_text.then_some("utf8mb4"),
            "collation": self.collation,
            "latin1": self.latin1,
            "tables": Vec::from_iter(tables),
        });
        format!("transform: {block}")
    }

    /// Returns whether a cascade on text finds all its rows. The grammar spells a parent's key in another case at most.
    pub(super) fn keeps_text_cascades(&self) -> bool {
        self.collation.as_ref().is_none_or(|name| name.ends_with("_ci"))
    }
}

impl TableRules {
    fn add(&mut self, rule: &str) -> Result<()> {
        match rule.split_once(' ').context("no argument")? {
            ("alter", clause) => self.add_clause(clause)?,
            ("exclude", column) => self.excluded.push(column.to_owned()),
            ("where", condition) => self.condition = Some(condition.to_owned()),
            ("latin1", argument) => {
                let (column, choice) = argument.split_once(' ').context("no choice")?;
                self.latin1.insert(column.to_owned(), choice.to_owned());
            }
            (kind, _) => bail!("unknown kind {kind}"),
        }
        Ok(())
    }

    fn add_clause(&mut self, clause: &str) -> Result<()> {
        match Vec::from_iter(clause.split_whitespace())[..] {
            ["MODIFY", column, name, "UNSIGNED", ..] => {
                self.types.insert(column.to_owned(), format!("{} unsigned", name.to_lowercase()));
            }
            ["MODIFY", column, name, ..] => {
                self.types.insert(column.to_owned(), name.to_lowercase());
            }
            ["ADD", "INDEX", ..] => {
                let (_, list) = clause.split_once('(').context("no columns")?;
                let columns = list.trim_end_matches(')').split(", ").map(str::to_owned).collect();
                self.indexes.push(AddedIndex { clause: clause.to_owned(), columns });
            }
            _ => bail!("unknown clause"),
        }
        self.clauses.push(clause.to_owned());
        Ok(())
    }

    /// Returns the columns that a rule other than the condition refers to.
    pub(super) fn named_columns(&self) -> impl Iterator<Item = &String> {
        let indexed = self.indexes.iter().flat_map(|index| &index.columns);
        self.types.keys().chain(indexed).chain(&self.excluded).chain(self.latin1.keys())
    }

    /// Returns whether any rule refers to the column.
    pub(super) fn names_column(&self, column: &str) -> bool {
        let mut words = self.condition.iter().flat_map(|condition| condition.split(' '));
        self.named_columns().any(|named| named == column) || words.any(|word| word == column)
    }
}
