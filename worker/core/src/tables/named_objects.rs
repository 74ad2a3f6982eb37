//! Finds the tables whose definitions DDL may have changed.
use std::collections::BTreeMap;

use dm_binlog::BinlogPosition;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::ExecutedSet;
use dm_worker_db::failure::Failure;

use crate::{checkpoint::scan_unapplied_ddl, context::SubtaskContext};

/// The tables and databases that DDL statements name, by their names in lower case.
#[derive(Default)]
pub struct NamedObjects(BTreeMap<TableName, TableName>);

impl NamedObjects {
    /// Scans the binlog of the subtask's source between two positions.
    pub async fn between(
        context: &SubtaskContext,
        start: &BinlogPosition,
        end: &BinlogPosition,
    ) -> Result<Self, Failure> {
        let mut named = Self::default();
        if start < end {
            let executed = ExecutedSet::up_to_position(0, start.clone());
            scan_unapplied_ddl(&context.source, &context.identity, &executed, end, |parts, _| {
                named.0.extend(Self::of(parts).0)
            })
            .await?;
        }
        Ok(named)
    }

    pub fn of(parts: &[DdlStatement]) -> Self {
        let mut names = BTreeMap::new();
        for part in parts.iter().filter(|part| !matches!(part.kind, DdlKind::Skip(_))) {
            let new_name = part.new_name.as_ref().map(|new| &new.name);
            for name in part.tables.iter().chain(new_name) {
                names.insert(name.folded(), name.clone());
            }
        }
        Self(names)
    }

    pub fn iter(&self) -> impl Iterator<Item = &TableName> {
        self.0.values()
    }

    /// Returns whether a statement names the table or its database.
    pub fn contains(&self, table: &TableName) -> bool {
        let table = table.folded();
        self.0.contains_key(&table) || self.0.contains_key(&TableName::schema_only(table.schema))
    }
}
