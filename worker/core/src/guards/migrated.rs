//! The source tables that a task migrates now.
use std::collections::BTreeSet;

use dm_proto::error::Scope;
use dm_schema::TableName;
use dm_worker_db::{
    catalog,
    connection::BatchQuery,
    failure::{Failure, from_mysql},
};

use crate::rules::Rules;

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
    /// Lists the tables of the source that `rules` select, each with its name on the target.
    pub async fn read(source: &mut impl BatchQuery, rules: &Rules) -> Result<Self, Failure> {
        let rows = catalog::list_user_tables(source).await;
        let rows = rows.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the source's tables"))?;
        Ok(Self::select(rows, rules))
    }

    /// Like [`Self::read`], for a list of all the source's tables. Also sets the lookalikes of `rules` from that list,
    /// if they are not known yet.
    pub fn select(listed: Vec<TableName>, rules: &Rules) -> Self {
        rules.lookalikes.set_if_unknown(rules.find_lookalikes(&listed));
        let mut tables = Vec::new();
        for source in listed {
            // Ambiguous routes are reported by another check, and by the task when it meets the table.
            if let Ok(Some(target)) = rules.target_of(&source) {
                tables.push(SourceTable { source, target });
            }
        }
        Self { tables }
    }

    pub fn source_schemas(&self) -> BTreeSet<&str> {
        self.tables.iter().map(|table| table.source.schema.as_str()).collect()
    }

    pub fn target_schemas(&self) -> BTreeSet<&str> {
        self.tables.iter().map(|table| table.target.schema.as_str()).collect()
    }
}
