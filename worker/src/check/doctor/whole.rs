//! Examines a source and the targets of its tasks side by side: one that hangs hides nothing of the others.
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

/// For source and targets.
const DEADLINE: Duration = Duration::from_secs(10);
/// For the source's binlog files, afterwards.
const RETENTION_DEADLINE: Duration = Duration::from_secs(5);
const TARGETS_AT_ONCE: usize = 4;

/// Without a source it says only what this process is.
pub async fn run(process: &Process, request: &ExamineRequest) -> ExamineResponse {
    let facts = process_facts(&process.security, &process.settings.worker_addr);
    let mut answer = ExamineResponse { process: Some(facts), ..Default::default() };
    if request.source_id.is_empty() {
        return answer;
    }
    let mut at_source = Findings::about(format!("source {}", request.source_id));
    let at_targets = databases(request, &mut at_source).await.unwrap_or_else(|failure| {
        at_source.ended(Some(Err(failure)), DEADLINE);
        Vec::new()
    });
    answer.examined.extend(at_source.described);
    answer
        .findings
        .extend(at_source.list.into_iter().map(|one| Finding { source: request.source_id.clone(), ..one }));
    for found in at_targets {
        answer.examined.extend(found.described);
        answer.findings.extend(found.list);
    }
    answer
}

/// Gives what is found at each task's target.
async fn databases(request: &ExamineRequest, at_source: &mut Findings) -> Result<Vec<Findings>, Failure> {
    let config = SourceConfig::parse(&request.source_config)?;
    let mut tasks = Vec::new();
    for task in &request.tasks {
        tasks.push((task, subtask(&task.config, &request.source_id)?.0.with_source(&config)));
    }
    let until = Instant::now() + DEADLINE;
    let targets: Vec<_> = tasks.iter().map(|(_, subtask)| at_target(subtask, until)).collect();
    let pairs: Vec<_> = tasks.iter().map(|(_, subtask)| at_both(&config, subtask, until)).collect();
    let (outcome, targets, pairs) = tokio::join!(
        timeout_at(until, Box::pin(source::examine(&config, &tasks, at_source))),
        stream::iter(targets).buffered(TARGETS_AT_ONCE).collect::<Vec<_>>(),
        stream::iter(pairs).buffered(TARGETS_AT_ONCE).collect::<Vec<_>>(),
    );
    at_source.ended(outcome.ok(), DEADLINE);
    let (mut at_targets, stored): (Vec<Findings>, Vec<_>) = targets.into_iter().unzip();
    for (at_target, pair) in at_targets.iter_mut().zip(pairs) {
        // A server that is down or hangs already has its finding.
        if at_source.is_complete() && at_target.is_complete() {
            at_target.list.extend(pair.list);
        }
    }
    let mut behind = Vec::new();
    for ((task, subtask), stored) in tasks.iter().zip(stored) {
        let position = reported(task).or(stored).filter(|_| task.behind && retention::follows(subtask));
        behind.extend(position.map(|position| (subtask.task.as_str(), position)));
    }
    if !behind.is_empty() && at_source.described.is_some() {
        let examined = Box::pin(retention::examine(&config, &behind, request.relay, at_source));
        let outcome = timeout(RETENTION_DEADLINE, examined).await;
        at_source.ended(outcome.ok(), RETENTION_DEADLINE);
    }
    Ok(at_targets)
}

async fn at_target(subtask: &SubtaskConfig, until: Instant) -> (Findings, Option<StartPosition>) {
    let mut found = Findings::about(format!("target {}:{}", subtask.target.host, subtask.target.port));
    let mut stored = None;
    // A dump writes nothing to the target, which may not be there.
    if subtask.task_mode != TaskMode::Dump {
        let outcome = timeout_at(until, Box::pin(target::examine(subtask, &mut found))).await;
        found.ended(outcome.ok().map(|outcome| outcome.map(|position| stored = position)), DEADLINE);
    }
    (found, stored)
}

async fn at_both(config: &SourceConfig, subtask: &SubtaskConfig, until: Instant) -> Findings {
    let mut found = Findings::about(format!("task {} on source {}", subtask.task, subtask.source_id));
    let outcome = timeout_at(until, Box::pin(hazards::examine(config, subtask, &mut found))).await;
    found.ended(outcome.ok(), DEADLINE);
    found
}

fn reported(task: &ExaminedTask) -> Option<StartPosition> {
    let BinlogPosition { file, pos } = BinlogPosition::parse(&task.position)?;
    Some(StartPosition {
        file: Some(file),
        pos,
        gtid: Some(task.gtid.clone()).filter(|gtid| !gtid.is_empty()),
    })
}
