//! `validation start, stop, status, show-error, ignore-error, resolve-error, clear-error, update`.
//!
//! What a command changes is committed; what it shows comes from the workers' reports.
use chrono::DateTime;
use dm_proto::{
    config::ValidationMode,
    error::{Code, shell_word},
    pb::{
        self, GetValidationErrorRequest, GetValidationErrorResponse, GetValidationStatusRequest,
        GetValidationStatusResponse, OperateValidationErrorRequest, OperateValidationErrorResponse,
        StartValidationRequest, StartValidationResponse, StopValidationRequest, StopValidationResponse,
        UpdateValidationRequest, UpdateValidationResponse, ValidateErrorState, ValidationErrOp,
        start_validation_request::{Mode, StartTime},
    },
    raft::{JudgeRows, SetCutover, SetValidation, command::Body},
    validated::{judged, row_error, validated_tables, validation_status},
    worker::{RowVerdict, RowVerdictKind, Stage, ValidationReport},
};
use tracing::info;

use super::{
    query_status::first_reports,
    rows::good,
    validated_tasks::{ChosenSource, chosen_tasks},
};
use crate::{context::LeaderContext, problem::Problem, status::ObservedSource};

/// Cluster version from which on every master knows the commands.
const SINCE: u64 = 6;

/// Has workers compare the rows that change from now on, or from a time on.
pub async fn start(
    ctx: LeaderContext,
    request: StartValidationRequest,
) -> Result<StartValidationResponse, Problem> {
    let ctx = &ctx;
    ctx.requires(SINCE)?;
    let mode = request.mode.as_ref().map(|Mode::ModeValue(mode)| mode.as_str());
    if let Some(mode) = mode.filter(|mode| ValidationMode::parse(mode).is_none()) {
        return Err(Code::ValidatorModeInvalid
            .error(format!("mode `{mode}` is not `full` or `fast`"))
            .into());
    }
    let time = request.start_time.as_ref().map(|StartTime::StartTimeValue(time)| time.as_str());
    if let Some(time) = time.filter(|time| !is_time(time)) {
        return Err(Code::StartTimeInvalid.error(format!("`--start-time {time}` is not a time")).into());
    }
    let mut tasks = chosen_tasks(ctx, &request.task_name, &request.sources)?;
    if request.task_name.is_empty() {
        tasks.retain(|task| task.syncs);
    }
    for task in &tasks {
        if !task.syncs {
            let message =
                format!("task {} does not follow the binlog: there is nothing to validate", task.name);
            return Err(Code::InvalidOperation.error(message).into());
        }
        let running: Vec<&str> =
            task.sources.iter().filter(|s| s.mode.is_some()).map(|s| s.id.as_str()).collect();
        // An earlier attempt of a repeated call may have started it.
        if (mode.is_some() || time.is_some()) && !running.is_empty() && !ctx.call.is_repeated() {
            let message = format!("the validation of {} runs at {}", task.name, running.join(", "));
            let remedy = format!("Please execute `dmctl validation stop {}` first.", shell_word(&task.name));
            return Err(Code::ValidationRuns.error(message).with_workaround(remedy).into());
        }
    }
    for task in tasks {
        let set = SetValidation {
            task: task.name.clone(),
            sources: task.sources.into_iter().map(|s| s.id).collect(),
            stage: Stage::Running.into(),
            mode: mode.unwrap_or_default().to_owned(),
            start_time: time.unwrap_or_default().to_owned(),
        };
        ctx.propose_step(Body::SetValidation(set)).await?;
        info!(task = %task.name, ?mode, start_time = ?time, "validation is started");
    }
    Ok(StartValidationResponse { result: true, msg: "success".to_owned(), sources: Vec::new() })
}

/// Stops the validation; its results stay.
pub async fn stop(
    ctx: LeaderContext,
    request: StopValidationRequest,
) -> Result<StopValidationResponse, Problem> {
    ctx.requires(SINCE)?;
    let tasks = chosen_tasks(&ctx, &request.task_name, &request.sources)?;
    for task in &tasks {
        if let Some(source) = task.sources.iter().find(|s| !s.was_started) {
            let message =
                format!("some target validator({} with source {}) is not enabled", task.name, source.id);
            return Err(Code::ValidatorNotFound.error(message).into());
        }
    }
    for task in tasks {
        let set = SetValidation {
            task: task.name.clone(),
            sources: task.sources.into_iter().map(|s| s.id).collect(),
            stage: Stage::Stopped.into(),
            ..SetValidation::default()
        };
        ctx.propose_step(Body::SetValidation(set)).await?;
        info!(task = %task.name, "validation is stopped");
    }
    Ok(StopValidationResponse { result: true, msg: "success".to_owned(), sources: Vec::new() })
}

/// The progress and results of the validation.
pub async fn status(
    ctx: LeaderContext,
    request: GetValidationStatusRequest,
) -> Result<GetValidationStatusResponse, Problem> {
    let filter = match pb::Stage::try_from(request.filter_status) {
        Ok(filter @ (pb::Stage::InvalidStage | pb::Stage::Running | pb::Stage::Stopped)) => filter,
        _ => {
            let msg = "the stage of a table is `running` or `stopped`".to_owned();
            return Ok(GetValidationStatusResponse { msg, ..Default::default() });
        }
    };
    let Reports { reports, away } = last_reports(&ctx, &request.task_name).await?;
    let mut answer = GetValidationStatusResponse { result: away.is_empty(), msg: away, ..Default::default() };
    for (source, report) in &reports {
        answer.validators.push(validation_status(&request.task_name, source, report));
        answer.table_statuses.extend(validated_tables(source, report));
    }
    answer.table_statuses.retain(|t| filter == pb::Stage::InvalidStage || t.stage == filter as i32);
    Ok(answer)
}

/// The rows that differ.
pub async fn errors(
    ctx: LeaderContext,
    request: GetValidationErrorRequest,
) -> Result<GetValidationErrorResponse, Problem> {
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
    let Reports { reports, away } = last_reports(&ctx, &request.task_name).await?;
    let mut answer = GetValidationErrorResponse { result: away.is_empty(), msg: away, ..Default::default() };
    for (source, report) in &reports {
        let rows = report.rows.iter().map(|row| row_error(source, row, date(row.found_at_ms)));
        answer
            .error
            .extend(rows.filter(|r| wanted == ValidateErrorState::InvalidErr || r.status == wanted as i32));
        let there = report.errors_new + report.errors_ignored + report.errors_resolved;
        let left_out = there.saturating_sub(report.rows.len() as u64);
        if left_out > 0 {
            answer.msg.push_str(&format!("{left_out} older errors of {source} are not shown; "));
        }
    }
    Ok(answer)
}

/// Commits what a person has decided about errors. The worker that runs the task writes it to the target.
pub async fn judge(
    ctx: LeaderContext,
    request: OperateValidationErrorRequest,
) -> Result<OperateValidationErrorResponse, Problem> {
    let ctx = &ctx;
    ctx.requires(SINCE)?;
    let kind = match ValidationErrOp::try_from(request.op) {
        Ok(ValidationErrOp::IgnoreErrOp) => RowVerdictKind::VerdictIgnore,
        Ok(ValidationErrOp::ResolveErrOp) => RowVerdictKind::VerdictResolve,
        Ok(ValidationErrOp::ClearErrOp) => RowVerdictKind::VerdictClear,
        _ => return Err(Code::InvalidOperation.error("errors are ignored, resolved or cleared").into()),
    };
    let task = &request.task_name;
    let Reports { reports, away } = last_reports(ctx, task).await?;
    let done = OperateValidationErrorResponse { result: away.is_empty(), msg: away };
    if reports.is_empty() {
        return Ok(done);
    }
    // `--all` does not include errors that are found later.
    let last = reports.iter().map(|(_, report)| report.last_error).max().unwrap_or(0);
    let (first, last) = match request.is_all_error {
        _ if last == 0 && reports.iter().any(|(_, report)| report.error.is_some()) => {
            let error = Code::ValidationWaits
                .error(format!("task {task} does not run: its errors are not known now"));
            return Err(error.into());
        }
        true if last == 0 => return Ok(done),
        true => (1, last),
        false if request.err_id == 0 || request.err_id > last => {
            let message = format!("task {task} has no error {}", request.err_id);
            let remedy =
                format!("Please take an id that `dmctl validation show-error {}` shows.", shell_word(task));
            return Err(Code::RowErrorUnknown.error(message).with_workaround(remedy).into());
        }
        false => (request.err_id, request.err_id),
    };
    let sources = reports.into_iter().filter(|(_, r)| r.last_error > 0).map(|(source, _)| source).collect();
    let verdict = RowVerdict { id: 0, kind: kind.into(), first, last };
    ctx.propose(Body::JudgeRows(JudgeRows { task: task.clone(), sources, verdict: Some(verdict) })).await?;
    Ok(done)
}

/// `validation update`: sets the binlog position up to which rows are validated before a schema is changed.
pub async fn update(
    ctx: LeaderContext,
    request: UpdateValidationRequest,
) -> Result<UpdateValidationResponse, Problem> {
    ctx.requires(SINCE)?;
    if request.binlog_pos.is_empty() == request.binlog_gtid.is_empty() {
        let message = "either `--cutover-binlog-pos` or `--cutover-binlog-gtid` is needed";
        return Err(Code::InvalidOperation.error(message).into());
    }
    let chosen = chosen_tasks(&ctx, &request.task_name, &request.sources)?;
    let sources: Vec<String> = chosen.into_iter().flat_map(|t| t.sources).map(|s| s.id).collect();
    let set = SetCutover {
        task: request.task_name.clone(),
        sources: sources.clone(),
        binlog: request.binlog_pos.clone(),
        gtid: request.binlog_gtid.clone(),
    };
    ctx.propose(Body::SetCutover(set)).await?;
    let worker = |id: &str| ctx.binding(id).map(|b| b.worker).unwrap_or_default();
    let sources = sources.iter().map(|id| good(id, &worker(id))).collect();
    Ok(UpdateValidationResponse { result: true, msg: String::new(), sources })
}

/// What workers have said of a task's validation.
struct Reports {
    /// By source, where it runs or has run.
    reports: Vec<(String, ValidationReport)>,
    /// The sources whose workers are not there, in DM's words; empty where all are.
    away: String,
}

async fn last_reports(ctx: &LeaderContext, name: &str) -> Result<Reports, Problem> {
    if name.is_empty() {
        return Err(Code::InvalidOperation.error("task name should be specified").into());
    }
    let chosen = chosen_tasks(ctx, name, &[])?;
    let sources: Vec<ChosenSource> = chosen.into_iter().flat_map(|t| t.sources).collect();
    first_reports(ctx, &sources.iter().map(|s| s.id.clone()).collect()).await?;
    let (mut reports, mut away) = (Vec::new(), String::new());
    for source in sources {
        let observed = ctx
            .state(|state| ObservedSource::capture(ctx, state, &source.id))
            .filter(|observed| observed.is_alive);
        if observed.is_none() && source.was_started {
            away.push_str(&format!("{} relevant worker-client not found; ", source.id));
            continue;
        }
        let report =
            observed.as_ref().and_then(|observed| observed.subtask(name)).map(|subtask| subtask.report);
        let desired = ctx.state(|state| {
            let subtask = state.subtask(name, &source.id);
            subtask.and_then(|s| s.validation.clone())
        });
        let known = desired.is_some();
        let verdicts = desired.map(|w| w.verdicts).unwrap_or_default();
        let stage = if source.mode.is_some() { Stage::Running } else { Stage::Stopped };
        match (report.and_then(|r| r.validation.as_ref()), source.mode.or(known.then(String::new))) {
            (Some(report), _) => reports.push((source.id.clone(), judged(report, &verdicts))),
            (None, Some(mode)) => {
                let error = Code::ValidationWaits
                    .error(format!("task {name} does not follow the binlog of {} now", source.id));
                let report = ValidationReport {
                    stage: stage.into(),
                    mode,
                    error: Some((&error).into()),
                    ..ValidationReport::default()
                };
                reports.push((source.id.clone(), report));
            }
            (None, None) => {}
        }
    }
    if reports.is_empty() && away.is_empty() {
        let message = format!("validator not found for task {name}");
        let remedy = format!("Please execute `dmctl validation start {}`.", shell_word(name));
        return Err(Code::ValidatorNotFound.error(message).with_workaround(remedy).into());
    }
    Ok(Reports { reports, away })
}

/// `YYYY-MM-DD hh:mm:ss`, with a blank or `T`, and perhaps a zone.
fn is_time(text: &str) -> bool {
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

/// `2022-05-01 12:00:00` in UTC.
fn date(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map(|time| time.format("%Y-%m-%d %H:%M:%S").to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times() {
        for good in ["2026-11-25 16:45:00", "2026-11-25T16:45:00Z", "2026-11-25T16:45:00+01:30"] {
            assert!(is_time(good), "{good}");
        }
        for bad in ["", "soon", "2026-11-25", "2026-11-25 16:45:00 CET", "2026-11-25 16:45:00+1"] {
            assert!(!is_time(bad), "{bad}");
        }
        assert_eq!(date(1_651_406_400_000), "2022-05-01 12:00:00");
    }
}
