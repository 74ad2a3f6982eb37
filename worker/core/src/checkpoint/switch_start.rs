//! Where a subtask starts after a switch, and with which table definitions.
//!
//! The subtask may read its first rows after their table was altered again. Neither server has the definition of those
//! rows then, so the switch stores the definitions on the side that it opens, in `<task>_start`.

use std::time::Duration;

use dm_proto::{config::StartPosition, error::Code};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_target::MetaTable;
use dm_worker_db::{
    connection::{BatchQuery as _, QueryTimeout},
    failure::Failure,
    source,
};

use crate::{context::SubtaskContext, rules::Rules};

const TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60));
/// Keeps a statement below any usual `max_allowed_packet`, and below a group's transaction size limit.
const MAX_STATEMENT_BYTES: usize = 256 << 10;

/// The stored definitions of one subtask.
pub struct StartDefinitions {
    table: TableName,
    source_id: String,
}

impl StartDefinitions {
    pub fn new(meta_schema: &str, task: &str, source_id: &str) -> Self {
        Self {
            table: TableName::new(meta_schema, MetaTable::Start.name(task)),
            source_id: quote_string(source_id),
        }
    }

    /// Returns whether a source with these tables has the definitions, so that a switch has started the subtask.
    pub fn is_among(&self, tables: &[TableName]) -> bool {
        tables.iter().any(|table| table.quoted().eq_ignore_ascii_case(&self.table.quoted()))
    }

    /// Returns the statements that replace the stored definitions.
    pub fn store_sql(&self, definitions: &[(TableName, String)]) -> Vec<String> {
        let Self { table, source_id } = self;
        let mut inserts: Vec<String> = Vec::new();
        for (name, create) in definitions {
            let values = [&name.schema, &name.table, create].map(|text| quote_string(text)).join(", ");
            match inserts.last_mut().filter(|insert| insert.len() < MAX_STATEMENT_BYTES) {
                Some(insert) => insert.push_str(&format!(", ({source_id}, {values})")),
                None => inserts.push(format!("REPLACE INTO {table} VALUES ({source_id}, {values})")),
            }
        }
        let delete = format!("DELETE FROM {table} WHERE `source_id` = {source_id}");
        [delete].into_iter().chain(inserts).collect()
    }

    /// Returns the statements that create the table.
    pub fn create_sql(&self) -> [String; 2] {
        let table = &self.table;
        [
            format!("USE {}", quote_identifier(&table.schema)),
            format!(
                "CREATE TABLE IF NOT EXISTS {table} (`source_id` VARCHAR(64) NOT NULL, `schema_name` VARCHAR(64) NOT NULL, \
                 `table_name` VARCHAR(64) NOT NULL, `definition` LONGTEXT NOT NULL, \
                 PRIMARY KEY (`source_id`, `schema_name`, `table_name`)) ENGINE=InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
            ),
        ]
    }

    /// Returns the definitions at the subtask's start. There are none unless a switch has started the subtask.
    pub async fn read(context: &SubtaskContext) -> Result<Vec<(TableName, String)>, Failure> {
        if context.switch_position().is_none() {
            return Ok(Vec::new());
        }
        let Self { table, source_id } =
            Self::new(&context.subtask.meta_schema, &context.task, &context.source_id);
        let sql = format!(
            "SELECT `schema_name`, `table_name`, `definition` FROM {table} WHERE `source_id` = {source_id}"
        );
        let mut conn = source::connect(&context.source).await?;
        let rows: Vec<(String, String, String)> =
            TIMEOUT.query(&format!("cannot read {table} on the source"), conn.query_rows(sql)).await?;
        let rules = Rules::for_attempt(context)?;
        let definitions =
            rows.into_iter().map(|(schema, table, create)| (TableName::new(schema, table), create));
        Ok(definitions.filter(|(name, _)| rules.migrates(name)).collect())
    }
}

/// Returns the part of `start` that is valid on the current source, which may have failed over since the switch.
pub fn start_on_current_server(
    context: &SubtaskContext,
    start: &StartPosition,
) -> Result<StartPosition, Failure> {
    let current = context.identity.unique_id();
    let Some(position) = context.switch_position() else { return Ok(start.clone()) };
    if position.server == current {
        // Unlike a GTID set, a file position also shows whether MariaDB logs GTIDs out of order.
        let gtid = if context.identity.enforces_gtids() { start.gtid.clone() } else { None };
        return Ok(StartPosition { gtid, ..start.clone() });
    }
    if start.gtid.is_some() && context.gtid_mode() && context.identity.has_portable_gtids() {
        return Ok(StartPosition { file: None, ..start.clone() });
    }
    let message = format!(
        "the switch took place at {position} on server {}, but the source is now server {current}",
        position.server
    );
    Err(Failure::new(Code::SourceIdentityChanged, message))
}
