//! `binlog skip, overwrite, replace, inject, revert, list` (alias `handle-error`).
use std::time::Duration;

use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{CommonWorkerResponse, ErrorOp, FailedTransaction, HandleErrorRequest, HandleErrorResponse},
    raft::{RemoveOperator, SetOperator, SetStage, command::Body},
    worker::{ErrorOperator, OperatorKind, Stage, StopPoint, SubtaskReport},
};
use dm_state::CUTOVERS_SINCE;
use futures::future::join_all;
use serde_json::json;
use tokio::time::Instant;
use tracing::info;

use super::{operator_statements::checked_statements, skip_statements::skip_statements};
use crate::{
    api::{
        cutover::check_versions,
        workers::{
            fan_out::distinct_sources,
            source_results::{source_failure, source_result},
            wait::{ExpectedReport, wait_for_reports},
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// How long a command waits for a resumed subtask to stop at the same event again, or to pass it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Sets, reverts or lists binlog operators. A worker applies an operator when it reaches the event.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: HandleErrorRequest,
) -> Result<HandleErrorResponse, HandlerError> {
    let sources = operate(&ctx, &request).await?;
    Ok(HandleErrorResponse { result: true, msg: String::new(), sources })
}

/// Validates a `binlog` request and runs it on all selected sources concurrently.
async fn operate(
    ctx: &LeaderContext,
    request: &HandleErrorRequest,
) -> Result<Vec<CommonWorkerResponse>, HandlerError> {
    let op = ErrorOp::try_from(request.op).unwrap_or(ErrorOp::InvalidErrorOp);
    let position =
        if request.binlog_pos.is_empty() { None } else { Some(parse_position(&request.binlog_pos)?) };
    let sources = selected_sources(ctx, &request.task, &request.sources)?;
    if op == ErrorOp::List {
        return Ok(sources
            .iter()
            .map(|id| list_operators(ctx, &request.task, id, position.as_ref()))
            .collect());
    }

    let kind = match op {
        ErrorOp::Skip => Some(OperatorKind::OperatorSkip),
        ErrorOp::Replace => Some(OperatorKind::OperatorReplace),
        ErrorOp::Inject => Some(OperatorKind::OperatorInject),
        ErrorOp::Overwrite => Some(OperatorKind::OperatorOverwrite),
        ErrorOp::SkipStatements => Some(OperatorKind::OperatorSkipStatements),
        ErrorOp::Revert => None,
        ErrorOp::List | ErrorOp::InvalidErrorOp => {
            let message = format!("op {} not supported", op.as_str_name());
            return Err(Error::new(Code::InvalidOperation, message).into());
        }
    };
    if kind.is_some() {
        ctx.check_cutover_allows(&Body::SetOperator(SetOperator {
            task: request.task.clone(),
            ..Default::default()
        }))?;
    }
    if op == ErrorOp::SkipStatements {
        return Ok(vec![skip_statements(ctx, request, &sources).await?]);
    }
    if op == ErrorOp::Overwrite {
        ctx.require_cluster_version(CUTOVERS_SINCE)?;
        check_versions(ctx, Code::InvalidOperation, "binlog overwrite")?;
    }

    let mut stops = join_all(sources.iter().map(|source| stopped_report(ctx, &request.task, source))).await;
    if request.sources.is_empty() && position.is_none() {
        exclude_unrelated_waits(&mut stops);
    }
    let events = Vec::from_iter(stops.iter().map(|stop| selected_event(stop.as_ref(), position.as_ref())));

    // The statements are checked for all sources before any source gets them.
    let mut sqls = request.sqls.clone();
    if matches!(op, ErrorOp::Replace | ErrorOp::Inject) {
        for event in events.iter().flatten() {
            sqls = checked_statements(&request.sqls, event.transaction.as_ref())?;
        }
    }
    let request = &HandleErrorRequest { sqls, ..request.clone() };

    let results = sources.iter().zip(events).zip(&stops).map(|((source, event), stop)| async move {
        let worker = ctx.binding(source).map(|binding| binding.worker).unwrap_or_default();
        let Some(event) = event else {
            return Ok(source_failure(format!("source '{source}' has no error"), source, &worker));
        };
        match kind {
            Some(kind) => set_operator(ctx, request, kind, source, &worker, event).await,
            None => {
                let is_stopped_there =
                    stop.as_ref().is_some_and(|stop| stop.stopped_at.as_ref() == Some(&event));
                revert_operator(ctx, &request.task, source, &worker, event, is_stopped_there).await
            }
        }
    });
    join_all(results).await.into_iter().collect()
}

/// If some source has failed, removes the sources that merely wait for other shards at another statement. A command
/// for the whole task is then meant for the error.
fn exclude_unrelated_waits(stops: &mut [Option<SubtaskReport>]) {
    let statement = |report: &SubtaskReport| Some(report.shards.as_ref()?.ddl.as_ref()?.ddl.clone());
    let failed =
        Vec::from_iter(stops.iter().flatten().filter(|report| !report.errors.is_empty()).map(statement));
    if failed.is_empty() {
        return;
    }

    for stop in stops {
        if stop.as_ref().is_some_and(|report| !failed.contains(&statement(report))) {
            *stop = None;
        }
    }
}

/// Returns the event at `position`, which defaults to the event at which the subtask has stopped. Only that event
/// has a GTID, which identifies it even after the source has switched to another server.
fn selected_event(stop: Option<&SubtaskReport>, position: Option<&(String, u64)>) -> Option<StopPoint> {
    let stopped = stop.and_then(|report| report.stopped_at.clone());
    let Some((file, pos)) = position.cloned() else { return stopped };
    match stopped {
        Some(stop) if stop.file == file && stop.pos == pos => Some(stop),
        _ => Some(StopPoint::new(file, pos, String::new())),
    }
}

/// Removes the binlog operator of an event. A subtask that `is_stopped_there` is resumed, because its error is about
/// the removed statements.
async fn revert_operator(
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    worker: &str,
    StopPoint { file, pos, .. }: StopPoint,
    is_stopped_there: bool,
) -> Result<CommonWorkerResponse, HandlerError> {
    let subtask = ctx.state(|state| {
        let subtask = state.subtask(task, source)?;
        Some((subtask.operators.at(&file, pos).is_some(), subtask.desired))
    });
    let (is_pending, desired) = subtask.unwrap_or_default();
    if !is_pending && !ctx.call.is_retry() {
        let error = Code::InvalidOperation
            .error(format!("task {task} has no pending skip, replace or inject operation at {file}:{pos}"))
            .with_workaround(format!(
                "List the pending operations with `dmctl binlog list {}`.",
                shell_word(task)
            ));
        return Ok(source_failure(error.to_string(), source, worker));
    }

    let remove = RemoveOperator {
        task: task.to_owned(),
        source_id: source.to_owned(),
        id: 0,
        file: file.clone(),
        pos,
    };
    ctx.propose(Body::RemoveOperator(remove)).await?;
    info!(%task, %source, %file, pos, "reverted a binlog operator");

    let resume = Body::SetStage(SetStage {
        task: task.to_owned(),
        sources: vec![source.to_owned()],
        stage: Stage::Running.into(),
        ..SetStage::default()
    });
    if !is_stopped_there || desired != Stage::Running || ctx.check_cutover_allows(&resume).is_err() {
        return Ok(source_result(true, String::new(), source, worker));
    }
    ctx.propose(resume).await?;
    wait_until_received(ctx, task, source, worker).await
}

/// Sets a binlog operator on one source and waits for the worker to receive it.
async fn set_operator(
    ctx: &LeaderContext,
    request: &HandleErrorRequest,
    kind: OperatorKind,
    source: &str,
    worker: &str,
    StopPoint { file, pos, gtid, transaction, .. }: StopPoint,
) -> Result<CommonWorkerResponse, HandlerError> {
    let task = &request.task;
    if kind == OperatorKind::OperatorOverwrite
        && let Some(failed) = transaction.as_ref().filter(|failed| !failed.can_overwrite)
    {
        return Ok(source_failure(cannot_overwrite_error(task, failed).to_string(), source, worker));
    }

    let operator = ErrorOperator {
        id: 0,
        kind: kind.into(),
        file: file.clone(),
        pos,
        gtid,
        sqls: request.sqls.clone(),
        server: String::new(),
    };
    let mut response = store_operator(ctx, task, source, worker, operator).await?;
    if kind == OperatorKind::OperatorSkip && response.result {
        let separator = if response.msg.is_empty() { "" } else { "; " };
        let contents = transaction.as_ref().map(list_changes).unwrap_or_default();
        response.msg +=
            &format!("{separator}the skip discards the whole transaction at {file}:{pos}{contents}");
    }
    Ok(response)
}

/// Commits a binlog operator, which resumes the subtask, and waits for the worker to receive it.
pub(super) async fn store_operator(
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    worker: &str,
    operator: ErrorOperator,
) -> Result<CommonWorkerResponse, HandlerError> {
    let set =
        SetOperator { task: task.to_owned(), source_id: source.to_owned(), operator: Some(operator.clone()) };
    match ctx.propose(Body::SetOperator(set)).await {
        Ok(_) => {}
        Err(HandlerError::Refused(error)) => return Ok(source_failure(error.to_string(), source, worker)),
        Err(problem) => return Err(problem),
    }

    let ErrorOperator { file, pos, gtid, .. } = &operator;
    info!(%task, %source, kind = operator.kind().as_str_name(), %file, pos, %gtid, "set a binlog operator");
    wait_until_received(ctx, task, source, worker).await
}

/// Lists the changes of a transaction after a colon, if there are any.
fn list_changes(failed: &FailedTransaction) -> String {
    let mut changes = Vec::new();
    if !failed.statement.is_empty() {
        changes.push("a DDL statement".to_owned());
    }
    for t in &failed.tables {
        changes.push(format!(
            "{} ({} inserted, {} updated, {} deleted)",
            t.table, t.inserted, t.updated, t.deleted
        ));
    }
    if !failed.counts_complete {
        changes.push("possibly changes that could not be counted".to_owned());
    }

    if changes.is_empty() { String::new() } else { format!(": {}", changes.join(", ")) }
}

fn cannot_overwrite_error(task: &str, failed: &FailedTransaction) -> Error {
    let subtask = format!("{} -s {}", shell_word(task), shell_word(&failed.source));
    let (reason, advice) = if failed.duplicates.is_empty() {
        (
            "the worker has found no conflicting row",
            format!("Fix the error that `dmctl query-status {subtask}` shows"),
        )
    } else {
        (
            "a conflicting row may be another row of a source, because the table merges shards or its index is \
             stricter than the source's",
            format!("On the target, change the row or the index that `dmctl binlog show {subtask}` shows"),
        )
    };
    Code::InvalidOperation
        .error(format!("cannot overwrite rows for the transaction at {}: {reason}", failed.position))
        .with_workaround(format!("{advice}, then run `dmctl resume-task {subtask}`."))
}

/// Waits for the worker to receive a stored binlog operator. The result is a success even if the wait times out.
async fn wait_until_received(
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    worker: &str,
) -> Result<CommonWorkerResponse, HandlerError> {
    let received = ctx.state(|state| {
        let subtask = state.subtask(task, source)?;
        Some(ExpectedReport::Received { revision: subtask.revision, resume_serial: subtask.resume_serial })
    });
    let Some(received) = received else {
        let message = format!("task {task} was stopped while the command was running");
        return Ok(source_failure(message, source, worker));
    };

    let expected = vec![(source.to_owned(), received)];
    let rows = wait_for_reports(ctx, task, expected, ctx.node.settings.timing.rpc_timeout).await?;
    Ok(match rows.into_iter().next() {
        Some(response) if !response.result => {
            // The operator is stored, and the next owner of the source receives it. So the command has succeeded.
            source_result(
                true,
                format!("the command is stored, but no worker has received it yet: {}", response.msg),
                source,
                worker,
            )
        }
        Some(response) => response,
        None => source_result(true, String::new(), source, worker),
    })
}

/// Returns the report of a subtask that has stopped or waits at a binlog event. Waits for a report from after the last
/// resume, because an older report may name an event that has since been applied.
///
/// Returns `None` if the subtask does not exist, runs without an error, or does not report an event in time.
async fn stopped_report(ctx: &LeaderContext, task: &str, source: &str) -> Option<SubtaskReport> {
    let started = Instant::now();
    let mut deadline = started + ctx.node.settings.timing.liveness.lease;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let serial = ctx.state(|state| state.subtask(task, source).map(|s| s.resume_serial))?;
        let binding = ctx.binding(source);
        let observation = binding.as_ref().and_then(|b| ctx.owner(b));
        let report = match (&binding, &observation) {
            (Some(binding), Some(observation)) => observation.subtask(source, binding.epoch, task),
            _ => None,
        };

        match report.filter(|report| report.resume_serial >= serial) {
            Some(report) if report.stopped_at.is_some() => return Some(report.clone()),
            Some(report) if report.retries_stop_point => deadline = started + RETRY_TIMEOUT,
            Some(report) if report.errors.is_empty() => return None,
            _ => {}
        }
        if tokio::time::timeout_at(deadline, observed.changed()).await.is_err() {
            return None;
        }
    }
}

/// Lists the pending binlog operators of a subtask at or after `position`, as JSON in the result's message.
fn list_operators(
    ctx: &LeaderContext,
    task: &str,
    source: &str,
    position: Option<&(String, u64)>,
) -> CommonWorkerResponse {
    let worker = ctx.binding(source).map(|b| b.worker).unwrap_or_default();
    let pending: Vec<serde_json::Value> = ctx.state(|state| {
        let subtask = state.subtask(task, source);
        let operators = subtask.into_iter().flat_map(|s| s.operators.iter());
        let wanted =
            operators.filter(|o| position.is_none_or(|from| !is_before((o.file.as_str(), o.pos), from)));
        wanted.map(|o| operator_json(task, o)).collect()
    });
    source_result(true, serde_json::Value::Array(pending).to_string(), source, &worker)
}

/// Compares binlog positions. A longer file name is later, because the sequence number can gain digits.
fn is_before((file, pos): (&str, u64), (other_file, other_pos): &(String, u64)) -> bool {
    (file.len(), file, pos) < (other_file.len(), other_file.as_str(), *other_pos)
}

/// Formats a binlog operator as DM does: with DM's enum numbers and without empty fields.
fn operator_json(task: &str, operator: &ErrorOperator) -> serde_json::Value {
    let op = match operator.kind() {
        OperatorKind::OperatorSkip => ErrorOp::Skip,
        OperatorKind::OperatorReplace => ErrorOp::Replace,
        OperatorKind::OperatorInject => ErrorOp::Inject,
        OperatorKind::OperatorOverwrite => ErrorOp::Overwrite,
        OperatorKind::OperatorSkipStatements => ErrorOp::SkipStatements,
        OperatorKind::OperatorInvalid => ErrorOp::InvalidErrorOp,
    };

    let mut value = json!({
        "op": op as i32,
        "task": task,
        "binlogPos": format!("({}, {})", operator.file, operator.pos),
    });
    if !operator.sqls.is_empty() {
        value["sqls"] = json!(operator.sqls);
    }
    value
}

/// Parses a binlog position of the form `FILE:POS` or `(FILE, POS)`.
fn parse_position(text: &str) -> Result<(String, u64), Error> {
    let bare = text.trim().trim_matches(['"', '\'']).trim_start_matches('(').trim_end_matches(')');
    let parts = bare.rsplit_once([':', ',']);
    let position = parts.and_then(|(file, pos)| Some((file.trim().to_owned(), pos.trim().parse().ok()?)));
    position.filter(|(file, pos): &(String, u64)| !file.is_empty() && *pos > 0).ok_or_else(|| {
        Error::new(Code::PositionTextInvalid, format!("`{text}` is not a valid binlog position"))
            .with_workaround("Specify the file and the offset, for example `mysql-bin.000001:4`.")
    })
}

/// Returns the `requested` sources, or all sources of the task. Fails if the task or a source is unknown.
pub(crate) fn selected_sources(
    ctx: &LeaderContext,
    task: &str,
    requested: &[String],
) -> Result<Vec<String>, HandlerError> {
    let all: Vec<String> = ctx.state(|state| {
        state.tasks.get(task).map(|t| t.subtasks.keys().cloned().collect()).unwrap_or_default()
    });

    let unknown = requested.iter().find(|id| !all.contains(id));
    if all.is_empty() || unknown.is_some() {
        let detail = unknown.map(|id| format!(" (requested source: {id})")).unwrap_or_default();
        let message =
            format!("task {task} has no source or not exist, please check the task name and status{detail}");
        return Err(Error::new(Code::TaskNotFound, message)
            .with_workaround("Check the task and source names with `query-status`.")
            .into());
    }
    Ok(if requested.is_empty() { all } else { distinct_sources(requested) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_file_is_not_before_an_earlier_one() {
        let at = |file: &str, pos| (file.to_owned(), pos);
        assert!(
            is_before(("b.000001", 4), &at("b.000001", 5)) && is_before(("b.999999", 9), &at("b.1000000", 4))
        );
        assert!(
            !is_before(("b.000001", 4), &at("b.000001", 4))
                && !is_before(("b.000002", 4), &at("b.000001", 5))
        );
    }

    #[test]
    fn both_position_formats_are_parsed() {
        let want = ("mysql-bin.000001".to_owned(), 2345);
        for text in ["mysql-bin.000001:2345", "\"mysql-bin.000001:2345\"", "(mysql-bin.000001, 2345)"] {
            assert_eq!(parse_position(text).unwrap(), want, "{text}");
        }
        for text in ["mysql-bin.000001", "mysql-bin.000001:x", ":4", "b.1:0"] {
            assert!(parse_position(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_operator_is_listed_as_dm_lists_it() {
        let operator = ErrorOperator {
            id: 9,
            kind: OperatorKind::OperatorSkip.into(),
            file: "mysql-bin.000001".into(),
            pos: 2345,
            ..Default::default()
        };
        let want: serde_json::Value =
            serde_json::from_str(r#"{"op":1,"task":"task1","binlogPos":"(mysql-bin.000001, 2345)"}"#)
                .unwrap();
        assert_eq!(operator_json("task1", &operator), want);
    }
}
