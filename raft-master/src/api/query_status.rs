//! `query-status`: answered from the last reports of the workers.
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
    status::not_started,
    worker::Stage,
};
use dm_state::Binding;
use tonic::Response;

use super::{binlog_ends::BinlogEnds, forward::Reply};
use crate::{
    context::LeaderContext,
    leader::{shards_too_large, too_old},
    problem::Problem,
    status::ObservedSource,
};

/// Longest wait of a new leader for the first reports.
const FIRST_REPORTS: Duration = Duration::from_secs(1);

/// The answer; its metadata tell the age of the oldest report in it.
pub async fn handle(
    ctx: LeaderContext,
    request: QueryStatusListRequest,
) -> Result<Reply<QueryStatusListResponse>, Problem> {
    let sources = match chosen_sources(&ctx, &request) {
        Ok(sources) => sources,
        Err(msg) => return Ok(reply(QueryStatusListResponse { msg, ..Default::default() }, Duration::ZERO)),
    };
    first_reports(&ctx, &sources).await?;
    let ends = BinlogEnds::ask(&ctx, &sources, &request.name).await;
    let mut oldest = Duration::ZERO;
    let mut rows = Vec::new();
    for source in &sources {
        let (row, age) = status(&ctx, &ends, source, &request.name)?;
        oldest = oldest.max(age);
        rows.push(row);
    }
    Ok(reply(QueryStatusListResponse { result: true, msg: String::new(), sources: rows }, oldest))
}

fn reply(answer: QueryStatusListResponse, oldest: Duration) -> Reply<QueryStatusListResponse> {
    let mut response = Response::new(answer);
    let oldest_ms = u64::try_from(oldest.as_millis()).unwrap_or(u64::MAX);
    response.metadata_mut().insert(OLDEST_REPORT_MS, oldest_ms.into());
    Reply(response)
}

/// The sources that the request asks about, or DM's message when one does not exist.
fn chosen_sources(ctx: &LeaderContext, request: &QueryStatusListRequest) -> Result<BTreeSet<String>, String> {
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

/// Waits for the first report of each live owner.
pub(super) async fn first_reports(ctx: &LeaderContext, sources: &BTreeSet<String>) -> Result<(), Problem> {
    let until = tokio::time::Instant::now() + FIRST_REPORTS;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let mut missing = false;
        for id in sources {
            let binding = ctx.binding(id).filter(|b| !ctx.is_dead(b));
            missing |=
                binding.is_some_and(|b| ctx.owner(&b).is_none_or(|observation| observation.report.is_none()));
        }
        if !missing || tokio::time::timeout_at(until, observed.changed()).await.is_err() {
            return Ok(());
        }
    }
}

fn status(
    ctx: &LeaderContext,
    ends: &BinlogEnds,
    source: &str,
    task: &str,
) -> Result<(QueryStatusResponse, Duration), Problem> {
    let wanted: Vec<String> = ctx.state(|state| {
        let tasks = state.tasks_of(source).map(|(name, _)| name.clone());
        tasks.filter(|name| task.is_empty() || name == task).collect()
    });
    let observed = ctx.state(|state| ObservedSource::capture(ctx, state, source));
    let (mut answer, age) = match observed.filter(|observed| observed.is_alive) {
        Some(observed) => bound(ctx, ends, observed, task, wanted),
        None => {
            let mut answer = unbound(source, wanted);
            if let Some(pause) = ctx.leader.move_limit.pause(source, Instant::now()) {
                answer.msg = format!("{}; {pause}", answer.msg);
            }
            let live = ctx.leader.workers.live(Instant::now());
            if let Some(error) = ctx.state(|state| too_old(state, source, &live)) {
                answer.msg = format!("{}; {error}", answer.msg);
            }
            (answer, Duration::ZERO)
        }
    };
    let is_stopped = |name: &String| {
        let stored = ctx.state(|s| s.tasks.get(name).and_then(|t| t.subtasks.get(source)).map(|s| s.desired));
        stored == Some(Stage::Stopped)
    };
    for status in answer.sub_task_status.iter_mut().filter(|s| is_stopped(&s.name)) {
        // Workers are not told of a subtask that was never started.
        status.set_stage(pb::Stage::Stopped);
    }
    Ok((answer, age))
}

fn unbound(source: &str, wanted: Vec<String>) -> QueryStatusResponse {
    let messages = wanted.iter().map(|task| {
        format!(
            "can't find task={task} from dm-worker for source={source}, please use dmctl list-member to check if \
             worker is offline."
        )
    });
    let msg = match wanted.is_empty() {
        true => "source not bound".to_owned(),
        false => messages.collect::<Vec<_>>().join(" "),
    };
    QueryStatusResponse {
        result: false,
        msg,
        source_status: Some(SourceStatus {
            source: source.to_owned(),
            worker: "source not bound".into(),
            ..Default::default()
        }),
        sub_task_status: wanted.iter().map(|task| not_started(task, false)).collect(),
    }
}

fn bound(
    ctx: &LeaderContext,
    ends: &BinlogEnds,
    mut observed: ObservedSource<'_>,
    task: &str,
    wanted: Vec<String>,
) -> (QueryStatusResponse, Duration) {
    let unconfirmed = ends.confirm(&mut observed);
    let (source, binding, age) = (observed.id, &observed.binding, observed.report_age);
    let mut answer = QueryStatusResponse {
        result: true,
        source_status: Some(SourceStatus {
            source: source.to_owned(),
            worker: binding.worker.clone(),
            relay_status: observed.relay(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut tasks = wanted;
    if tasks.is_empty() && !task.is_empty() {
        tasks.push(task.to_owned());
    }
    let mut remarks = Vec::new();
    for name in &tasks {
        let subtask = observed.subtask(name);
        let shards = subtask.and_then(|subtask| subtask.report.shards.as_ref());
        if let Some(remark) =
            shards.and_then(|s| shards_too_large(s, ctx.node.settings.consensus.max_command))
        {
            remarks.push(format!("task {name}: {remark}"));
        }
        answer.sub_task_status.push(match subtask {
            Some(subtask) => subtask.into(),
            None => not_started(name, true),
        });
    }
    if tasks.is_empty() {
        answer.msg = "no sub task started".into();
    }
    remarks.extend(unconfirmed.filter(|remark| !remark.is_empty()));
    if !remarks.is_empty() {
        answer.msg = remarks.join("; ");
    }
    match age {
        None => answer.msg = format!("worker {} has not reported yet", binding.worker),
        Some(age) if !observed.is_fresh() => {
            answer.msg = format!(
                "stale: the last report of worker {} is {:.1} s old",
                binding.worker,
                age.as_secs_f64()
            );
        }
        Some(_) => {}
    }
    let error = observed.report().and_then(|s| s.error.as_ref());
    if let (Some(error), Some(status)) = (error, &mut answer.source_status) {
        answer.msg = Error::from(error.clone()).to_string();
        if let Some(remark) = ctx.leader.unreachable.remark(source) {
            answer.msg = format!("{}; {remark}", answer.msg);
        }
        status.result = Some(ProcessResult { errors: vec![error.clone().into()], ..Default::default() });
    }
    (answer, age.unwrap_or_default())
}
