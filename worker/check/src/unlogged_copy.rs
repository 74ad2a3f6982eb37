//! Pre-check of `no-target-binlog`.
use dm_proto::config::SubtaskConfig;
use dm_worker_core::guards::unlogged_copy::check_unlogged_copy;

use crate::{context::ConnectedServer, items::CheckItems};

pub(crate) const ITEM: &str = "target_binlog";

/// Fails the item if the copy has to be in the target's binlog. Otherwise warns of what the user gives up.
pub(crate) async fn check_no_target_binlog(
    subtask: &SubtaskConfig,
    target: &mut ConnectedServer,
    items: &mut CheckItems,
) {
    if !subtask.loader.no_target_binlog || !subtask.task_mode.loads() || !target.info.has_binlog() {
        return;
    }

    match check_unlogged_copy(&mut target.conn, &target.info).await {
        Ok(()) => items.warn(
            ITEM,
            "with `no-target-binlog`, the target's backups from before the end of the copy cannot be rolled forward",
            "Take a new backup after the copy, and create replicas only from such a backup.",
        ),
        Err(failure) => items.fail(ITEM, &failure),
    }
}
