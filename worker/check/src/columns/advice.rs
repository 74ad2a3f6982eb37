//! Builds the workaround for target tables that cannot store the source's rows.
use std::collections::BTreeSet;

use dm_schema::{ExtractedColumn, TableModel, TableName, quote_identifier};

/// The minimum length of an advised column. It holds the name of any table, database or source.
const NAME_CHARS: usize = 64;
/// Limits the tables and columns that a workaround names.
const MAX_STEPS: usize = 20;
const CHANGE_COLUMNS: &str = "Change the columns on the target to the source's types or to wider types (ALTER TABLE ... \
                              MODIFY), or exclude the tables with block-allow-list.";

/// Collects what the target lacks. All shards of a merged table need the same steps, so each step is kept only once.
#[derive(Default)]
pub(super) struct ColumnAdvice {
    steps: BTreeSet<String>,
    /// The number of errors that the steps remove.
    covered_errors: usize,
}

impl ColumnAdvice {
    /// Adds a step for each column of `source` or of its route that `target` lacks.
    pub(super) fn add_missing_columns(
        &mut self,
        source: &TableModel,
        target: &TableModel,
        extracted: &[ExtractedColumn],
    ) {
        let table = &target.name;
        for column in source.columns.iter().filter(|column| target.column(&column.name).is_none()) {
            let name = quote_identifier(&column.name);
            self.add(format!("Add column {name} to {table} on the target (ALTER TABLE ... ADD COLUMN)."));
        }

        // If the source has a column with the name of a route's column, adding it to the target would not help. That is
        // reported as a separate error.
        let is_missing = |name: &str| target.column(name).is_none() && source.column(name).is_none();
        for column in extracted.iter().filter(|column| is_missing(&column.column)) {
            let name = quote_identifier(&column.column);
            let length = NAME_CHARS.max(column.value.chars().count());
            self.add(format!(
                "Run \"ALTER TABLE {table} ADD COLUMN {name} VARCHAR({length}) CHARACTER SET utf8mb4 NOT NULL DEFAULT '';\" \
                 on the target. If shards have equal keys, also add {name} to the table's unique keys."
            ));
        }
    }

    /// Adds the step for a table that the task cannot create, because a route adds columns to it.
    pub(super) fn add_missing_table(&mut self, target: &TableName, extracted: &[ExtractedColumn]) {
        let columns =
            Vec::from_iter(extracted.iter().map(|column| quote_identifier(&column.column))).join(", ");
        self.add(format!(
            "Create {target} on the target like its source tables, with the additional columns {columns}, which usually \
             belong in the primary key."
        ));
    }

    fn add(&mut self, step: String) {
        self.steps.insert(step);
        self.covered_errors += 1;
    }

    /// Returns the workaround for a check that has found this many `errors`.
    pub(super) fn into_workaround(self, errors: usize) -> String {
        let mut sentences = Vec::from_iter(self.steps.into_iter().take(MAX_STEPS));
        if errors > self.covered_errors {
            sentences.push(CHANGE_COLUMNS.to_owned());
        }
        sentences.join(" ")
    }
}
