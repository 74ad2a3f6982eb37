//! Starts and stops a diff.
use std::{collections::BTreeSet, time::Duration};

use dm_proto::{
    config::{TaskConfig, TaskMode},
    error::{Code, Error, shell_word},
    pb::{DiffMode, DiffOp, DiffStage, OperateDiffRequest, OperateDiffResponse},
    raft::{EndDiff, StartDiff, StopDiff, command::Body},
    worker::{DesiredDiff, Stage},
};
use dm_state::{DIFFS_SINCE, Diff};
use tracing::info;

use super::{
    acknowledge::acknowledge,
    get::wait_for_end,
    selection::{check_tables_migrated, normalise_tables, select_sources},
    workers::check_diff_workers,
};
use crate::{
    api::{
        locks::lock_task,
        workers::{owner::wait_for_owners, wait::wait_for_first_reports},
    },
    context::LeaderContext,
    diff_status::unrecorded_end,
    handler_error::HandlerError,
};

/// How long a stop waits for the workers to confirm it, unless `rpc-timeout` is shorter.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts, attaches to or stops the diff of a task, or acknowledges its differences.
pub(crate) async fn operate(
    ctx: LeaderContext,
    request: OperateDiffRequest,
) -> Result<OperateDiffResponse, HandlerError> {
    ctx.require_cluster_version(DIFFS_SINCE)?;
    match (request.op(), DiffMode::try_from(request.mode)) {
        (DiffOp::Start, Ok(mode)) => start(&ctx, &request, mode).await,
        (DiffOp::Stop, _) => stop(&ctx, &request).await,
        (DiffOp::Acknowledge, _) => acknowledge(&ctx, &request).await,
        _ => {
            let message =
                format!("the diff request for task {} has an unknown operation or mode", request.task);
            Err(Code::DiffRejected.error(message).into())
        }
    }
}

/// Commits a new diff unless the same diff is running. Does not wait for the workers to receive it.
async fn start(
    ctx: &LeaderContext,
    request: &OperateDiffRequest,
    mode: DiffMode,
) -> Result<OperateDiffResponse, HandlerError> {
    let task = &request.task;
    let tables = normalise_tables(task, &request.tables)?;
    let _lock = lock_task(ctx, task).await?;
    ctx.check_cutover_allows(&Body::StartDiff(StartDiff {
        task: task.clone(),
        mode: request.mode,
        ..StartDiff::default()
    }))?;

    let sources = ctx.state(|state| select_sources(state, task, &request.sources))?;
    let previous = current_diff(ctx, task).await?.filter(Diff::is_active);
    match &previous {
        Some(diff) if diff.matches(mode, &sources, &tables) => {}
        Some(diff) if !diff.automatic => return Err(other_diff_error(ctx, task, &diff.desired).into()),
        _ => check_start(ctx, task, &sources, &tables).await?,
    }

    let command = StartDiff {
        task: task.clone(),
        sources: request.sources.clone(),
        tables,
        mode: request.mode,
        ..StartDiff::default()
    };
    ctx.propose(Body::StartDiff(command.clone())).await?;

    // The command of a retried call has no effect, and its diff may have been replaced since the first attempt. So
    // check that the task's diff is the requested one.
    let diff = ctx.state(|state| state.diff(task).cloned());
    let Some(diff) = diff.filter(|diff| diff.matches(mode, &sources, &command.tables)) else {
        let error = Code::DiffRejected.error(format!("another command has replaced the diff of task {task}"));
        return Err(error.with_workaround("Start the diff again.").into());
    };

    let id = diff.desired.id;
    let attached = previous.is_some_and(|previous| previous.desired.id == id);
    info!(%task, id, ?mode, attached, "started a diff");
    Ok(OperateDiffResponse { result: true, msg: String::new(), id, attached })
}

/// Returns the task's diff after recording an end that the workers have reported. The leader's duty records it
/// slightly later, and a request in between would attach to an old result.
async fn current_diff(ctx: &LeaderContext, task: &str) -> Result<Option<Diff>, HandlerError> {
    let Some(diff) = ctx.state(|state| state.diff(task).cloned()) else { return Ok(None) };
    wait_for_first_reports(ctx, &diff.desired.sources.into_iter().collect()).await?;
    if let Some(id) = ctx.state(|state| unrecorded_end(ctx, state, task)) {
        ctx.node.propose(Body::EndDiff(EndDiff { task: task.to_owned(), id })).await?;
    }
    Ok(ctx.state(|state| state.diff(task).cloned()))
}

/// Rejects a diff that the workers could not run as requested.
async fn check_start(
    ctx: &LeaderContext,
    task: &str,
    sources: &[String],
    tables: &[String],
) -> Result<(), HandlerError> {
    check_subtasks(ctx, task, sources)?;
    let source_set = sources.iter().cloned().collect();
    wait_for_owners(ctx, &source_set).await?;
    // A worker states its capabilities before its first report, so they are known once that report has arrived.
    wait_for_first_reports(ctx, &source_set).await?;
    ctx.state(|state| check_diff_workers(ctx, state, task, sources, tables))?;
    Ok(check_tables_migrated(ctx, task, sources, tables).await?)
}

/// Fails if a subtask has not been started or does not write to the target.
fn check_subtasks(ctx: &LeaderContext, task: &str, sources: &[String]) -> Result<(), Error> {
    let mut checked_revisions = BTreeSet::new();
    for source in sources {
        let stored = ctx.state(|state| {
            let subtask = state.subtask(task, source).filter(|subtask| subtask.desired != Stage::Stopped)?;
            Some((subtask.revision, subtask.config.clone()))
        });
        let Some((revision, config)) = stored else {
            return Err(Code::DiffRejected
                .error(format!("cannot compare task {task}: it is stopped on source {source}"))
                .with_workaround(format!("Start it with `dmctl resume-task {}`.", shell_word(task))));
        };
        if checked_revisions.insert(revision)
            && TaskConfig::parse(&ctx.open_config(&config)?)?.mode == TaskMode::Dump
        {
            return Err(Code::DiffRejected
                .error(format!("cannot compare task {task}: `task-mode: dump` writes no rows to a target"))
                .with_workaround("Compare the task that loads the dump."));
        }
    }
    Ok(())
}

/// Returns the rejection of a request that differs from the `running` diff, with the command that attaches to it.
fn other_diff_error(ctx: &LeaderContext, task: &str, running: &DesiredDiff) -> Error {
    let mut flags = match running.mode() {
        DiffMode::DiffCompare => String::new(),
        DiffMode::DiffRepair => " --repair --yes".to_owned(),
        DiffMode::DiffFixSql => " --fix-sql fix.sql".to_owned(),
    };
    if ctx.state(|state| state.tasks.get(task).is_some_and(|t| t.subtasks.len() > running.sources.len())) {
        flags.extend(running.sources.iter().map(|source| format!(" -s {}", shell_word(source))));
    }
    if !running.tables.is_empty() {
        flags = format!("{flags} --tables {}", shell_word(&running.tables.join(",")));
    }

    let word = shell_word(task);
    let attach = format!("dmctl diff {word}{flags}");
    Code::DiffRejected
        .error(format!("a diff of task {task} with another mode or selection is running"))
        .with_workaround(format!("Attach to it with `{attach}`, or stop it with `dmctl diff {word} --stop`."))
}

/// Stops the diff on all its sources, and waits until their workers confirm that.
async fn stop(
    ctx: &LeaderContext,
    request: &OperateDiffRequest,
) -> Result<OperateDiffResponse, HandlerError> {
    let task = &request.task;
    let selected = ctx.state(|state| select_sources(state, task, &request.sources))?;
    let diff = current_diff(ctx, task).await?;
    let id = diff.as_ref().map_or(0, |diff| diff.desired.id);
    let response = |msg| OperateDiffResponse { result: true, msg, id, attached: false };
    let Some(Diff { desired, ended_at_ms: None, .. }) = diff else {
        return Ok(response(format!("task {task} has no running diff")));
    };

    let word = shell_word(task);
    if let Some(other) = desired.sources.iter().find(|source| !selected.contains(source)) {
        let message =
            format!("the diff of task {task} includes source {other}, and can only be stopped as a whole");
        return Err(Code::DiffRejected
            .error(message)
            .with_workaround(format!("Run `dmctl diff {word} --stop`."))
            .into());
    }

    ctx.propose(Body::StopDiff(StopDiff { task: task.clone(), id })).await?;
    info!(%task, id, "stopping the diff");
    let timeout = STOP_TIMEOUT.min(ctx.node.settings.timing.rpc_timeout);
    let progress = wait_for_end(ctx, task, id, &desired.sources, timeout).await.unwrap_or_default();
    if let Some(running) = progress.iter().find(|source| source.stage() == DiffStage::DiffRunning) {
        let source = &running.source;
        return Err(Code::StageNotReached
            .error(format!(
                "the worker of source {source} has not confirmed that the diff of task {task} has stopped"
            ))
            .with_cause(running.waiting.clone())
            .with_workaround(format!(
                "The request stays in effect. Check it with `dmctl diff {word} --status`."
            ))
            .into());
    }
    Ok(response(String::new()))
}
