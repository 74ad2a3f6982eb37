//! Lets a task repair the idle side of a cutover only while the cutover's watch has found no foreign write there.
use std::time::Duration;

use dm_worker_db::{failure::Failure, server::ServerInfo, source::read_binlog_status};

use crate::{context::SubtaskContext, target_server};

/// How long to wait for the cutover's watch, which pauses while it closes new tables.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns false if a cutover has started the task, and its target may have had a foreign write before this call. That
/// includes a cutover that another worker coordinates.
pub async fn has_no_foreign_write(context: &SubtaskContext) -> Result<bool, Failure> {
    if context.switch_position().is_none() {
        return Ok(true);
    }

    let checking = async {
        let mut conn = target_server::connect(&context.subtask).await?;
        let key = (context.task.clone(), ServerInfo::of_target(&mut conn).await?.unique_id());
        let Some(end) = read_binlog_status(&mut conn).await? else { return Ok(false) };

        let mut sides = context.process.clean_idle_sides.subscribe();
        let watched = sides
            .wait_for(|sides| sides.get(&key).is_some_and(|clean| clean.has_reached(&end.location.position)));
        Ok(watched.await.is_ok())
    };
    tokio::time::timeout(WATCH_TIMEOUT, Box::pin(checking)).await.unwrap_or(Ok(false))
}
