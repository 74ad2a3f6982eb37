//! Checks a source and the targets of its tasks concurrently, so that a hung server does not hide the
//! findings of the others.
use std::time::Duration;

use dm_binlog::BinlogPosition;
use dm_net::process_facts;
use dm_proto::{
    config::{SourceConfig, StartPosition, SubtaskConfig, TaskMode},
    pb::Finding,
    worker::{ExamineRequest, ExamineResponse, ExaminedTask},
};
use dm_worker_core::context::Process;
use dm_worker_db::failure::Failure;
use futures::{StreamExt, future::BoxFuture, stream};
use tokio::time::{Instant, timeout, timeout_at};

use super::{findings::Findings, hazards, retention, source, target};
use crate::task_file::parse_subtasks;

/// Limits the checks of the source and the targets.
const SERVER_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the check of the source's binlog files, which runs afterwards.
const RETENTION_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_TARGETS: usize = 4;

/// Runs the `doctor` checks for a source and its tasks. If the request names no source, checks no database
/// and only describes this worker process.
pub fn run_doctor<'a>(process: &'a Process, request: &'a ExamineRequest) -> BoxFuture<'a, ExamineResponse> {
    Box::pin(async move {
        let facts = process_facts(&process.security, &process.settings.worker_addr);
        let mut response = ExamineResponse { process: Some(facts), ..Default::default() };
        if request.source_id.is_empty() {
            return response;
        }

        let mut source_findings = Findings::new(format!("source {}", request.source_id));
        let target_findings =
            diagnose_databases(request, &mut source_findings).await.unwrap_or_else(|failure| {
                source_findings.record_outcome(Some(Err(failure)), SERVER_CHECK_TIMEOUT);
                Vec::new()
            });

        response.examined.extend(source_findings.description);
        response.findings.extend(
            source_findings
                .list
                .into_iter()
                .map(|finding| Finding { source: request.source_id.clone(), ..finding }),
        );
        for findings in target_findings {
            response.examined.extend(findings.description);
            response.findings.extend(findings.list);
        }
        response
    })
}

/// Checks the source and all targets. Adds to `source_findings`, and returns the findings for each task's
/// target.
async fn diagnose_databases(
    request: &ExamineRequest,
    source_findings: &mut Findings,
) -> Result<Vec<Findings>, Failure> {
    let config = SourceConfig::parse(&request.source_config)?;
    let mut tasks = Vec::new();
    for task in &request.tasks {
        let subtask = parse_subtasks(&task.config, &request.source_id)?.own.with_source(&config);
        tasks.push((task, subtask));
    }

    let deadline = Instant::now() + SERVER_CHECK_TIMEOUT;
    let targets: Vec<_> =
        tasks.iter().map(|(_, subtask)| collect_target_findings(subtask, deadline)).collect();
    let hazards: Vec<_> =
        tasks.iter().map(|(_, subtask)| collect_hazard_findings(&config, subtask, deadline)).collect();
    let (outcome, targets, hazards) = tokio::join!(
        timeout_at(deadline, Box::pin(source::diagnose_source(&config, &tasks, source_findings))),
        stream::iter(targets).buffered(MAX_CONCURRENT_TARGETS).collect::<Vec<_>>(),
        stream::iter(hazards).buffered(MAX_CONCURRENT_TARGETS).collect::<Vec<_>>(),
    );
    source_findings.record_outcome(outcome.ok(), SERVER_CHECK_TIMEOUT);

    let (mut target_findings, stored): (Vec<Findings>, Vec<_>) = targets.into_iter().unzip();
    for (at_target, hazards) in target_findings.iter_mut().zip(hazards) {
        // A server that is down or hangs already has its finding, which the checks of the hazards would only repeat.
        if source_findings.is_complete() && at_target.is_complete() {
            at_target.list.extend(hazards.list);
        }
    }

    let mut behind = Vec::new();
    for ((task, subtask), stored) in tasks.iter().zip(stored) {
        if task.behind
            && retention::reads_binlog(subtask)
            && let Some(position) = reported_position(task).or(stored)
        {
            behind.push((subtask.task.as_str(), position));
        }
    }
    if !behind.is_empty() && source_findings.description.is_some() {
        let examined =
            Box::pin(retention::diagnose_retention(&config, &behind, request.relay, source_findings));
        let outcome = timeout(RETENTION_CHECK_TIMEOUT, examined).await;
        source_findings.record_outcome(outcome.ok(), RETENTION_CHECK_TIMEOUT);
    }
    Ok(target_findings)
}

/// Checks a task's target until `deadline`. Returns the findings and the position in the task's checkpoint.
async fn collect_target_findings(
    subtask: &SubtaskConfig,
    deadline: Instant,
) -> (Findings, Option<StartPosition>) {
    let mut findings = Findings::new(format!("target {}:{}", subtask.target.host, subtask.target.port));
    let mut stored = None;
    // A dump writes nothing to the target, which need not exist.
    if subtask.task_mode != TaskMode::Dump {
        let outcome = timeout_at(deadline, Box::pin(target::diagnose_target(subtask, &mut findings))).await;
        match outcome {
            Ok(Ok(position)) => stored = position,
            Ok(Err(failure)) => findings.record_outcome(Some(Err(failure)), SERVER_CHECK_TIMEOUT),
            Err(_) => findings.record_outcome(None, SERVER_CHECK_TIMEOUT),
        }
    }
    (findings, stored)
}

/// Runs the checks that need both the source and the target of a task, until `deadline`.
async fn collect_hazard_findings(
    config: &SourceConfig,
    subtask: &SubtaskConfig,
    deadline: Instant,
) -> Findings {
    let mut findings = Findings::new(format!("task {} on source {}", subtask.task, subtask.source_id));
    let outcome =
        timeout_at(deadline, Box::pin(hazards::diagnose_hazards(config, subtask, &mut findings))).await;
    findings.record_outcome(outcome.ok(), SERVER_CHECK_TIMEOUT);
    findings
}

/// Returns the task's binlog position as the request states it, or `None` if the request has none.
fn reported_position(task: &ExaminedTask) -> Option<StartPosition> {
    let BinlogPosition { file, pos } = BinlogPosition::parse(&task.position)?;
    Some(StartPosition {
        file: Some(file),
        pos,
        gtid: Some(task.gtid.clone()).filter(|gtid| !gtid.is_empty()),
    })
}
