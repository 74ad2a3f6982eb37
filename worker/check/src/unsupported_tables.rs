//! Pre-check of the source tables that no change on the target can make replicable.
use dm_schema::{TableModel, TableName};
use dm_worker_core::translation::unsupported_table_reason;
use dm_worker_db::problem::Problem;

use crate::items::{TARGET_COLUMNS, format_entries};

/// The tables that cannot be replicated, and the remedies for their kinds.
#[derive(Default)]
pub(crate) struct UnsupportedTables {
    entries: Vec<String>,
    has_versioned_table: bool,
    has_merge_table: bool,
}

impl UnsupportedTables {
    /// Records the table if it cannot be replicated, and returns whether it did.
    pub(crate) fn add_if_unsupported(&mut self, name: &TableName, model: &TableModel) -> bool {
        let Some(reason) = unsupported_table_reason(model) else { return false };
        self.entries.push(format!("table {name} cannot be replicated: {reason}"));
        self.has_versioned_table |= model.system_versioned;
        self.has_merge_table |=
            model.engine.as_deref().is_some_and(|engine| engine.eq_ignore_ascii_case("MRG_MyISAM"));
        true
    }

    /// Returns one blocker for all recorded tables.
    pub(crate) fn into_problem(self) -> Option<Problem> {
        if self.entries.is_empty() {
            return None;
        }

        let mut advice = "Exclude these tables with block-allow-list.".to_owned();
        if self.has_versioned_table {
            advice += " To migrate the current rows of a system-versioned table instead, run ALTER TABLE ... DROP SYSTEM \
                       VERSIONING on the source, which deletes the table's history.";
        }
        if self.has_merge_table {
            // The binlog names the MERGE table, so excluding it also skips the changes of its parts.
            advice += " The rows of a MERGE table are in its MyISAM tables. The application must write to those \
                       directly, because a write through an excluded MERGE table is not replicated.";
        }

        Some(Problem::blocker(TARGET_COLUMNS, format_entries(&self.entries), advice))
    }
}
