//! Runs the pre-check of a task on the workers of all its sources, and combines their results.
use dm_proto::{
    config::TaskConfig,
    worker::{CheckItem, CheckRequest},
};
use dm_state::Binding;
use futures::future::try_join_all;

use super::{
    loop_candidates::{candidates_for_worker, loop_candidates},
    shard_check::{check_counters, check_shards},
    shared_rules,
};
use crate::{
    api::{
        tasks::transform::check_transform_supported,
        workers::{
            check::{self, CheckNotRun},
            credentials::choose_workers_for_task,
            source_access::{SourceAccess, owner_access},
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The first cluster version in which every master can parse the key `no-target-binlog`.
const NO_TARGET_BINLOG_SINCE: u64 = 14;

/// The options of `start-task` that affect its pre-check.
#[derive(Clone, Copy, Default)]
pub(crate) struct StartOptions<'a> {
    pub remove_meta: bool,
    /// Empty unless the task starts at a time.
    pub start_time: &'a str,
}

/// Runs the pre-check of the task file `task` concurrently on the worker of each source in `owners`, and
/// merges the results. Another worker replaces an owner that lacks a credential of the task.
///
/// Failed checks are returned as items; an error means that a worker could not run them.
pub(crate) async fn pre_check(
    ctx: &LeaderContext,
    config: &TaskConfig,
    task: &str,
    start: StartOptions<'_>,
    owners: &[(String, Binding)],
) -> Result<Vec<CheckItem>, HandlerError> {
    let mut sources = owner_access(ctx, owners)?;
    choose_workers_for_task(ctx, config, &mut sources)?;
    pre_check_on(ctx, &config.name, task, start, &sources).await
}

/// Runs [`pre_check`] on sources that need not be stored.
pub(crate) async fn pre_check_on(
    ctx: &LeaderContext,
    name: &str,
    task: &str,
    start: StartOptions<'_>,
    sources: &[SourceAccess],
) -> Result<Vec<CheckItem>, HandlerError> {
    check_transform_supported(ctx, task)?;
    // An earlier master rejects the key whatever its value.
    if task.contains("no-target-binlog") {
        ctx.require_cluster_version(NO_TARGET_BINLOG_SINCE)
            .map_err(|error| error.annotate("the key `no-target-binlog`"))?;
    }

    let StartOptions { remove_meta, start_time } = start;
    let running = &loop_candidates(ctx, name, sources);
    let checks = sources.iter().map(|SourceAccess { id, config, worker }| async move {
        let removes_meta = remove_meta || ctx.state(|state| state.removes_meta(name, id));
        let request = CheckRequest {
            source_id: id.clone(),
            source_config: config.clone(),
            task_config: task.to_owned(),
            begins_anew: removes_meta || !start_time.is_empty(),
            start_time: start_time.to_owned(),
            running: candidates_for_worker(ctx, worker, running),
            ..CheckRequest::default()
        };
        let response = check::run_on_worker(ctx, worker, request).await;
        response.map_err(|CheckNotRun(error)| HandlerError::Refused(error))
    });
    let responses = try_join_all(checks).await?;

    let mut items = Vec::new();
    let mut shards = Vec::new();
    let mut counters = Vec::new();
    for (source, response) in sources.iter().zip(responses) {
        items.extend(response.items);
        shards.extend(response.shards.into_iter().map(|shard| (source.id.as_str(), shard)));
        counters.extend(response.counters.into_iter().map(|counter| (source.id.as_str(), counter)));
    }

    // Each worker has seen only the shards of its own source, so the leader compares the shards of all sources.
    let merges_tables = !shards.is_empty() || !counters.is_empty();
    if merges_tables && let Some(subtask) = TaskConfig::parse(task)?.subtasks.first() {
        items.extend(check_shards(subtask, &shards));
        items.extend(check_counters(subtask, &counters));
    }
    let items = shared_rules::merge_rule_warnings(items);
    crate::api::report::remember_pre_check(ctx, name, &items);
    Ok(items)
}
