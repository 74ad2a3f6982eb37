//! A subtask's part in a cutover: it applies the binlog up to the requested position, and never runs again.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_proto::{
    config::SubtaskConfig,
    error::Code,
    worker::{DrainRequest, Stage},
};
use dm_target::SealSql;
use dm_worker_core::status::{BinlogGoal, SubtaskStatus, Unsynced};
use dm_worker_db::failure::Failure;

/// The application is waiting for the switch, so the progress is requested more often than the sync unit reports it.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// Returns `request` when the running attempt has applied its position. Never returns without a request.
pub(super) async fn wait_until_applied(
    status: &SubtaskStatus,
    request: Option<DrainRequest>,
) -> DrainRequest {
    let Some(request) = request else { return std::future::pending().await };
    let Some(end) = &request.position else { return std::future::pending().await };

    if !request.stop {
        // The guards must see a write barrier on the target before an undo drops its triggers.
        status.guards.request_check();
    }

    let position = BinlogPosition::new(&end.file, end.pos);
    // The two flavors' GTID sets have no non-empty text in common, so the flavor that parses the text is the right one.
    let gtids = [Flavor::MySql, Flavor::MariaDb]
        .into_iter()
        .find_map(|flavor| GtidSet::parse(flavor, &end.gtid).ok());

    // DDL can arrive after the checklist, and start healing. The switch must neither stop the writes nor open a side
    // during healing, so the wait covers more than the position.
    let goal = BinlogGoal { server: &end.server, position: &position, gtids: gtids.as_ref() };
    while status.stage() != Stage::Running
        || status.unsynced_reasons(&goal).into_iter().any(Unsynced::delays_drain)
    {
        status.sync.request_progress();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    request
}

/// Returns the failure of a subtask whose target has the seal of a switch that these masters do not know.
pub(super) fn sealed_failure(SubtaskConfig { meta_schema, task, source_id, .. }: &SubtaskConfig) -> Failure {
    let message = format!(
        "task {task} has been switched according to its checkpoint, so the application may be writing to the target"
    );
    Failure::new(Code::TaskSwitched, message).workaround(format!(
        "Run `stop-task`. Only if the target was never opened: drop its triggers, run \"{}\" there, and run `resume-task`.",
        SealSql::new(meta_schema, task, source_id).delete
    ))
}
