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
    status::{not_started, relay_status, reported},
    worker::Stage,
};
use dm_state::Binding;
use tonic::Response;

use super::{binlog_ends::BinlogEnds, forward::Reply};
use crate::{
    context::LeaderContext,
    leader::{shards_too_large, too_old},
    problem::Problem,
};

/// Longest wait of a new leader for the first reports.
const FIRST_REPORTS: Duration = Duration::from_secs(1);
/// The answer says so when a report is older. Workers report at least every second.
const STALE: Duration = Duration::from_secs(3);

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
    let (mut answer, age) = match ctx.binding(source).filter(|b| !ctx.is_dead(b)) {
        Some(binding) => bound(ctx, ends, source, task, wanted, &binding),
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
    source: &str,
    task: &str,
    wanted: Vec<String>,
    binding: &Binding,
) -> (QueryStatusResponse, Duration) {
    let mut answer = QueryStatusResponse {
        result: true,
        source_status: Some(SourceStatus {
            source: source.to_owned(),
            worker: binding.worker.clone(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let observation = ctx.owner(binding);
    let age = observation
        .as_ref()
        .and_then(|s| s.report.as_ref())
        .map(|(_, at)| Instant::now().duration_since(*at));
    let mut tasks = wanted;
    if tasks.is_empty() && !task.is_empty() {
        tasks.push(task.to_owned());
    }
    let of_source = observation.as_ref().and_then(|o| o.source(source, binding.epoch));
    let current = match of_source {
        Some(report) => ends.check(source, report, age.unwrap_or_default()),
        None => Err(String::new()),
    };
    let mut remarks = Vec::new();
    for name in &tasks {
        let report = observation.as_ref().and_then(|o| o.subtask(source, binding.epoch, name));
        let shards = report.and_then(|report| report.shards.as_ref());
        if let Some(remark) =
            shards.and_then(|s| shards_too_large(s, ctx.node.settings.consensus.max_command))
        {
            remarks.push(format!("task {name}: {remark}"));
        }
        answer.sub_task_status.push(match report {
            Some(report) => reported(source, report, current.is_ok()),
            None => not_started(name, true),
        });
    }
    if tasks.is_empty() {
        answer.msg = "no sub task started".into();
    }
    remarks.extend(current.err().filter(|remark| !remark.is_empty()));
    if !remarks.is_empty() {
        answer.msg = remarks.join("; ");
    }
    match age {
        None => answer.msg = format!("worker {} has not reported yet", binding.worker),
        Some(age) if age >= STALE => {
            answer.msg = format!(
                "stale: the last report of worker {} is {:.1} s old",
                binding.worker,
                age.as_secs_f64()
            );
        }
        Some(_) => {}
    }
    let relay = of_source.and_then(|s| s.relay.as_ref());
    if let (Some(relay), Some(status)) = (relay, &mut answer.source_status) {
        status.relay_status = Some(relay_status(relay));
    }
    let error = of_source.and_then(|s| s.error.as_ref());
    if let (Some(error), Some(status)) = (error, &mut answer.source_status) {
        answer.msg = Error::from(error.clone()).to_string();
        if let Some(remark) = ctx.leader.unreachable.remark(source) {
            answer.msg = format!("{}; {remark}", answer.msg);
        }
        status.result = Some(ProcessResult { errors: vec![error.clone().into()], ..Default::default() });
    }
    (answer, age.unwrap_or_default())
}
