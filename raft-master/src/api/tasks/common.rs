//! Helpers for the task commands.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_proto::{
    config::{SourceConfig, TaskConfig, TaskMode},
    error::{Code, Error},
    worker::{CheckItem, CheckRequest, Stage},
};
use dm_state::Binding;
use futures::future::{join_all, try_join_all};

use crate::{
    api::{
        checks::{
            loop_candidates::loop_candidates,
            shard_check::{check_counters, check_shards},
            shared_rules,
        },
        workers::{
            check::{self, CheckNotRun},
            owner::wait_for_owner,
            source_access::SourceAccess,
        },
    },
    context::LeaderContext,
    handler_error::{HandlerError, RETRY_AFTER_OTHER_OPERATION},
    leader::OperationLock,
};

/// The first cluster version in which a task can be stored first and started later.
pub const STORED_TASK_MIN_VERSION: u64 = 5;
/// How long to wait for another operation on the same task to finish.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Acquires the lock that serialises the operations on `task`.
pub async fn lock_task(ctx: &LeaderContext, task: &str) -> Result<OperationLock, Error> {
    ctx.leader.operations.lock(&format!("task {task}"), LOCK_TIMEOUT).await.ok_or_else(|| {
        let message = format!("another operation on task {task} is running, try again later");
        Error::new(Code::InvalidOperation, message).with_workaround(RETRY_AFTER_OTHER_OPERATION)
    })
}

/// Returns the stored, possibly encrypted, file of the task's latest start. That start may have covered only
/// some sources.
pub fn stored_config(ctx: &LeaderContext, task: &str) -> Option<Arc<str>> {
    ctx.state(|state| {
        let subtasks = state.tasks.get(task)?.subtasks.values();
        subtasks.max_by_key(|s| s.revision).map(|s| s.config.clone())
    })
}

/// Returns true if a start recreates a subtask in `stage` instead of resuming it. `resets_position` is true
/// if the start requests a new position. A running subtask is never recreated.
pub fn start_recreates_subtask(stage: Stage, resets_position: bool) -> bool {
    stage == Stage::Stopped || (resets_position && stage == Stage::Paused)
}

/// Fails if any of `sources` does not exist.
pub fn check_sources_exist(ctx: &LeaderContext, sources: &BTreeSet<String>) -> Result<(), Error> {
    let unknown: Vec<&String> =
        ctx.state(|state| sources.iter().filter(|id| !state.sources.contains_key(*id)).collect());
    if unknown.is_empty() {
        return Ok(());
    }
    let message = format!(
        "sources {unknown:?} not found: the task file refers to them, but they have not been created"
    );
    Err(Error::new(Code::TaskSourceUnknown, message))
}

/// Fails if any of the task's `sources` is disabled.
pub fn check_sources_enabled<'a>(
    ctx: &LeaderContext,
    task: &str,
    sources: impl IntoIterator<Item = &'a String>,
) -> Result<(), Error> {
    for id in sources {
        let stored = ctx.state(|state| state.sources.get(id).map(|s| s.config.clone()));
        if let Some(stored) = stored
            && !SourceConfig::parse(&ctx.open_config(&stored)?)?.enable
        {
            let message = format!("cannot start task {task}: source {id} is not enabled");
            return Err(Code::InvalidOperation.error(message).with_workaround(format!(
                "Enable the source with `POST /api/v1/sources/{id}/enable`, or set `enable: true` in its \
                 file and run `dmctl operate-source update FILE`."
            )));
        }
    }
    Ok(())
}

/// Rejects a start time unless the task is incremental. This runs before the task is stored, because every
/// later start would fail on the stored time.
pub fn check_start_time(config: &TaskConfig, start_time: &str) -> Result<(), Error> {
    if start_time.is_empty() || config.mode == TaskMode::Incremental {
        return Ok(());
    }
    let message = format!(
        "cannot start task {} at `{start_time}`: a start time requires an incremental task, but this task \
         copies the tables first",
        config.name
    );
    let workaround = "Start the task without a start time, or set `task-mode: incremental` in its file.";
    Err(Code::StartTimeInvalid.error(message).with_workaround(workaround))
}

/// Returns the binding of each source once its worker is connected. Fails if a source has no connected worker
/// after one lease.
pub async fn wait_for_owners(
    ctx: &LeaderContext,
    sources: &BTreeSet<String>,
) -> Result<Vec<(String, Binding)>, HandlerError> {
    let found = join_all(sources.iter().map(|id| wait_for_owner(ctx, id))).await;
    let mut owners = Vec::new();
    let mut unbound = Vec::new();
    for (id, owner) in sources.iter().zip(found) {
        match owner {
            Some(owner) => owners.push((id.clone(), owner.binding)),
            None => unbound.push(id.as_str()),
        }
    }
    if !unbound.is_empty() {
        let message = format!("sources [{}] have not bound", unbound.join(" "));
        return Err(Error::new(Code::SourcesUnbound, message).into());
    }
    Ok(owners)
}

/// Runs the pre-check of the task file `task` concurrently on the worker of each source in `owners`, and
/// merges the results. Failed checks are returned as items; an error means that a worker could not run them.
pub async fn pre_check(
    ctx: &LeaderContext,
    name: &str,
    task: &str,
    start: (bool, &str),
    owners: &[(String, Binding)],
) -> Result<Vec<CheckItem>, HandlerError> {
    pre_check_on(ctx, name, task, start, &owner_access(ctx, owners)?).await
}

/// Returns the stored sources of `owners` with their workers.
pub fn owner_access(ctx: &LeaderContext, owners: &[(String, Binding)]) -> Result<Vec<SourceAccess>, Error> {
    let access = |(id, binding): &(String, Binding)| {
        let stored = ctx.state(|state| state.sources.get(id).map(|s| s.config.clone()).unwrap_or_default());
        Ok(SourceAccess { id: id.clone(), config: ctx.open_config(&stored)?, worker: binding.worker.clone() })
    };
    owners.iter().map(access).collect()
}

/// Runs [`pre_check`] on sources that need not be stored.
pub async fn pre_check_on(
    ctx: &LeaderContext,
    name: &str,
    task: &str,
    (remove_meta, start_time): (bool, &str),
    sources: &[SourceAccess],
) -> Result<Vec<CheckItem>, HandlerError> {
    let running = &loop_candidates(ctx, name, sources);
    let checks = sources.iter().map(|SourceAccess { id, config, worker }| async move {
        let source_config = config.clone();
        let task_config = task.to_owned();
        let removes_meta = remove_meta || ctx.state(|state| state.removes_meta(name, id));
        let request = CheckRequest {
            source_id: id.clone(),
            source_config,
            task_config,
            begins_anew: removes_meta || !start_time.is_empty(),
            start_time: start_time.to_owned(),
            running: running.clone(),
            ..CheckRequest::default()
        };
        let response = check::run_on_worker(ctx, worker, request).await;
        response.map_err(|CheckNotRun(error)| HandlerError::Refused(error))
    });
    let (mut items, mut shards) = (Vec::new(), Vec::new());
    let mut counters = Vec::new();
    for (source, response) in sources.iter().zip(try_join_all(checks).await?) {
        items.extend(response.items);
        shards.extend(response.shards.into_iter().map(|shard| (source.id.as_str(), shard)));
        counters.extend(response.counters.into_iter().map(|counter| (source.id.as_str(), counter)));
    }
    if !(shards.is_empty() && counters.is_empty())
        && let Some(subtask) = TaskConfig::parse(task)?.subtasks.first()
    {
        items.extend(check_shards(subtask, &shards));
        items.extend(check_counters(subtask, &counters));
    }
    Ok(shared_rules::merge_rule_warnings(items))
}
