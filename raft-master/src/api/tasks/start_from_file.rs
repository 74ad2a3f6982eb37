//! `start-task` with a task file.
use std::collections::BTreeSet;

use dm_proto::{
    config::{TaskConfig, is_redacted_password_error},
    error::{Code, Error},
    metadata::ADOPT_META,
    pb::{CommonWorkerResponse, StartTaskRequest, StartTaskResponse},
    raft::{StartTask, command::Body},
    worker::Stage,
};
use dm_state::{HISTORY_SINCE, SHARDS_SINCE, initial_stage};
use tracing::info;

use super::common::{
    STORED_TASK_MIN_VERSION, check_sources_enabled, check_sources_exist, check_start_time,
    start_recreates_subtask, stored_config,
};
use super::placement::move_sources_to_credentials;
use super::transform::check_safe_mode_allowed;
use crate::{
    api::{
        checks::{
            check_report::{self, ReportLimits},
            pre_check::{StartOptions, pre_check},
        },
        cutover::check_objects_supported,
        locks::lock_task,
        passwords::advise_password_change,
        workers::{
            owner::wait_for_owners,
            source_results::{source_failure, source_success},
            wait::{ExpectedReport, wait_for_reports},
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
    node::now_ms,
};

/// Starts a task from its file. The response contains the pre-check report even if the start is rejected.
pub(super) async fn start_from_file(
    ctx: LeaderContext,
    request: StartTaskRequest,
) -> Result<StartTaskResponse, HandlerError> {
    let mut response = StartTaskResponse::default();
    match check_and_start(&ctx, &request, &mut response.check_result).await {
        Ok(outcome) => {
            response.result = outcome.result;
            response.sources = outcome.rows;
            response.msg = outcome.warnings.join("; ");
        }
        Err(HandlerError::Refused(error)) => response.msg = error.to_string(),
        Err(problem) => return Err(problem),
    }
    Ok(response)
}

/// The result of a start that was not rejected with an error.
struct StartOutcome {
    /// False if the pre-check failed or a requested source is not in the task file.
    result: bool,
    rows: Vec<CommonWorkerResponse>,
    /// Warnings about the file, such as settings without effect.
    warnings: Vec<String>,
}

/// Parses the task file, runs the pre-check, commits the task and waits until it runs. With
/// `request.stopped`, stores the task without running it. Writes the pre-check report to `check_text`.
async fn check_and_start(
    ctx: &LeaderContext,
    request: &StartTaskRequest,
    check_text: &mut String,
) -> Result<StartOutcome, HandlerError> {
    let file = ctx.resolve_config(&request.task)?;
    let config =
        TaskConfig::parse_submitted(&file).map_err(|error| prefer_task_exists_error(ctx, &file, error))?;
    let configured: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    let requested: BTreeSet<String> = if request.sources.is_empty() {
        configured.clone()
    } else {
        request.sources.iter().cloned().collect()
    };
    let foreign: Vec<CommonWorkerResponse> = requested
        .difference(&configured)
        .map(|id| source_failure("source not found in task's config", id, ""))
        .collect();
    if !foreign.is_empty() {
        return Ok(StartOutcome { result: false, rows: foreign, warnings: Vec::new() });
    }
    check_start_time(&config, &request.start_time)?;
    check_safe_mode_allowed(&config, request.safe_mode_seconds)?;

    let task = config.name.clone();
    let _lock = lock_task(ctx, &task).await?;
    ctx.check_cutover_allows(&Body::StartTask(StartTask {
        task: task.clone(),
        sources: requested.iter().cloned().collect(),
        remove_meta: request.remove_meta,
        ..Default::default()
    }))
    .map_err(|error| advise_password_change(ctx, &task, &file, error))?;
    check_sources_exist(ctx, &requested)?;

    if !request.stages.is_empty() {
        ctx.require_cluster_version(HISTORY_SINCE)?;
    }
    let initial =
        StartTask { stopped: request.stopped, stages: request.stages.clone(), ..Default::default() };
    let (running, idle): (BTreeSet<String>, BTreeSet<String>) =
        requested.iter().cloned().partition(|id| initial_stage(&initial, id) == Stage::Running);
    check_sources_enabled(ctx, &task, &running)?;
    if config.subtasks.iter().any(|s| s.shard_mode.is_some()) {
        ctx.require_cluster_version(SHARDS_SINCE)?;
    }
    if !request.stored.is_empty() {
        check_unchanged(ctx, &task, &request.task)?;
    }

    let resets_position = request.remove_meta || !request.start_time.is_empty();
    // Any start recreates a subtask that was only stored. A paused subtask is recreated only if the stored
    // task is started from a new position.
    let is_recreated = |stage| start_recreates_subtask(stage, resets_position && !request.stored.is_empty());
    let replaces = !request.stopped
        && ctx.state(|state| {
            let subtasks = state.tasks.get(&task).map(|t| &t.subtasks);
            requested.iter().filter_map(|id| subtasks?.get(id)).any(|s| is_recreated(s.desired))
        });
    if request.stopped || replaces {
        ctx.require_cluster_version(STORED_TASK_MIN_VERSION)?;
    }

    let command = StartTask {
        task: task.clone(),
        config: ctx.seal(&file),
        sources: requested.iter().cloned().collect(),
        remove_meta: request.remove_meta,
        adopt_meta: ctx.call.flag(ADOPT_META),
        start_time: request.start_time.clone(),
        replaces,
        safe_mode_until: safe_mode_end(request),
        ..initial
    };
    if is_retried_start(ctx, &command, is_recreated)? {
        check_report::PASSED.clone_into(check_text);
    } else {
        let owners = wait_for_owners(ctx, &requested).await?;
        check_objects_supported(ctx, &config)?;
        let start = StartOptions { remove_meta: request.remove_meta, start_time: &request.start_time };
        let items = pre_check(ctx, &config, &file, start, &owners).await?;
        let report = check_report::build_report(&items, ReportLimits::default());
        *check_text = report.text;
        if !report.passed {
            return Ok(StartOutcome { result: false, rows: Vec::new(), warnings: Vec::new() });
        }

        if !request.stopped {
            move_sources_to_credentials(ctx, &task, &config, &requested).await?;
        }
        ctx.propose(Body::StartTask(command)).await?;
        info!(%task, sources = ?requested, stopped = request.stopped, "started the task");
    }

    let (mut expected, created_at_ms) = expected_reports(ctx, &task, &requested);
    expected.retain(|(id, _)| running.contains(id));
    let mut rows = wait_for_reports(ctx, &task, expected, ctx.node.settings.timing.rpc_timeout).await?;
    rows.extend(idle.iter().map(|id| source_success(id, "")));

    for row in rows.iter_mut().filter(|row| row.result && row.msg.is_empty()) {
        row.msg = takeover_notice(ctx, &task, &row.source, resets_position);
    }
    ctx.leader.answered.record(&task, created_at_ms, now_ms());
    Ok(StartOutcome { result: true, rows, warnings: config.warnings })
}

/// Returns the Unix time up to which a start requests safe mode, or 0.
pub(super) fn safe_mode_end(request: &StartTaskRequest) -> u64 {
    match request.safe_mode_seconds {
        0 => 0,
        seconds => now_ms().div_ceil(1000).saturating_add(seconds),
    }
}

/// Replaces a masked-password `error` with an "already exists" error if the task exists. An import contains
/// the files of all tasks, possibly without passwords, and skips existing tasks.
fn prefer_task_exists_error(ctx: &LeaderContext, file: &str, error: Error) -> Error {
    let name = match TaskConfig::check_yaml(file) {
        Ok(Some(name)) if is_redacted_password_error(&error) => name,
        _ => return error,
    };
    if !ctx.state(|state| state.tasks.contains_key(&name)) {
        return error;
    }

    Error::new(Code::SubtaskExists, format!("task {name} already exists, and its file lacks the password"))
        .with_workaround(
            "To replace the task, put the password into its file and run `stop-task` first. \
             Otherwise no action is needed.",
        )
}

/// Returns a notice if this start took the task over from another cluster, otherwise an empty string.
fn takeover_notice(ctx: &LeaderContext, task: &str, source: &str, resets_position: bool) -> String {
    let adopts = ctx.state(|state| {
        let subtask = state.subtask(task, source);
        subtask.map(|s| s.adopts.clone()).unwrap_or_default()
    });
    if adopts.is_empty() {
        return String::new();
    }

    let how = if resets_position { "starts from scratch" } else { "resumes from that cluster's checkpoint" };
    format!(
        "taken over from cluster {adopts}, which ran this task on the same target: the task {how}; if \
         it is still running in that cluster, it stops there"
    )
}

/// Fails if the stored task was changed or removed while the call waited for the task lock.
fn check_unchanged(ctx: &LeaderContext, task: &str, file: &str) -> Result<(), Error> {
    let stored = stored_config(ctx, task).map(|config| ctx.open_config(&config)).transpose()?;
    if stored.as_deref() == Some(file) {
        return Ok(());
    }

    let message = format!("cannot start task {task}: another command changed or removed it concurrently");
    Err(Error::new(Code::InvalidOperation, message).with_workaround("Start the task again."))
}

/// Returns true if an earlier attempt of this start has already created the subtasks, and false if they still
/// have to be created. Fails if a subtask exists for another reason. Unless the command only stores the task, subtasks
/// whose stage satisfies `is_recreated` count as missing.
fn is_retried_start(
    ctx: &LeaderContext,
    command: &StartTask,
    is_recreated: impl Fn(Stage) -> bool,
) -> Result<bool, HandlerError> {
    let (taken, is_same_start, created_at_ms) = ctx.state(|state| {
        let subtasks = state.tasks.get(&command.task).map(|t| &t.subtasks);
        let existing =
            |id: &String| subtasks?.get(id).filter(|s| command.stopped || !is_recreated(s.desired));
        let taken: Vec<String> = match subtasks {
            Some(all) if command.stopped => all.keys().cloned().collect(),
            _ => command.sources.iter().filter(|id| existing(id).is_some()).cloned().collect(),
        };
        let is_same_start = command.sources.iter().all(|id| {
            existing(id).is_some_and(|s| {
                *s.config == command.config
                    && s.has_same_start_point(command)
                    && (s.desired == Stage::Stopped) == (initial_stage(command, id) == Stage::Stopped)
            })
        });
        let created_at_ms =
            command.sources.iter().filter_map(existing).map(|s| s.created_at_ms).max().unwrap_or(0);
        (taken, is_same_start, created_at_ms)
    });

    if taken.is_empty() {
        return Ok(false);
    }
    if is_same_start
        && (ctx.call.is_retry() || ctx.leader.answered.is_retry(&command.task, created_at_ms, now_ms()))
    {
        return Ok(true);
    }
    let message =
        format!("subtasks with name {} for sources [{}] already exist", command.task, taken.join(" "));
    Err(Error::new(Code::SubtaskExists, message).into())
}

type ExpectedReports = (Vec<(String, ExpectedReport)>, u64);

/// Returns the report to wait for from each started subtask, and the creation time of the newest subtask.
fn expected_reports(ctx: &LeaderContext, task: &str, sources: &BTreeSet<String>) -> ExpectedReports {
    ctx.state(|state| {
        let subtasks = state.tasks.get(task).map(|t| &t.subtasks);
        let subtask = |id: &String| subtasks.and_then(|s| s.get(id));
        let waits = sources.iter().filter_map(|id| {
            let s = subtask(id)?;
            Some((
                id.clone(),
                ExpectedReport::Running { revision: s.revision, resume_serial: s.resume_serial },
            ))
        });
        let created_at_ms = sources.iter().filter_map(subtask).map(|s| s.created_at_ms).max().unwrap_or(0);
        (waits.collect(), created_at_ms)
    })
}
