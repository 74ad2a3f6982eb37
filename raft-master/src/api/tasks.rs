//! What several commands on tasks have in common.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_proto::{
    config::{SourceConfig, TaskConfig, TaskMode},
    error::{Code, Error},
    worker::{CheckItem, CheckRequest, RunningSubtask, Stage},
};
use dm_state::Binding;
use futures::future::try_join_all;
use tokio::time::Instant;

use super::{
    check::{self, NotRun},
    shared_rules,
};
use crate::{context::LeaderContext, leader::OperationLock, problem::Problem};

/// Cluster version from which on a task can be stored without being started, and a stored one started.
pub const STOPPED_SINCE: u64 = 5;
/// Longest wait for another operation on the same task.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps other operations from the task.
pub async fn lock_task(ctx: &LeaderContext, task: &str) -> Result<OperationLock, Error> {
    ctx.leader.operations.lock(&format!("task {task}"), LOCK_TIMEOUT).await.ok_or_else(|| {
        let message = format!("another operation on task {task} is running, try again later");
        Error::new(Code::InvalidOperation, message)
    })
}

/// The configuration of a task as the state holds it: that of its last start, which may have been for some of its sources.
pub fn stored_config(ctx: &LeaderContext, task: &str) -> Option<Arc<str>> {
    ctx.state(|state| {
        let subtasks = state.tasks.get(task)?.subtasks.values();
        subtasks.max_by_key(|s| s.revision).map(|s| s.config.clone())
    })
}

/// Whether a start begins a subtask in this stage instead of resuming it; one that runs is never begun again. `anew`: the start asks for
/// another start point.
pub fn is_begun_by_start(stage: Stage, anew: bool) -> bool {
    stage == Stage::Stopped || (anew && stage == Stage::Paused)
}

/// Refuses sources that do not exist.
pub fn check_sources_exist(ctx: &LeaderContext, sources: &BTreeSet<String>) -> Result<(), Error> {
    let unknown: Vec<&String> =
        ctx.state(|state| sources.iter().filter(|id| !state.sources.contains_key(*id)).collect());
    if unknown.is_empty() {
        return Ok(());
    }
    let message = format!("sources {unknown:?} not found: they are in the task file and were never created");
    Err(Error::new(Code::TaskSourceUnknown, message))
}

/// Refuses to start a task on sources that are switched off.
pub fn check_enabled<'a>(
    ctx: &LeaderContext,
    task: &str,
    sources: impl IntoIterator<Item = &'a String>,
) -> Result<(), Error> {
    for id in sources {
        let stored = ctx.state(|state| state.sources.get(id).map(|s| s.config.clone()));
        if let Some(stored) = stored
            && !SourceConfig::parse(&ctx.open_config(&stored)?)?.enable
        {
            let message = format!("task {task} can't start: source {id} is not enabled");
            return Err(Code::InvalidOperation.error(message).with_workaround(format!(
                "Please enable it first: `POST /api/v1/sources/{id}/enable`, or `dmctl operate-source update` with `enable: true` in its file."
            )));
        }
    }
    Ok(())
}

/// Refuses a start time for a task that begins with a copy, before anything is stored: every later start would meet it again.
pub fn check_start_time(config: &TaskConfig, start_time: &str) -> Result<(), Error> {
    if start_time.is_empty() || config.mode == TaskMode::Incremental {
        return Ok(());
    }
    let message = format!(
        "task {} copies the tables first, and a start time (`{start_time}`) is a start in the binlog",
        config.name
    );
    let instead = "Please start it without a start time, or set `task-mode: incremental` in its file.";
    Err(Code::StartTimeInvalid.error(message).with_workaround(instead))
}

/// The live owners of the sources. Waits for a lease while a source is being bound to a new worker.
pub async fn owners(
    ctx: &LeaderContext,
    sources: &BTreeSet<String>,
) -> Result<Vec<(String, Binding)>, Problem> {
    let until = Instant::now() + ctx.node.settings.timing.liveness.lease;
    let mut changes = ctx.leader.workers.changes();
    loop {
        changes.mark_unchanged();
        let mut owners = Vec::new();
        let mut unbound = Vec::new();
        for id in sources {
            let ready = ctx.binding(id).filter(|b| ctx.owner(b).is_some_and(|o| o.channel.is_some()));
            match ready {
                Some(binding) => owners.push((id.clone(), binding)),
                None => unbound.push(id.clone()),
            }
        }
        if unbound.is_empty() {
            return Ok(owners);
        }
        if tokio::time::timeout_at(until, changes.changed()).await.is_err() {
            let message = format!("sources [{}] have not bound", unbound.join(" "));
            return Err(Error::new(Code::SourcesUnbound, message).into());
        }
    }
}

/// Lists the running subtasks of other tasks, with which a task could close a replication loop. Workers also detect a
/// loop in the stream, so the list can omit subtasks that do not fit into a request or whose files cannot be decrypted.
fn running_subtasks(ctx: &LeaderContext, task: &str) -> Vec<RunningSubtask> {
    const MAX_BYTES: usize = 1 << 20;
    let stored = ctx.state(|state| {
        let others =
            state.tasks.iter().filter(|(name, _)| *name != task).flat_map(|(_, other)| &other.subtasks);
        let running = others.filter(|(_, subtask)| subtask.desired == Stage::Running);
        let with_source = running.filter_map(|(id, subtask)| {
            Some((id.clone(), state.sources.get(id)?.config.clone(), subtask.config.clone()))
        });
        with_source.collect::<Vec<_>>()
    });
    let opened = stored.into_iter().filter_map(|(source_id, source, task)| {
        let (source_config, task_config) = (ctx.open_config(&source).ok()?, ctx.open_config(&task).ok()?);
        Some(RunningSubtask { source_id, source_config, task_config })
    });
    let mut bytes = 0;
    opened
        .take_while(|subtask| {
            bytes += subtask.source_config.len() + subtask.task_config.len();
            bytes <= MAX_BYTES
        })
        .collect()
}

/// Has the owners check their sources and the target for a task.
pub async fn pre_check(
    ctx: &LeaderContext,
    name: &str,
    task: &str,
    (remove_meta, start_time): (bool, &str),
    owners: &[(String, Binding)],
) -> Result<Vec<CheckItem>, Problem> {
    let running = &running_subtasks(ctx, name);
    let checks = owners.iter().map(|(id, binding)| async move {
        let stored = ctx.state(|state| state.sources.get(id).map(|s| s.config.clone()).unwrap_or_default());
        let source_config = ctx.open_config(&stored)?;
        let task_config = task.to_owned();
        let removes_meta = remove_meta || ctx.state(|state| state.removes_meta(name, id));
        let request = CheckRequest {
            source_id: id.clone(),
            source_config,
            task_config,
            begins_anew: removes_meta || !start_time.is_empty(),
            start_time: start_time.to_owned(),
            running: running.clone(),
        };
        let items = check::run(ctx, &binding.worker, request).await;
        items.map_err(|NotRun(error)| Problem::Refused(error))
    });
    Ok(shared_rules::merge(try_join_all(checks).await?.into_iter().flatten().collect()))
}
