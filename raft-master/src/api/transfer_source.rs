//! `transfer-source`: a planned hand-over from one worker to another.
use std::time::Duration;

use dm_proto::{
    error::{Code, Error},
    pb::{EventCause, TransferSourceRequest, TransferSourceResponse},
    raft::{Bind, Unbind, command::Body},
    worker::Stage,
};
use dm_state::{Binding, Condition};
use futures::future::try_join_all;
use tokio::time::{Instant, timeout_at};
use tracing::info;

use super::{
    check,
    wait::{Expected, wait_for},
};
use crate::{
    audit::person,
    context::LeaderContext,
    history::Announced,
    leader::{Observation, OperationLock, too_old},
    node::now_ms,
    problem::Problem,
};

/// Longest wait for another operation on the source.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for the former worker, which drops after 10 s what it could not write.
const DRAIN: Duration = Duration::from_secs(15);
/// Longest wait until the subtasks run again; the source has moved already.
const RUNS: Duration = Duration::from_secs(30);

/// The former worker writes what it has read, stores its checkpoint and releases the source; then the new one begins.
pub async fn handle(
    ctx: LeaderContext,
    request: TransferSourceRequest,
) -> Result<TransferSourceResponse, Problem> {
    let (source_id, worker) = (&request.source, &request.worker);
    let _lock = lock_source(&ctx, source_id).await?;
    let incarnation = check_worker(&ctx, source_id, worker).await?;
    let msg = hand_over(&ctx, source_id, worker, incarnation, EventCause::Transferred).await?;
    Ok(TransferSourceResponse { result: true, msg })
}

/// Keeps other operations from the source.
pub async fn lock_source(ctx: &LeaderContext, source_id: &str) -> Result<OperationLock, Error> {
    let lock = ctx.leader.operations.lock(&format!("source {source_id}"), LOCK_TIMEOUT).await;
    lock.ok_or_else(|| {
        Error::new(Code::InvalidOperation, format!("another operation on source {source_id} is running"))
    })
}

/// Checks that another worker reads the checkpoints of a source and reaches it, while the present one goes on. Gives its incarnation.
pub async fn check_worker(ctx: &LeaderContext, source_id: &str, worker: &str) -> Result<u64, Problem> {
    let Some(config) = ctx.state(|state| state.sources.get(source_id).map(|s| s.config.clone())) else {
        let message = format!("source config with ID {source_id} not exists");
        return Err(Error::new(Code::SourceNotFound, message).into());
    };
    let incarnation = online(ctx, worker).await?;
    if let Some(error) = ctx.state(|state| too_old(state, source_id, &[worker.to_owned()])) {
        return Err(error.into());
    }
    if ctx.binding(source_id).is_none_or(|b| b.worker != worker) {
        check::reaches(ctx, worker, source_id, &ctx.open_config(&config)?).await?;
    }
    Ok(incarnation)
}

/// Moves a source to a worker that reaches it; the caller holds the source's lock. Gives remarks for a person.
pub async fn hand_over(
    ctx: &LeaderContext,
    source_id: &str,
    worker: &str,
    incarnation: u64,
    cause: EventCause,
) -> Result<String, Problem> {
    if ctx.binding(source_id).is_some_and(|b| b.worker == worker) {
        return Ok(String::new());
    }
    let reservation = ctx.leader.reserved.reserve(source_id);
    let former = ctx.state(|state| state.sources.get(source_id).and_then(|s| s.binding.clone()));
    let begun = Instant::now();
    ctx.node
        .history
        .announce(source_id, Announced { cause, who: person(&ctx.call.caller.name), at_ms: now_ms() });
    let drained = match &former {
        Some(former) => unbind(ctx, source_id, former).await?,
        None => true,
    };
    let drain_ms = begun.elapsed().as_millis();
    let bind = Bind {
        source_id: source_id.to_owned(),
        worker: worker.to_owned(),
        incarnation,
        expected_epoch: 0,
        epoch_floor: 0,
    };
    let epoch = ctx.propose_step(Body::Bind(bind)).await?.epoch;
    drop(reservation);
    ctx.node.metrics.bindings.inc();
    let former = former.map_or(String::new(), |b| b.worker);
    info!(source = %source_id, %worker, %former, epoch, drained, drain_ms, "source is transferred");
    let mut notes = not_running(ctx, source_id).await?;
    if !drained {
        notes.insert(0, format!("dm-worker {former} did not confirm that it has stopped; the target refuses what it still writes"));
    }
    Ok(notes.join("; "))
}

/// The incarnation of a worker once it is live. Waits for a lease: right after an election the sessions are only being opened.
pub(super) async fn online(ctx: &LeaderContext, worker: &str) -> Result<u64, Problem> {
    let mut observed = ctx.leader.workers.changes();
    let until = Instant::now() + ctx.node.settings.timing.liveness.lease;
    loop {
        observed.mark_unchanged();
        let Some(incarnation) = ctx.state(|state| state.workers.get(worker).map(|w| w.incarnation)) else {
            let message = format!("dm-worker with name {worker} not exists");
            return Err(Error::new(Code::WorkerUnknown, message).into());
        };
        let condition = match incarnation {
            0 => Condition::Dead,
            _ => ctx.leader.workers.condition(worker, std::time::Instant::now()),
        };
        let settled = match condition {
            Condition::Live => return record_format(ctx, worker, incarnation).await.map(|()| incarnation),
            Condition::Unknown => timeout_at(until, observed.changed()).await.is_err(),
            Condition::Leaving | Condition::Released | Condition::Dead => true,
        };
        if settled {
            let message = format!("dm-worker with name {worker} is offline, so it can't take over a source");
            return Err(Error::new(Code::WorkerOffline, message).into());
        }
    }
}

/// A worker gets no source before its checkpoint format is recorded, and the scheduler may not have come to that yet.
async fn record_format(ctx: &LeaderContext, worker: &str, incarnation: u64) -> Result<(), Problem> {
    let observation = ctx.leader.workers.get(worker).filter(|o| o.incarnation == incarnation);
    let told = observation.map_or(0, |o| o.checkpoint_format);
    match ctx.state(|state| state.format_to_record(worker, incarnation, told)) {
        Some(command) => ctx.node.propose(command).await.map(drop),
        None => Ok(()),
    }
}

/// Takes the source from its worker. True when the worker has released it, or its process has ended.
async fn unbind(ctx: &LeaderContext, source_id: &str, former: &Binding) -> Result<bool, Problem> {
    let unbind = Unbind { source_id: source_id.to_owned(), expected_epoch: former.epoch };
    let committed = ctx.node.propose(Body::Unbind(unbind)).await?;
    if !committed.changed {
        // The scheduler has bound it again. The whole call is repeated.
        return Err(Problem::Unknown(format!("source {source_id} was bound anew meanwhile")));
    }
    let mut observed = ctx.leader.workers.changes();
    let until = Instant::now() + DRAIN;
    loop {
        observed.mark_unchanged();
        let Some(observation) = ctx.owner(former) else { return Ok(true) };
        if has_released(&observation, ctx.leader.term, committed.index, source_id) {
            return Ok(true);
        }
        // Time changes the worker's condition without an observation, so it is checked at each tick.
        let tick = (Instant::now() + Duration::from_millis(100)).min(until);
        let _ = timeout_at(tick, observed.changed()).await;
        if ctx.is_dead(former) || Instant::now() >= until {
            return Ok(false);
        }
    }
}

fn has_released(observation: &Observation, term: u64, index: u64, source_id: &str) -> bool {
    let report = observation.report.as_ref().map(|(report, _)| report);
    let source = report.and_then(|r| r.sources.iter().find(|s| s.source_id == source_id));
    observation.has_assignment(term, index) && source.is_none_or(|s| s.subtasks.iter().all(|t| t.released))
}

/// Waits until the source's subtasks run; gives a remark for each that does not.
async fn not_running(ctx: &LeaderContext, source_id: &str) -> Result<Vec<String>, Problem> {
    let running: Vec<(String, Expected)> = ctx.state(|state| {
        let running = state.tasks_of(source_id).filter(|(_, s)| s.desired == Stage::Running);
        let expected = |s: &dm_state::Subtask| Expected::Running {
            revision: s.revision,
            resume_serial: s.resume_serial,
        };
        running.map(|(task, s)| (task.clone(), expected(s))).collect()
    });
    let waits = running.into_iter().map(|(task, expected)| async move {
        let rows = wait_for(ctx, &task, vec![(source_id.to_owned(), expected)], RUNS).await?;
        let failed = rows.into_iter().find(|row| !row.msg.is_empty());
        Ok::<_, Problem>(failed.map(|row| format!("task {task} does not run yet: {}", row.msg)))
    });
    Ok(try_join_all(waits).await?.into_iter().flatten().collect())
}
