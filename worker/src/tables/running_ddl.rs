//! The DDL that is executed while rows of other tables go on.
use dm_binlog::TableMap;
use dm_schema::TableName;

use super::names::lower;
use crate::{checkpoint::stored::PendingDdl, failure::Failure, rules::Rules};

#[derive(Debug)]
pub struct RunningDdl {
    /// Tables of the target, in lower case, whose rows wait for it.
    pub targets: Vec<TableName>,
    /// What it leaves, once it is done.
    pub pending: PendingDdl,
}

impl RunningDdl {
    /// Whether rows of a table have to wait for it.
    pub fn concerns(&self, map: &TableMap, rules: &Rules) -> Result<bool, Failure> {
        let target = rules.target_of(&TableName::new(map.schema_lossy(), map.table_lossy()))?;
        Ok(target.is_some_and(|target| self.targets.contains(&lower(&target))))
    }
}
