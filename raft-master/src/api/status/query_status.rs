//! `query-status`, served from the workers' last reports.
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_proto::{
    error::Error,
    metadata::OLDEST_REPORT_MS,
    pb::{
        self, ProcessResult, QueryStatusListRequest, QueryStatusListResponse, QueryStatusResponse,
        SourceStatus,
    },
    status::not_started_status,
    worker::Stage,
};
use dm_state::Binding;
use tonic::Response;

use super::binlog_ends::BinlogEnds;
use crate::{
    api::{forward::Reply, workers::wait::wait_for_first_reports},
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{oversized_shards_message, workers_too_old_error},
    overview::hold_finding,
    status::ObservedSource,
};

/// Returns the status of the selected sources and subtasks. The response metadata has the age of the oldest
/// report used.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: QueryStatusListRequest,
) -> Result<Reply<QueryStatusListResponse>, HandlerError> {
    let sources = match selected_sources(&ctx, &request) {
        Ok(sources) => sources,
        Err(msg) => {
            return Ok(with_report_age(
                QueryStatusListResponse { msg, ..Default::default() },
                Duration::ZERO,
            ));
        }
    };

    wait_for_first_reports(&ctx, &sources).await?;
    let ends = BinlogEnds::request(&ctx, &sources, &request.name).await;

    let mut oldest = Duration::ZERO;
    let mut rows = Vec::new();
    for source in &sources {
        let (row, age) = source_status(&ctx, &ends, source, &request.name)?;
        oldest = oldest.max(age);
        rows.push(row);
    }
    Ok(with_report_age(QueryStatusListResponse { result: true, msg: String::new(), sources: rows }, oldest))
}

fn with_report_age(answer: QueryStatusListResponse, oldest: Duration) -> Reply<QueryStatusListResponse> {
    let mut response = Response::new(answer);
    let oldest_ms = u64::try_from(oldest.as_millis()).unwrap_or(u64::MAX);
    response.metadata_mut().insert(OLDEST_REPORT_MS, oldest_ms.into());
    Reply(response)
}

/// Returns the sources that the request selects, or DM's message if a source or the task does not exist.
fn selected_sources(
    ctx: &LeaderContext,
    request: &QueryStatusListRequest,
) -> Result<BTreeSet<String>, String> {
    // A source without a task and without a live worker has no status.
    let is_served = |binding: Option<&Binding>| binding.is_some_and(|binding| !ctx.is_dead(binding));
    ctx.state(|state| {
        let unknown: Vec<&str> = request
            .sources
            .iter()
            .filter(|id| !state.sources.contains_key(*id))
            .map(String::as_str)
            .collect();
        if !unknown.is_empty() {
            return Err(format!("sources [{}] haven't been added", unknown.join(" ")));
        }

        if !request.sources.is_empty() {
            return Ok(request.sources.iter().cloned().collect());
        }
        if request.name.is_empty() {
            let shown = state
                .sources
                .iter()
                .filter(|(id, s)| is_served(s.binding.as_ref()) || state.tasks_of(id).next().is_some());
            return Ok(shown.map(|(id, _)| id.clone()).collect());
        }
        match state.tasks.get(&request.name) {
            Some(task) => Ok(task.subtasks.keys().cloned().collect()),
            None => Err(format!("task {} has no source or not exist", request.name)),
        }
    })
}

/// Returns the status of one source with its subtasks, and the age of the report. An empty `task` selects all
/// tasks.
fn source_status(
    ctx: &LeaderContext,
    ends: &BinlogEnds,
    source: &str,
    task: &str,
) -> Result<(QueryStatusResponse, Duration), HandlerError> {
    let task_names: Vec<String> = ctx.state(|state| {
        let tasks = state.tasks_of(source).map(|(name, _)| name.clone());
        tasks.filter(|name| task.is_empty() || name == task).collect()
    });

    let observed = ctx.state(|state| ObservedSource::capture(ctx, state, source));
    let (mut response, age) = match observed.filter(|observed| observed.is_alive) {
        Some(observed) => bound_status(ctx, ends, observed, task, task_names),
        None => {
            let mut response = unbound_status(source, task_names);
            if ctx.binding(source).is_none()
                && let Some(pause) = ctx.leader.move_limit.throttle_reason(source, Instant::now())
            {
                response.msg = format!("{}; {pause}", response.msg);
            }
            let live = ctx.leader.workers.live(Instant::now());
            let too_old = ctx.state(|state| workers_too_old_error(state, source, &live));
            if let Some(error) = too_old.or_else(|| ctx.missing_credentials_error(source, &live)) {
                response.msg = format!("{}; {error}", response.msg);
            }
            (response, Duration::ZERO)
        }
    };

    let is_stopped = |name: &String| {
        let stored = ctx.state(|s| s.tasks.get(name).and_then(|t| t.subtasks.get(source)).map(|s| s.desired));
        stored == Some(Stage::Stopped)
    };
    for status in response.sub_task_status.iter_mut().filter(|s| is_stopped(&s.name)) {
        // Workers do not receive subtasks that were never started.
        status.set_stage(pb::Stage::Stopped);
    }

    for status in &response.sub_task_status {
        let hold = ctx.state(|state| state.subtask(&status.name, source).map(|subtask| subtask.hold));
        if let Some(found) = hold.and_then(|hold| hold_finding(&status.name, source, hold)) {
            let remark = format!("{}: {}. {}", found.summary, found.cause, found.advice);
            response.msg = format!("{remark} {}", response.msg).trim_end().to_owned();
        }
    }
    Ok((response, age))
}

/// Builds DM's status entry for a source that has no live worker.
fn unbound_status(source: &str, task_names: Vec<String>) -> QueryStatusResponse {
    let messages = task_names.iter().map(|task| {
        format!(
            "can't find task={task} from dm-worker for source={source}, please use dmctl list-member to check if \
             worker is offline."
        )
    });
    let msg = if task_names.is_empty() {
        "source not bound".to_owned()
    } else {
        messages.collect::<Vec<_>>().join(" ")
    };
    QueryStatusResponse {
        result: false,
        msg,
        source_status: Some(SourceStatus {
            source: source.to_owned(),
            worker: "source not bound".into(),
            ..Default::default()
        }),
        sub_task_status: task_names.iter().map(|task| not_started_status(task, false)).collect(),
    }
}

/// Builds the status entry of a source from its worker's report, and returns it with the age of that report.
fn bound_status(
    ctx: &LeaderContext,
    ends: &BinlogEnds,
    mut observed: ObservedSource<'_>,
    task: &str,
    task_names: Vec<String>,
) -> (QueryStatusResponse, Duration) {
    let unconfirmed = ends.confirm(&mut observed);
    let source = observed.id;
    let binding = &observed.binding;
    let age = observed.report_age;
    let mut response = QueryStatusResponse {
        result: true,
        source_status: Some(SourceStatus {
            source: source.to_owned(),
            worker: binding.worker.clone(),
            relay_status: observed.relay(),
            ..Default::default()
        }),
        ..Default::default()
    };

    let mut tasks = task_names;
    if tasks.is_empty() && !task.is_empty() {
        tasks.push(task.to_owned());
    }
    let mut remarks = Vec::new();
    for name in &tasks {
        let subtask = observed.subtask(name);
        let shards = subtask.and_then(|subtask| subtask.report.shards.as_ref());
        if let Some(remark) =
            shards.and_then(|s| oversized_shards_message(s, ctx.node.settings.consensus.max_command))
        {
            remarks.push(format!("task {name}: {remark}"));
        }
        response.sub_task_status.push(match subtask {
            Some(subtask) => subtask.into(),
            None => not_started_status(name, true),
        });
    }

    // A later message replaces an earlier one.
    if tasks.is_empty() {
        response.msg = "no sub task started".into();
    }
    remarks.extend(unconfirmed.filter(|remark| !remark.is_empty()));
    if !remarks.is_empty() {
        response.msg = remarks.join("; ");
    }
    match age {
        None => response.msg = format!("worker {} has not reported yet", binding.worker),
        Some(age) if !observed.is_fresh() => {
            response.msg = format!(
                "stale: the last report of worker {} is {:.1} s old",
                binding.worker,
                age.as_secs_f64()
            );
        }
        Some(_) => {}
    }

    let error = observed.report().and_then(|s| s.error.as_ref());
    if let (Some(error), Some(status)) = (error, &mut response.source_status) {
        response.msg = Error::from(error.clone()).to_string();
        status.result = Some(ProcessResult { errors: vec![error.clone().into()], ..Default::default() });
    }
    if let Some(remark) = ctx.leader.unreachable.last_search_result(source) {
        response.msg = if response.msg.is_empty() { remark } else { format!("{}; {remark}", response.msg) };
    }
    (response, age.unwrap_or_default())
}
