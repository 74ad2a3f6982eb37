//! Reports the tables whose stored generated columns the stream writes without comparing them.
use std::{collections::BTreeSet, sync::Arc};

use dm_proto::error::Code;
use dm_schema::{TableModel, TableName, has_unchecked_generated_columns};
use dm_worker_db::failure::Failure;

use crate::{guards::format_name_list, status::SubtaskStatus};

const FINDING: &str = "unverified_generated_columns";

/// The tables of the finding. The pre-check cannot name those that are created or altered later.
pub struct UnverifiedTables {
    status: Arc<SubtaskStatus>,
    names: BTreeSet<String>,
}

impl UnverifiedTables {
    pub fn new(status: Arc<SubtaskStatus>) -> Self {
        Self { status, names: BTreeSet::new() }
    }

    /// Adds a target table to a warning in the subtask's status if its stored generated columns cannot be
    /// compared with the source's. Call it before the table's first row.
    pub fn report_if_unverifiable(&mut self, name: &TableName, table: &TableModel) {
        if !has_unchecked_generated_columns(table) || !self.names.insert(name.to_string()) {
            return;
        }
        let message = format!(
            "the target computes the stored generated columns of these tables, and without a key of ordinary columns the \
             worker cannot compare the values with the source's: {}",
            format_name_list(&Vec::from_iter(self.names.iter().cloned()))
        );
        let finding = Failure::new(Code::ValueNotRepresentable, message)
            .workaround("Compare these columns with `dmctl diff` before you switch the application.");
        self.status.set_findings(FINDING, &[finding]);
    }
}
