//! Finds the position and the table definitions with which a subtask starts after a switch or a restore.
//!
//! The subtask may read its first rows after their table was altered again. Neither server has the definition of those
//! rows then, so the switch stores the definitions on the side that it opens, in `<task>_start`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_proto::{config::StartPosition, error::Code};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_target::MetaTable;
use dm_worker_db::{
    catalog,
    connection::{BatchQuery as _, QueryTimeout},
    failure::Failure,
    source,
    source::SourceCatalog,
};

use crate::{
    context::SubtaskContext,
    rules::Rules,
    target_server::{self, TargetCatalog},
};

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

    /// Returns whether a source's `tables` include `<task>_start`, which shows that a switch has started the subtask.
    pub fn is_among(&self, tables: &[TableName]) -> bool {
        tables.iter().any(|table| table.quoted().eq_ignore_ascii_case(&self.table.quoted()))
    }

    /// Returns the statements that replace the stored definitions.
    pub fn store_sql(&self, definitions: &[(TableName, String)]) -> Vec<String> {
        let Self { table, source_id } = self;
        let mut inserts: Vec<String> = Vec::new();
        for (name, create) in definitions {
            let values = [&name.schema, &name.table, create].map(|text| quote_string(text)).join(", ");
            match inserts.last_mut() {
                Some(insert) if insert.len() < MAX_STATEMENT_BYTES => {
                    insert.push_str(&format!(", ({source_id}, {values})"))
                }
                _ => inserts.push(format!("REPLACE INTO {table} VALUES ({source_id}, {values})")),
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

    /// Returns the definitions at the subtask's start. They are known after a switch, and for a restored target.
    pub async fn read(context: &SubtaskContext) -> Result<Vec<(TableName, String)>, Failure> {
        if context.switch_position().is_none() {
            return if context.subtask.is_restored {
                restored_definitions(context).await
            } else {
                Ok(Vec::new())
            };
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
        // Unlike a GTID set, a file position also shows whether MariaDB logs GTIDs out of order. The GTID set is
        // therefore kept only if the server enforces the order.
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

/// Reads the definitions from a target that was restored from a backup. The source's definitions cannot be used,
/// because the source may have altered its tables since the backup.
async fn restored_definitions(context: &SubtaskContext) -> Result<Vec<(TableName, String)>, Failure> {
    let rules = Rules::for_attempt(context)?;
    let mut names = BTreeSet::from_iter(SourceCatalog::new(Arc::clone(&context.source)).list_tables().await?);

    // The backup also has the tables that the source has since dropped or renamed.
    let mut conn = target_server::connect(&context.subtask).await?;
    let listing = catalog::list_table_sizes(&mut conn, catalog::Databases::All);
    let restored = QueryTimeout::target(TIMEOUT.duration())
        .query("cannot list the tables on the target", listing)
        .await?;
    let known = BTreeSet::from_iter(names.iter().map(TableName::folded));
    names.extend(restored.into_iter().map(|table| table.name).filter(|name| !known.contains(&name.folded())));

    let (sources, targets): (Vec<_>, Vec<_>) = rules.routed_tables(names.iter())?.into_iter().unzip();
    let definitions = TargetCatalog::new(context).read_definitions(&targets).await?;
    Ok(sources.into_iter().zip(definitions).filter_map(|(name, create)| Some((name, create?))).collect())
}
