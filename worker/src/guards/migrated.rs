//! The source tables that a task migrates now.
use std::collections::BTreeSet;

use dm_proto::error::Scope;
use dm_schema::TableName;

use crate::{
    catalog::Ask,
    failure::{Failure, from_mysql},
    rules::Rules,
};

/// Lists the base tables of a source, without those of the server itself.
pub const SOURCE_TABLES: &str = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES \
     WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') \
     AND TABLE_SCHEMA NOT IN ('mysql', 'information_schema', 'performance_schema', 'sys')";

/// A migrated table and its name on the target.
pub struct SourceTable {
    pub source: TableName,
    pub target: TableName,
}

/// The migrated tables that the source account can see.
pub struct MigratedTables {
    pub tables: Vec<SourceTable>,
}

impl MigratedTables {
    pub async fn read(source: &mut impl Ask, rules: &Rules) -> Result<Self, Failure> {
        let rows = source.rows::<(String, String)>(SOURCE_TABLES.to_owned()).await;
        let rows = rows.map_err(|e| from_mysql(&e, Scope::Upstream, "fail to list the source's tables"))?;
        let mut tables = Vec::new();
        for (schema, table) in rows {
            let source = TableName::new(schema, table);
            // Ambiguous routes are reported by another check, and by the task when it meets the table.
            if let Ok(Some(target)) = rules.target_of(&source) {
                tables.push(SourceTable { source, target });
            }
        }
        Ok(Self { tables })
    }

    pub fn source_schemas(&self) -> BTreeSet<&str> {
        self.tables.iter().map(|table| table.source.schema.as_str()).collect()
    }

    pub fn target_schemas(&self) -> BTreeSet<&str> {
        self.tables.iter().map(|table| table.target.schema.as_str()).collect()
    }
}
