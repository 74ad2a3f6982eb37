//! `validation start, stop, status, show-error, ignore-error, resolve-error, clear-error, update`.
//!
//! Changes are committed through Raft. Results are read from the workers' reports.
use chrono::DateTime;
use dm_proto::{
    config::ValidationMode,
    error::{Code, Error, shell_word},
    pb::{
        self, GetValidationErrorRequest, GetValidationErrorResponse, GetValidationStatusRequest,
        GetValidationStatusResponse, OperateValidationErrorRequest, OperateValidationErrorResponse,
        StartValidationRequest, StartValidationResponse, StopValidationRequest, StopValidationResponse,
        UpdateValidationRequest, UpdateValidationResponse, ValidateErrorState, ValidationErrOp,
        start_validation_request::{Mode, StartTime},
    },
    raft::{JudgeRows, SetCutover, SetValidation, command::Body},
    validation_status::{apply_pending_verdicts, row_error, validated_tables, validation_status},
    worker::{RowVerdict, RowVerdictKind, Stage, ValidationReport},
};
use tracing::info;

use super::{
    resolve::add_resolve_results,
    selection::{SelectedSource, SelectedTask, select_tasks},
    start_time::start_time_warnings,
};
use crate::{
    api::workers::{source_results::source_success, wait::wait_for_first_reports},
    context::LeaderContext,
    handler_error::HandlerError,
    status::ObservedSource,
};

/// The first cluster version that supports the commands.
const MIN_CLUSTER_VERSION: u64 = 6;

/// Starts validating the rows that change from now on, or from the requested start time.
pub(crate) async fn start(
    ctx: LeaderContext,
    request: StartValidationRequest,
) -> Result<StartValidationResponse, HandlerError> {
    let ctx = &ctx;
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;

    let mode = request.mode.as_ref().map(|Mode::ModeValue(mode)| mode.as_str());
    if let Some(mode) = mode.filter(|mode| ValidationMode::parse(mode).is_none()) {
        return Err(Code::ValidatorModeInvalid
            .error(format!("validation mode `{mode}` is not `full` or `fast`"))
            .with_workaround("Use `--mode full` or `--mode fast`.")
            .into());
    }
    let time = request.start_time.as_ref().map(|StartTime::StartTimeValue(time)| time.as_str());
    if let Some(time) = time.filter(|time| !has_time_syntax(time)) {
        return Err(Code::StartTimeInvalid
            .error(format!("`--start-time {time}` is not a time of the form `YYYY-MM-DD hh:mm:ss`"))
            .into());
    }

    let mut tasks = select_tasks(ctx, &request.task_name, &request.sources)?;
    if request.task_name.is_empty() {
        tasks.retain(|task| task.syncs);
    }
    let changes_settings = mode.is_some() || time.is_some();
    for task in &tasks {
        check_can_start(ctx, task, changes_settings)?;
    }

    let sources = match time {
        Some(time) => start_time_warnings(ctx, &tasks, time).await?,
        None => Vec::new(),
    };
    for task in tasks {
        let set = SetValidation {
            task: task.name.clone(),
            sources: task.sources.into_iter().map(|s| s.id).collect(),
            stage: Stage::Running.into(),
            mode: mode.unwrap_or_default().to_owned(),
            start_time: time.unwrap_or_default().to_owned(),
        };
        ctx.propose_repeatable(Body::SetValidation(set)).await?;
        info!(task = %task.name, ?mode, start_time = ?time, "started validation");
    }
    Ok(StartValidationResponse { result: true, msg: "success".to_owned(), sources })
}

/// Fails if `task` has no binlog to validate, or if the request `changes_settings` of a running validation.
fn check_can_start(ctx: &LeaderContext, task: &SelectedTask, changes_settings: bool) -> Result<(), Error> {
    if !task.syncs {
        let message = format!(
            "cannot validate task {}: validation compares the rows in the binlog, which this task \
             does not replicate",
            task.name
        );
        return Err(Code::InvalidOperation.error(message).with_workaround(format!(
            "Compare the tables with `dmctl diff {}`. Validation requires the task mode `all`, \
             `incremental` or `load&sync`.",
            shell_word(&task.name)
        )));
    }

    let running: Vec<&str> =
        task.sources.iter().filter(|s| s.mode.is_some()).map(|s| s.id.as_str()).collect();
    // An earlier attempt of this call may have started the validation, so a retry is not rejected.
    if changes_settings && !running.is_empty() && !ctx.call.is_retry() {
        let message = format!(
            "cannot change the mode or start time: validation of task {} is already running on {}",
            task.name,
            running.join(", ")
        );
        let remedy = format!("Run `dmctl validation stop {}` first.", shell_word(&task.name));
        return Err(Code::ValidationRuns.error(message).with_workaround(remedy));
    }
    Ok(())
}

/// Stops validation and keeps its results.
pub(crate) async fn stop(
    ctx: LeaderContext,
    request: StopValidationRequest,
) -> Result<StopValidationResponse, HandlerError> {
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;
    let tasks = select_tasks(&ctx, &request.task_name, &request.sources)?;
    for task in &tasks {
        if let Some(source) = task.sources.iter().find(|s| !s.was_started) {
            let message =
                format!("some target validator({} with source {}) is not enabled", task.name, source.id);
            return Err(Code::ValidatorNotFound
                .error(message)
                .with_workaround(
                    "Select only sources on which validation was started. There is nothing to stop on \
                     this source.",
                )
                .into());
        }
    }

    for task in tasks {
        let set = SetValidation {
            task: task.name.clone(),
            sources: task.sources.into_iter().map(|s| s.id).collect(),
            stage: Stage::Stopped.into(),
            ..SetValidation::default()
        };
        ctx.propose_repeatable(Body::SetValidation(set)).await?;
        info!(task = %task.name, "stopped validation");
    }
    Ok(StopValidationResponse { result: true, msg: "success".to_owned(), sources: Vec::new() })
}

/// Returns the progress and results of a task's validation, per source and per table.
pub(crate) async fn status(
    ctx: LeaderContext,
    request: GetValidationStatusRequest,
) -> Result<GetValidationStatusResponse, HandlerError> {
    let filter = match pb::Stage::try_from(request.filter_status) {
        Ok(filter @ (pb::Stage::InvalidStage | pb::Stage::Running | pb::Stage::Stopped)) => filter,
        _ => {
            let msg = "the table stage filter must be `running` or `stopped`".to_owned();
            return Ok(GetValidationStatusResponse { msg, ..Default::default() });
        }
    };

    let ValidationReports { reports, unavailable } = last_reports(&ctx, &request.task_name).await?;
    let mut response = GetValidationStatusResponse {
        result: unavailable.is_empty(),
        msg: unavailable,
        ..Default::default()
    };
    for (source, report) in &reports {
        response.validators.push(validation_status(&request.task_name, source, report));
        response.table_statuses.extend(validated_tables(source, report));
    }
    response.table_statuses.retain(|t| filter == pb::Stage::InvalidStage || t.stage == filter as i32);
    Ok(response)
}

/// Lists the rows in which validation found a difference.
pub(crate) async fn list_errors(
    ctx: LeaderContext,
    request: GetValidationErrorRequest,
) -> Result<GetValidationErrorResponse, HandlerError> {
    let wanted = match ValidateErrorState::try_from(request.err_state) {
        Ok(
            state @ (ValidateErrorState::InvalidErr
            | ValidateErrorState::NewErr
            | ValidateErrorState::IgnoredErr),
        ) => state,
        _ => {
            let msg = "only `all`, `unprocessed` and `ignored` errors can be shown".to_owned();
            return Ok(GetValidationErrorResponse { msg, ..Default::default() });
        }
    };

    let ValidationReports { reports, unavailable } = last_reports(&ctx, &request.task_name).await?;
    let mut response =
        GetValidationErrorResponse { result: unavailable.is_empty(), msg: unavailable, ..Default::default() };
    for (source, report) in &reports {
        let rows = report.rows.iter().map(|row| row_error(source, row, format_time(row.found_at_ms)));
        response
            .error
            .extend(rows.filter(|r| wanted == ValidateErrorState::InvalidErr || r.status == wanted as i32));
        let total = report.errors_new + report.errors_ignored + report.errors_resolved;
        let omitted = total.saturating_sub(report.rows.len() as u64);
        if omitted > 0 {
            response.msg.push_str(&format!("{omitted} older errors of {source} are not shown; "));
        }
    }
    Ok(response)
}

/// Marks validation errors as ignored or resolved, or clears them. The task's worker later stores the
/// decision on the target, and resolves only the errors of rows that are equal.
pub(crate) async fn operate_errors(
    ctx: LeaderContext,
    request: OperateValidationErrorRequest,
) -> Result<OperateValidationErrorResponse, HandlerError> {
    let ctx = &ctx;
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;
    let kind = match ValidationErrOp::try_from(request.op) {
        Ok(ValidationErrOp::IgnoreErrOp) => RowVerdictKind::VerdictIgnore,
        Ok(ValidationErrOp::ResolveErrOp) => RowVerdictKind::VerdictResolve,
        Ok(ValidationErrOp::ClearErrOp) => RowVerdictKind::VerdictClear,
        _ => {
            return Err(Code::InvalidOperation
                .error("the operation on validation errors must be ignore, resolve or clear")
                .into());
        }
    };

    let task = &request.task_name;
    let ValidationReports { reports, unavailable } = last_reports(ctx, task).await?;
    let mut done = OperateValidationErrorResponse { result: unavailable.is_empty(), msg: unavailable };
    if reports.is_empty() {
        return Ok(done);
    }

    let last_error = reports.iter().map(|(_, report)| report.last_error).max().unwrap_or(0);
    if last_error == 0 && reports.iter().any(|(_, report)| report.error.is_some()) {
        let error = Code::ValidationWaits.error(format!(
            "the validation errors of task {task} are unavailable because the task is not running"
        ));
        return Err(error.into());
    }

    let (first, last) = if request.is_all_error {
        if last_error == 0 {
            return Ok(done);
        }
        // `--all` does not include errors that are found later.
        (1, last_error)
    } else {
        if request.err_id == 0 || request.err_id > last_error {
            let message = format!("task {task} has no validation error with ID {}", request.err_id);
            let remedy =
                format!("Use an ID from the output of `dmctl validation show-error {}`.", shell_word(task));
            return Err(Code::RowErrorUnknown.error(message).with_workaround(remedy).into());
        }
        (request.err_id, request.err_id)
    };

    let sources: Vec<String> =
        reports.into_iter().filter(|(_, r)| r.last_error > 0).map(|(source, _)| source).collect();
    let verdict = RowVerdict { id: 0, kind: kind.into(), first, last };
    ctx.propose(Body::JudgeRows(JudgeRows {
        task: task.clone(),
        sources: sources.clone(),
        verdict: Some(verdict),
    }))
    .await?;
    if kind == RowVerdictKind::VerdictResolve {
        add_resolve_results(ctx, task, &sources, &verdict, &mut done).await;
    }
    Ok(done)
}

/// Sets the cutover position, up to which rows are validated before a schema change (`validation update`).
pub(crate) async fn update(
    ctx: LeaderContext,
    request: UpdateValidationRequest,
) -> Result<UpdateValidationResponse, HandlerError> {
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;
    if request.binlog_pos.is_empty() == request.binlog_gtid.is_empty() {
        let message = "specify exactly one of `--cutover-binlog-pos` and `--cutover-binlog-gtid`";
        return Err(Code::InvalidOperation.error(message).into());
    }

    let chosen = select_tasks(&ctx, &request.task_name, &request.sources)?;
    let sources: Vec<String> = chosen.into_iter().flat_map(|t| t.sources).map(|s| s.id).collect();

    let set = SetCutover {
        task: request.task_name.clone(),
        sources: sources.clone(),
        binlog: request.binlog_pos.clone(),
        gtid: request.binlog_gtid.clone(),
    };
    ctx.propose(Body::SetCutover(set)).await?;

    let worker = |id: &str| ctx.binding(id).map(|b| b.worker).unwrap_or_default();
    let sources = sources.iter().map(|id| source_success(id, &worker(id))).collect();
    Ok(UpdateValidationResponse { result: true, msg: String::new(), sources })
}

/// The workers' reports on the validation of a task.
struct ValidationReports {
    /// The report of each source on which validation is running or has run.
    reports: Vec<(String, ValidationReport)>,
    /// DM's message for the sources that have no live worker. Empty if there are none.
    unavailable: String,
}

/// Collects the last validation reports of task `name`, with the operator's pending decisions applied. Fails
/// if validation was never started.
async fn last_reports(ctx: &LeaderContext, name: &str) -> Result<ValidationReports, HandlerError> {
    if name.is_empty() {
        return Err(Code::InvalidOperation.error("task name should be specified").into());
    }
    let chosen = select_tasks(ctx, name, &[])?;
    let sources: Vec<SelectedSource> = chosen.into_iter().flat_map(|t| t.sources).collect();
    wait_for_first_reports(ctx, &sources.iter().map(|s| s.id.clone()).collect()).await?;

    let mut reports = Vec::new();
    let mut unavailable = String::new();
    for source in sources {
        let observed = ctx
            .state(|state| ObservedSource::capture(ctx, state, &source.id))
            .filter(|observed| observed.is_alive);
        if observed.is_none() && source.was_started {
            unavailable.push_str(&format!("{} relevant worker-client not found; ", source.id));
            continue;
        }

        let report =
            observed.as_ref().and_then(|observed| observed.subtask(name)).map(|subtask| subtask.report);
        let desired = ctx.state(|state| {
            let subtask = state.subtask(name, &source.id);
            subtask.and_then(|s| s.validation.clone())
        });

        if let Some(report) = report.and_then(|r| r.validation.as_ref()) {
            let verdicts = desired.map(|validation| validation.verdicts).unwrap_or_default();
            reports.push((source.id.clone(), apply_pending_verdicts(report, &verdicts)));
        } else if source.mode.is_some() || desired.is_some() {
            let report = waiting_report(name, &source);
            reports.push((source.id, report));
        }
    }

    if reports.is_empty() && unavailable.is_empty() {
        let message = format!("validator not found for task {name}");
        let remedy = format!("Run `dmctl validation start {}`.", shell_word(name));
        return Err(Code::ValidatorNotFound.error(message).with_workaround(remedy).into());
    }
    Ok(ValidationReports { reports, unavailable })
}

/// Stands in for the report of a validation that is configured, but whose worker has not reported on it.
fn waiting_report(name: &str, source: &SelectedSource) -> ValidationReport {
    let error = Code::ValidationWaits.error(format!(
        "validation is waiting because task {name} is not replicating the binlog of source {}",
        source.id
    ));
    let stage = if source.mode.is_some() { Stage::Running } else { Stage::Stopped };
    ValidationReport {
        stage: stage.into(),
        mode: source.mode.clone().unwrap_or_default(),
        error: Some((&error).into()),
        ..ValidationReport::default()
    }
}

/// Returns true if `text` has the form `YYYY-MM-DD hh:mm:ss`, with a space or `T` and an optional zone.
/// Checks only the syntax.
fn has_time_syntax(text: &str) -> bool {
    let (Some(local), Some(zone)) = (text.get(..19), text.get(19..)) else { return false };
    let fits = local.chars().zip("dddd-dd-dd?dd:dd:dd".chars()).all(|(c, f)| match f {
        'd' => c.is_ascii_digit(),
        '?' => c == ' ' || c == 'T',
        other => c == other,
    });

    let digits = zone.get(1..).unwrap_or_default().replacen(':', "", 1);
    let offset =
        zone.starts_with(['+', '-']) && digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_digit());
    fits && (zone.is_empty() || zone == "Z" || offset)
}

/// Formats a Unix time in milliseconds as `2022-05-01 12:00:00` in UTC.
fn format_time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map(|time| time.format("%Y-%m-%d %H:%M:%S").to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_checked_and_formatted() {
        for good in ["2026-11-25 16:45:00", "2026-11-25T16:45:00Z", "2026-11-25T16:45:00+01:30"] {
            assert!(has_time_syntax(good), "{good}");
        }
        for bad in ["", "soon", "2026-11-25", "2026-11-25 16:45:00 CET", "2026-11-25 16:45:00+1"] {
            assert!(!has_time_syntax(bad), "{bad}");
        }
        assert_eq!(format_time(1_651_406_400_000), "2022-05-01 12:00:00");
    }
}
