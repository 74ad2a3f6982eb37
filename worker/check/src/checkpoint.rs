//! Detects whether a task will resume from a checkpoint.
use dm_dial::Query as _;
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::{TableName, quote_string};
use dm_target::MetaTable;
use dm_worker_db::{
    connection::is_missing_object,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

/// Returns whether the target has a checkpoint for this subtask, written by raft-dm or by DM.
pub(crate) async fn checkpoint_exists(subtask: &SubtaskConfig, target: &mut Conn) -> Result<bool, Failure> {
    let id = quote_string(&subtask.source_id);
    let conditions = [
        (MetaTable::Checkpoint, format!("source_id = {id} AND stream = {}", dm_target::MAIN_STREAM)),
        (MetaTable::SyncerCheckpoint, format!("id = {id}")),
    ];
    any_row_exists(subtask, target, &conditions).await
}

/// Returns whether a load of this subtask has started, and may have written rows.
pub(crate) async fn load_has_started(subtask: &SubtaskConfig, target: &mut Conn) -> Result<bool, Failure> {
    let condition = format!("source_id = {}", quote_string(&subtask.source_id));
    any_row_exists(subtask, target, &[(MetaTable::Load, condition)]).await
}

/// Returns whether one of the task's meta tables has a row that meets its condition.
async fn any_row_exists(
    subtask: &SubtaskConfig,
    target: &mut Conn,
    conditions: &[(MetaTable, String)],
) -> Result<bool, Failure> {
    for (kind, condition) in conditions {
        let table = TableName::new(subtask.meta_schema.as_str(), kind.name(&subtask.task));
        let sql = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", table.quoted());
        match target.query_first::<u8, _>(sql).await {
            Ok(Some(_)) => return Ok(true),
            Ok(None) => {}
            Err(e) if is_missing_object(&e) => {}
            Err(e) => {
                return Err(from_mysql(
                    &e,
                    Scope::Downstream,
                    "cannot read the task's checkpoint on the target",
                ));
            }
        }
    }
    Ok(false)
}
