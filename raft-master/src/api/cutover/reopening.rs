//! Requests the scripts that reopen the idle side after `--finish --force`. Only that side has its saved triggers, and
//! the list of the accounts that replication has created there.
use std::time::Duration;

use dm_proto::{
    cutover::CLEANUP_CHECK,
    pb::{CutoverCheck, CutoverServer, CutoverStage},
    worker::AssignedCutover,
};
use dm_state::Cutover;
use tracing::warn;

use super::workers::request_check;
use crate::context::LeaderContext;

/// A forced end must work without a worker.
const WORKER_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns the idle servers that the coordinator could read, each with its complete script.
pub(super) async fn request_scripts(ctx: &LeaderContext, cutover: &Cutover) -> Vec<CutoverServer> {
    // A forced end leaves the servers as they are, so the worker is to describe a cutover that has already ended. A
    // worker of an earlier version returns no servers.
    let as_ended = |request: &mut AssignedCutover| {
        request.for_finish = true;
        if let Some(status) = request.record.as_mut().and_then(|record| record.cutover.as_mut()) {
            status.set_stage(CutoverStage::CutoverFinished);
        }
    };

    match tokio::time::timeout(WORKER_TIMEOUT, request_check(ctx, cutover, as_ended)).await {
        Ok(Ok(response)) if response.checks.is_empty() => return response.servers,
        Ok(Ok(_)) => warn!("the worker has not described the idle side"),
        Ok(Err(error)) => warn!(%error, "cannot request the SQL that reopens the idle side"),
        Err(_) => warn!("no worker has described the idle side in time"),
    }
    Vec::new()
}

/// Returns the line with the script of a server, unless that is open and lacks nothing.
pub(super) fn script_line(server: &CutoverServer) -> Option<CutoverCheck> {
    if server.open_sql.is_empty() {
        return None;
    }
    let message = format!(
        "This SQL reopens {} with its triggers, accounts and events. Run it with `mysql`. Its writes would not reach \
         the other side:",
        server.address
    );
    Some(CutoverCheck::passed(CLEANUP_CHECK, message).with_statements(server.open_sql.clone()))
}
