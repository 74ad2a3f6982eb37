//! Changes that were logged as statements of tables that are not migrated. Amazon RDS and tools such as pt-table-checksum write them all day.
//!
//! They are passed over, unless a trigger, a view or a function of the source may have changed a migrated table with them.
use std::collections::{BTreeSet, HashSet};

use dm_proto::error::Code;
use dm_schema::{SqlMode, TableName, ddl::called, is_system_schema};

use super::text::short;
use crate::{failure::Failure, upstream::Definitions};

/// Names remembered; forgotten whole beyond this.
const REMEMBERED: usize = 4096;

/// What the statements of one transaction name.
#[derive(Debug, Default)]
pub struct StatementChanges {
    tables: BTreeSet<TableName>,
    functions: BTreeSet<String>,
    /// The last of them.
    sql: String,
}

impl StatementChanges {
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Adds a statement that changes these tables.
    pub fn add(&mut self, tables: &[TableName], sql: &str, mode: SqlMode) {
        // Servers allow no triggers on their own tables.
        if !tables.iter().all(|t| is_system_schema(&t.schema)) {
            self.tables.extend(tables.iter().cloned());
            self.functions.extend(called(sql, mode));
            sql.clone_into(&mut self.sql);
        }
    }
}

/// Tables and functions that were looked up at the source, and change nothing else.
#[derive(Debug, Default)]
pub struct WithoutSideEffects {
    tables: HashSet<TableName>,
    functions: HashSet<String>,
}

impl WithoutSideEffects {
    /// Fails where the statements may have changed tables that they do not name.
    pub async fn check(
        &mut self,
        changes: &StatementChanges,
        source: &mut Definitions,
    ) -> Result<(), Failure> {
        let mut found = None;
        for table in &changes.tables {
            if found.is_none() && !self.tables.contains(table) {
                found = source.trigger_or_view(table).await?;
                self.tables.insert(table.clone());
            }
        }
        for name in &changes.functions {
            if found.is_none() && !self.functions.contains(name) {
                found = source.stored_function(name).await?;
                self.functions.insert(name.clone());
            }
        }
        if found.is_some() || self.tables.len() + self.functions.len() > REMEMBERED {
            *self = Self::default();
        }
        match found {
            None => Ok(()),
            Some(what) => Err(Failure::new(
                Code::DmlStatement,
                format!(
                    "a change was logged as a statement, and the source's {what} may have changed migrated tables with it, origin SQL: [{}]",
                    short(&changes.sql)
                ),
            )),
        }
    }
}
