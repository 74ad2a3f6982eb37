//! Repeats the pre-checks of the servers' settings at the start of each unit. A restart or a failover of either server
//! ends the previous unit. The settings that lose changes are guards, and stop the task instead.
use std::time::Duration;

use dm_proto::error::Scope;
use dm_worker_check::check_server_settings;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{failure::Failure, server::ServerInfo};
use tracing::debug;

/// The name of the findings.
const SERVER_SETTINGS: &str = "server_settings";
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the wrong settings as findings until they are corrected.
pub(super) async fn report_server_settings(context: &SubtaskContext) {
    loop {
        match find_wrong_settings(context).await {
            Ok(findings) => {
                context.status.set_findings(SERVER_SETTINGS, &findings);
                if findings.is_empty() {
                    return;
                }
            }
            // The unit itself reports a server that it cannot use.
            Err(failure) => debug!(%failure, "cannot check the settings of the servers; retrying"),
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

async fn find_wrong_settings(context: &SubtaskContext) -> Result<Vec<Failure>, Failure> {
    let (source, target) = tokio::try_join!(
        ServerInfo::at(&context.source.from, Scope::Upstream),
        ServerInfo::at(&context.subtask.target, Scope::Downstream),
    )?;
    Ok(check_server_settings(&context.source, &context.subtask, &source, &target))
}
