//! The DDL statement that runs in the background while rows of other tables are applied.
use dm_binlog::TableMap;
use dm_schema::TableName;
use dm_worker_db::failure::Failure;

use crate::{checkpoint::PendingDdl, rules::Rules};

/// A statement that has started on the target, and what it changes.
#[derive(Debug)]
pub struct RunningDdl {
    /// The target tables, in lower case, whose rows wait for the statement.
    pub targets: Vec<TableName>,
    /// The effects to apply when the statement has finished.
    pub pending: PendingDdl,
    /// Whether the statement is known to add, drop and rename no foreign key.
    pub keeps_foreign_keys: bool,
}

impl RunningDdl {
    /// Returns whether the rows of a table have to wait for this statement.
    pub(super) fn blocks(&self, map: &TableMap, rules: &Rules) -> Result<bool, Failure> {
        let target = rules.target_of(&TableName::new(map.schema_lossy(), map.table_lossy()))?;
        Ok(target.is_some_and(|target| self.targets.contains(&target.folded())))
    }
}
