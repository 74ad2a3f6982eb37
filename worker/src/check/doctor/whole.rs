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
use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};

use super::{findings::Findings, hazards, retention, source, target};
use crate::{check::subtask, context::Process, failure::Failure};

/// Limits the checks of the source and the targets.
const DEADLINE: Duration = Duration::from_secs(10);
/// Limits the check of the source's binlog files, which runs afterwards.
const RETENTION_DEADLINE: Duration = Duration::from_secs(5);
const TARGETS_AT_ONCE: usize = 4;

/// Runs the `doctor` checks for a source and its tasks. If the request names no source, returns only the
/// facts about this process.
pub async fn run(process: &Process, request: &ExamineRequest) -> ExamineResponse {
    let facts = process_facts(&process.security, &process.settings.worker_addr);
    let mut response = ExamineResponse { process: Some(facts), ..Default::default() };
    if request.source_id.is_empty() {
        return response;
    }
    let mut source_findings = Findings::about(format!("source {}", request.source_id));
    let target_findings = databases(request, &mut source_findings).await.unwrap_or_else(|failure| {
        source_findings.ended(Some(Err(failure)), DEADLINE);
        Vec::new()
    });
    response.examined.extend(source_findings.described);
    response.findings.extend(
        source_findings
            .list
            .into_iter()
            .map(|finding| Finding { source: request.source_id.clone(), ..finding }),
    );
    for findings in target_findings {
        response.examined.extend(findings.described);
        response.findings.extend(findings.list);
    }
    response
}

/// Checks the source and all targets. Adds to `source_findings`, and returns the findings for each task's
/// target.
async fn databases(
    request: &ExamineRequest,
    source_findings: &mut Findings,
) -> Result<Vec<Findings>, Failure> {
    let config = SourceConfig::parse(&request.source_config)?;
    let mut tasks = Vec::new();
    for task in &request.tasks {
        tasks.push((task, subtask(&task.config, &request.source_id)?.0.with_source(&config)));
    }
    let deadline = Instant::now() + DEADLINE;
    let targets: Vec<_> = tasks.iter().map(|(_, subtask)| at_target(subtask, deadline)).collect();
    let pairs: Vec<_> = tasks.iter().map(|(_, subtask)| at_both(&config, subtask, deadline)).collect();
    let (outcome, targets, pairs) = tokio::join!(
        timeout_at(deadline, Box::pin(source::examine(&config, &tasks, source_findings))),
        stream::iter(targets).buffered(TARGETS_AT_ONCE).collect::<Vec<_>>(),
        stream::iter(pairs).buffered(TARGETS_AT_ONCE).collect::<Vec<_>>(),
    );
    source_findings.ended(outcome.ok(), DEADLINE);
    let (mut target_findings, stored): (Vec<Findings>, Vec<_>) = targets.into_iter().unzip();
    for (at_target, pair) in target_findings.iter_mut().zip(pairs) {
        // A server that is down or hangs already has its finding.
        if source_findings.is_complete() && at_target.is_complete() {
            at_target.list.extend(pair.list);
        }
    }
    let mut behind = Vec::new();
    for ((task, subtask), stored) in tasks.iter().zip(stored) {
        let position = reported(task).or(stored).filter(|_| task.behind && retention::follows(subtask));
        behind.extend(position.map(|position| (subtask.task.as_str(), position)));
    }
    if !behind.is_empty() && source_findings.described.is_some() {
        let examined = Box::pin(retention::examine(&config, &behind, request.relay, source_findings));
        let outcome = timeout(RETENTION_DEADLINE, examined).await;
        source_findings.ended(outcome.ok(), RETENTION_DEADLINE);
    }
    Ok(target_findings)
}

/// Checks a task's target until `deadline`. Returns the findings and the position in the task's checkpoint.
async fn at_target(subtask: &SubtaskConfig, deadline: Instant) -> (Findings, Option<StartPosition>) {
    let mut findings = Findings::about(format!("target {}:{}", subtask.target.host, subtask.target.port));
    let mut stored = None;
    // A dump writes nothing to the target, which need not exist.
    if subtask.task_mode != TaskMode::Dump {
        let outcome = timeout_at(deadline, Box::pin(target::examine(subtask, &mut findings))).await;
        findings.ended(outcome.ok().map(|outcome| outcome.map(|position| stored = position)), DEADLINE);
    }
    (findings, stored)
}

/// Runs the checks that need both the source and the target of a task, until `deadline`.
async fn at_both(config: &SourceConfig, subtask: &SubtaskConfig, deadline: Instant) -> Findings {
    let mut findings = Findings::about(format!("task {} on source {}", subtask.task, subtask.source_id));
    let outcome = timeout_at(deadline, Box::pin(hazards::examine(config, subtask, &mut findings))).await;
    findings.ended(outcome.ok(), DEADLINE);
    findings
}

/// Returns the task's binlog position as the request states it, or `None` if the request has none.
fn reported(task: &ExaminedTask) -> Option<StartPosition> {
    let BinlogPosition { file, pos } = BinlogPosition::parse(&task.position)?;
    Some(StartPosition {
        file: Some(file),
        pos,
        gtid: Some(task.gtid.clone()).filter(|gtid| !gtid.is_empty()),
    })
}
