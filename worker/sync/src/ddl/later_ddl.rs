//! Reads ahead in the binlog, to tell whether the source's current definition still shows a statement's result.
use std::time::Duration;

use dm_binlog::BinlogPosition;
use dm_schema::{TableName, ddl::DdlStatement};
use dm_target::ExecutedSet;
use dm_worker_core::{added::objects_changed_by, checkpoint::scan_unapplied_ddl, context::SubtaskContext};
use dm_worker_db::failure::Failure;
use tracing::warn;

/// Limits how long one statement delays the stream.
const READ_AHEAD_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the statements up to `until` that change the table or database `name` and are not in `executed`.
/// Returns `None` after a timeout.
pub(super) async fn read_later_ddl(
    context: &SubtaskContext,
    executed: &ExecutedSet,
    until: &BinlogPosition,
    name: &TableName,
) -> Result<Option<Vec<DdlStatement>>, Failure> {
    let mut unapplied = Vec::new();
    let scan = scan_unapplied_ddl(&context.source, &context.identity, executed, until, |parts, _| {
        unapplied.extend(parts.iter().filter(|part| objects_changed_by(part).contains(&name)).cloned());
    });

    let Ok(scanned) = tokio::time::timeout(READ_AHEAD_TIMEOUT, scan).await else {
        warn!(%name, "the backlog is too long to search for later DDL");
        return Ok(None);
    };
    scanned?;
    Ok(Some(unapplied))
}
