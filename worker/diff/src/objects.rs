//! Compares the views, stored programs and accounts that a task selects.
use std::time::Duration;

use dm_proto::{
    pb::{DiffObjectState, DiffProgress},
    worker::Stage,
};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::Failure;
use dm_worker_objects::diff_objects;
use tokio::time::{Instant, sleep};

const MAX_LISTED_OBJECTS: usize = 100;
/// How long a difference may be explained by a change that the running task has not applied yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns a summary in which only the fields about objects are set.
pub(crate) async fn compare_objects(context: &SubtaskContext) -> Result<DiffProgress, Failure> {
    let switched = context.desired.borrow().as_ref().is_some_and(|desired| desired.switched);
    let compare = || diff_objects(&context.source, &context.subtask, switched);
    let (mut objects, mut differences) = compare().await?;

    if !differences.is_empty() && context.status.stage() == Stage::Running {
        let status = &context.status;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while (status.sync.lag_seconds() > 1 || !status.guards.objects.is_current())
            && Instant::now() < deadline
        {
            sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        (objects, differences) = compare().await?;
    }

    let not_compared =
        differences.iter().filter(|o| o.state() == DiffObjectState::DiffObjectNotCompared).count();
    Ok(DiffProgress {
        objects,
        objects_different: (differences.len() - not_compared) as u64,
        objects_not_compared: not_compared as u64,
        object_differences: differences.into_iter().take(MAX_LISTED_OBJECTS).collect(),
        ..DiffProgress::default()
    })
}
