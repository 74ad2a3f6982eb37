//! Pre-check of a target that has the source's `server_uuid`, as a restored disk snapshot has.
//!
//! Every write on such a target takes a GTID that the source gives to another transaction. A task that starts from the
//! target's `gtid_executed` then skips those transactions of the source.
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Code,
};
use dm_worker_db::{problem::Problem, server::ServerInfo, source::effective_start};

const ITEM: &str = "server_uuid";
const NEW_UUID_ADVICE: &str = "Stop the target, delete auto.cnf from its data directory, and start it again.";

/// Returns a blocker for a new task that starts from a backup's GTIDs, and a warning for any other task.
pub(crate) fn check_server_uuid(
    config: &SourceConfig,
    subtask: &SubtaskConfig,
    source: &ServerInfo,
    target: &ServerInfo,
    is_new: bool,
) -> Option<Problem> {
    let uuid = source.variable("server_uuid");
    let is_one_server = source.server() == target.server();
    if uuid.is_empty() || uuid != target.variable("server_uuid") || is_one_server {
        return None;
    }
    let message = format!(
        "the target has the source's server_uuid {uuid}, so a GTID can name different transactions on the two servers"
    );

    // An invalid start position is ignored here, because the check of the start position reports it.
    let start = subtask.start.as_ref().and_then(|start| effective_start(start, config, source).ok());
    let starts_by_gtid = start.is_some_and(|start| start.gtid.is_some());
    if !(is_new && subtask.is_restored && starts_by_gtid) {
        return Some(Problem::warning(ITEM, message, NEW_UUID_ADVICE));
    }
    let advice = format!(
        "{NEW_UUID_ADVICE} Use the GTID set from before its first write: its current gtid_executed would make the task \
         skip transactions. If you have not saved that set, restore the backup again."
    );
    Some(Problem::blocker(ITEM, message, advice).with_code(Code::CheckFailed))
}
