//! Checks that a task resumes with the rules by which its tables were copied.
use std::time::Duration;

use dm_worker_core::checkpoint::{TransformCheck, read_stored_transform};
use dm_worker_db::failure::Failure;

use crate::context::CheckContext;

/// Limits the search of the target's rows, which can take longer than a pre-check may.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if the task must not resume with its rules. Records the tables whose rules have changed in `context`.
pub(crate) async fn check_stored_rules(context: &mut CheckContext<'_>) -> Result<(), Failure> {
    if context.is_new {
        return Ok(());
    }

    let stored = read_stored_transform(context.target, context.subtask).await?;
    let check = TransformCheck {
        subtask: context.subtask,
        source: context.source_config,
        stored: stored.as_deref(),
        has_progress: true,
    };
    let Some(change) = check.find_change().await? else { return Ok(()) };
    context.restated_tables = change.restated_tables().to_vec();

    match tokio::time::timeout(SCAN_TIMEOUT, change.confirm()).await {
        Ok(confirmed) => confirmed.map(drop),
        // The task repeats the search without this limit before it writes anything.
        Err(_) => Ok(()),
    }
}
