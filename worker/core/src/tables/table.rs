//! One replicated table, and how its rows are written.
use std::sync::{Arc, atomic::AtomicBool};

use dm_binlog::ColumnHint;
use dm_schema::{RowChange, RowWriter, TableName};
use dm_target::MissObserver;

use crate::rules::RowFilter;

/// A source table with everything that is needed to decode, filter and write its rows.
#[derive(Clone)]
pub struct ReplicatedTable {
    pub source: TableName,
    pub hints: Vec<ColumnHint>,
    pub writer: RowWriter,
    /// Whether cascading foreign keys change rows of this table or of its children. Each row event says whether the
    /// source has logged those changes.
    pub cascades: bool,
    /// The columns that cascading foreign keys refer to, or `None` if no cascading key refers to this table.
    pub referenced: Option<Vec<usize>>,
    /// Whether the target sessions always have `foreign_key_checks` on.
    pub foreign_key_checks: bool,
    /// Number of the target's table, see [`super::names::table_number`].
    pub number: u64,
    /// Whether the rules of the task's other sources allow them to write to the target table.
    pub shared: bool,
    /// Set after the warning that safe mode cannot protect this table has been logged.
    pub safe_mode_warned: Arc<AtomicBool>,
    /// The advice for a character set mismatch, if the source logs no character sets.
    pub charset_advice: Option<String>,
    /// Whether the table is a sequence, for which the same value may arrive repeatedly.
    pub sequence: bool,
    /// Whether the target computes stored generated columns that no statement compares with the source's values.
    pub has_unchecked_columns: bool,
    pub filter: RowFilter,
    /// Records a missed row as a risk. It is `None` if the task's filters make missed rows normal.
    pub miss_observer: Option<MissObserver>,
}

impl ReplicatedTable {
    /// Returns whether a row change triggers a cascading action that the target has to repeat.
    pub fn triggers_cascade(&self, change: RowChange<'_, '_>) -> bool {
        let Some(referenced) = &self.referenced else { return false };
        match change {
            RowChange::Insert { .. } => false,
            RowChange::Delete { .. } => true,
            // A column that the after image leaves out has not changed.
            RowChange::Update { before, after } => referenced.iter().any(|&i| {
                let previous = before.get(i).and_then(Option::as_ref);
                after.get(i).and_then(Option::as_ref).is_some_and(|value| previous != Some(value))
            }),
        }
    }
}
