//! Reads a subtask's progress without taking the target over.

use dm_proto::config::SubtaskConfig;
use dm_schema::{TableName, quote_string};
use dm_target::{AppliedState, MAIN_STREAM, MetaTable, TargetSpec, TxnIdMode};
use dm_worker_db::connection::BatchQuery as _;
use mysql_async::{Conn, Error, Result};

use crate::context::target_address;

/// Returns what the connected server has applied, or `None` if it has no checkpoint of the subtask.
pub async fn read_applied_state(target: &mut Conn, subtask: &SubtaskConfig) -> Result<Option<AppliedState>> {
    let SubtaskConfig { meta_schema, task, source_id, .. } = subtask;
    // The queries depend only on the names, so the cluster, epoch, lane count and mode are placeholders.
    let spec =
        TargetSpec::new(target_address(subtask), meta_schema, task, source_id, "", 0, 1, TxnIdMode::Position);

    let results = target.query_batch(&AppliedState::queries(&spec)).await?;
    // A result is missing if its meta table does not exist.
    let Some(results) = results.into_iter().collect() else { return Ok(None) };
    AppliedState::parse(results).map_err(|error| Error::Other(error.into()))
}

/// Returns the source fingerprint in the subtask's checkpoint, which is empty if there is none.
pub async fn read_source_fingerprint(target: &mut Conn, subtask: &SubtaskConfig) -> Result<String> {
    let table = TableName::new(subtask.meta_schema.as_str(), MetaTable::Checkpoint.name(&subtask.task));
    let query = format!(
        "SELECT `position_proof` FROM {} WHERE `source_id` = {} AND `stream` = {MAIN_STREAM}",
        table.quoted(),
        quote_string(&subtask.source_id)
    );
    let rows: Vec<String> = target.query_rows(query).await?;
    Ok(rows.into_iter().next().unwrap_or_default())
}
