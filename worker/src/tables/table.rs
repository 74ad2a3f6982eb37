//! One replicated table, and how its rows are written.
use std::sync::{Arc, atomic::AtomicBool};

use dm_binlog::ColumnHint;
use dm_schema::{RowChange, RowWriter, TableName};

use crate::rules::row_filter::RowFilter;

/// A table that is replicated.
#[derive(Clone)]
pub struct Table {
    pub source: TableName,
    pub hints: Vec<ColumnHint>,
    pub writer: RowWriter,
    /// Rules of foreign keys change rows of it or of tables that refer to it, and the source does not log what the rules do.
    pub cascades: bool,
    /// Columns to which keys with such rules refer in it; `None`: no such key refers to it.
    pub referenced: Option<Vec<usize>>,
    /// The sessions check foreign keys anyway.
    pub checked: bool,
    /// Number of the target's table, see [`super::names::table_number`].
    pub number: u64,
    /// By their rules other sources of the task may write to the target's table.
    pub shared: bool,
    /// Set once it was logged that safe mode can't help it.
    pub noted: Arc<AtomicBool>,
    /// What to say where a character set is in the way, and the source logs none.
    pub other_charset: Option<String>,
    /// It holds a sequence: the same value may come again.
    pub sequence: bool,
    /// What filters do with its rows.
    pub filter: RowFilter,
}

impl Table {
    /// Whether rules of foreign keys do something when its row changes so: the target has to do the same.
    pub fn cascades_with(&self, change: RowChange<'_, '_>) -> bool {
        let Some(referenced) = &self.referenced else { return false };
        match change {
            RowChange::Insert { .. } => false,
            RowChange::Delete { .. } => true,
            // A column that the after image leaves out has not changed.
            RowChange::Update { before, after } => referenced.iter().any(|&i| {
                let former = before.get(i).and_then(Option::as_ref);
                after.get(i).and_then(Option::as_ref).is_some_and(|value| former != Some(value))
            }),
        }
    }
}
