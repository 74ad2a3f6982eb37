//! Refuses a task's `transform` if a member of the cluster or an option of the start cannot honour it.
use std::time::Instant;

use dm_proto::{
    config::{TaskConfig, parse_yaml_tree},
    error::{Code, Error},
};

use crate::context::LeaderContext;

/// The first cluster version in which every master can parse the key `transform`.
const TRANSFORM_SINCE: u64 = 14;
/// The first checkpoint format that stores the rules. A worker that reports it can apply them.
const TRANSFORM_FORMAT: u32 = 4;

/// Fails if the task `file` has the key `transform`, and a master or an online worker could not read it. All online
/// workers are checked, because a failover can move a source to any of them.
pub(crate) fn check_transform_supported(ctx: &LeaderContext, file: &str) -> Result<(), Error> {
    if !has_transform_key(file) {
        return Ok(());
    }
    ctx.require_cluster_version(TRANSFORM_SINCE).map_err(|error| error.annotate("the key `transform`"))?;

    let workers = &ctx.leader.workers;
    // A worker has format 0 until its session has begun.
    let is_too_old = |name: &String| {
        workers.get(name).is_some_and(|worker| (1..TRANSFORM_FORMAT).contains(&worker.checkpoint_format))
    };
    let Some(name) = workers.live(Instant::now()).into_iter().find(is_too_old) else { return Ok(()) };
    let message =
        format!("dm-worker {name} runs an earlier version that does not support the key `transform`");
    Err(Code::InvalidOperation
        .error(message)
        .with_workaround("Upgrade all workers, then run the command again."))
}

/// Earlier releases reject even an empty block, so the parsed rules would not suffice.
fn has_transform_key(file: &str) -> bool {
    let tree = parse_yaml_tree(file).ok().and_then(|tree| serde_json::to_value(tree).ok());
    tree.is_some_and(|tree| tree.get("transform").is_some())
}

/// Fails if a start requests safe mode for a task that converts its text. REPLACE would delete a row whose key is equal
/// to another one under the target's collation.
pub(super) fn check_safe_mode_allowed(config: &TaskConfig, safe_mode_seconds: u64) -> Result<(), Error> {
    if safe_mode_seconds == 0 || config.subtasks.iter().all(|subtask| subtask.transform.charset.is_none()) {
        return Ok(());
    }
    let message = format!(
        "cannot start task {} in safe mode, which would drop one of two rows whose keys become equal in utf8mb4",
        config.name
    );
    Err(Code::TransformInvalid.error(message).with_workaround("Omit `safe_mode_time_duration`."))
}
