//! Checks the format version of a source's meta rows, for callers that read them without a takeover.
use dm_dial::Query as _;
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::{TableName, quote_string};
use dm_target::{MAIN_STREAM, MetaTable, check_format};
use dm_worker_db::{
    connection::none_if_missing,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::target_server::classify_target_error;

/// Fails if a later release has written the meta rows of `source_id` in a format that this release cannot
/// read.
pub async fn check_stored_format(
    target: &mut Conn,
    subtask: &SubtaskConfig,
    source_id: &str,
) -> Result<(), Failure> {
    let lanes = TableName::new(subtask.meta_schema.as_str(), MetaTable::Lane.name(&subtask.task)).quoted();
    let sql = format!(
        "SELECT `done` FROM {lanes} WHERE `source_id` = {} AND `stream` = {MAIN_STREAM} AND `lane` < 0",
        quote_string(source_id)
    );
    let done: Option<String> = none_if_missing(target.query_first(sql).await)
        .map_err(|e| from_mysql(&e, Scope::Downstream, "cannot read the task's checkpoint from the target"))?
        .flatten();

    check_format(&done.unwrap_or_default())
        .map_err(|error| classify_target_error(&error).cause(format!("source {source_id}: {error}")))
}

/// Returns the query for the names of the checkpoint tables of all raft-dm tasks in a meta schema.
pub fn checkpoint_tables_sql(meta_schema: &str) -> String {
    // Only raft-dm's own checkpoint tables have the column `position_proof`. The condition on the table name keeps the
    // server from opening the other tables.
    format!(
        "SELECT TABLE_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {} AND TABLE_NAME LIKE '{}' \
         AND COLUMN_NAME = 'position_proof'",
        quote_string(meta_schema),
        MetaTable::Checkpoint.name("%")
    )
}
