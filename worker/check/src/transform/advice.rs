//! Words the rules that the pre-check advises, for a task file and for `dmctl migrate`.
use std::collections::BTreeMap;

use dm_proto::{
    config::{TableTransform, TransformConfig},
    error::Code,
};
use dm_schema::{TableName, quote_identifier};
use dm_worker_db::problem::Problem;

use super::ITEM;

/// Returns a blocker of the item `transform`.
pub(super) fn refusal(message: String, advice: &str) -> Problem {
    Problem::blocker(ITEM, message, advice).with_code(Code::TransformRefused)
}

/// Returns a table's name as the flags of `dmctl migrate` expect it.
pub(super) fn table_in_flag(table: &TableName) -> String {
    let part = |name: &str| {
        if name.chars().all(|c| c.is_alphanumeric() || c == '_') {
            name.to_owned()
        } else {
            quote_identifier(name)
        }
    };
    format!("{}.{}", part(&table.schema), part(&table.table))
}

/// The `alter` rules that would solve a problem.
#[derive(Debug, Default)]
pub(crate) struct AlterRules {
    clauses: BTreeMap<TableName, Vec<String>>,
}

impl AlterRules {
    /// Adds a clause of ALTER TABLE for a source table. Returns false if the table already has that clause.
    pub(crate) fn add(&mut self, table: &TableName, clause: String) -> bool {
        let clauses = self.clauses.entry(table.clone()).or_default();
        let is_new = !clauses.contains(&clause);
        if is_new {
            clauses.push(clause);
        }
        is_new
    }

    pub(super) fn clauses_of(&self, table: &TableName) -> &[String] {
        self.clauses.get(table).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clauses.is_empty()
    }

    pub(crate) fn for_task_file(&self) -> String {
        let entries = &self.to_config().to_value()["tables"];
        format!("Add to `transform.tables`, in place of other rules for these columns: {entries}.")
    }

    pub(crate) fn for_flags(&self) -> String {
        format!("Add {}, in place of other rules for these columns.", self.to_config().to_flags())
    }

    fn to_config(&self) -> TransformConfig {
        let entry = |(table, clauses): (&TableName, &Vec<String>)| TableTransform {
            schema: table.schema.clone(),
            table: table.table.clone(),
            alter: clauses.clone(),
            ..TableTransform::default()
        };
        TransformConfig { tables: self.clauses.iter().map(entry).collect(), ..TransformConfig::default() }
    }
}
