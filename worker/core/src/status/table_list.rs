//! What the list of a subtask's tables needs from its attempts, also while none is running.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::config::SubtaskConfig;
use dm_schema::TableName;
use parking_lot::Mutex;

/// The settings and the servers of the last attempt that has connected.
#[derive(Clone)]
pub struct TableOrigin {
    pub subtask: Arc<SubtaskConfig>,
    pub source_version: String,
    pub target_version: String,
}

#[derive(Default)]
pub struct TableListInputs {
    origin: Mutex<Option<TableOrigin>>,
    /// The rows that finished loads have copied, by target table.
    copied_rows: Mutex<BTreeMap<TableName, u64>>,
}

impl TableListInputs {
    pub fn set_origin(&self, origin: TableOrigin) {
        *self.origin.lock() = Some(origin);
    }

    /// Records the result of a finished load. The tables of earlier loads keep their counts.
    pub fn add_copied_rows(&self, mut rows: BTreeMap<TableName, u64>) {
        self.copied_rows.lock().append(&mut rows);
    }

    pub(crate) fn origin(&self) -> Option<TableOrigin> {
        self.origin.lock().clone()
    }

    pub(crate) fn copied_rows(&self) -> BTreeMap<TableName, u64> {
        self.copied_rows.lock().clone()
    }
}
