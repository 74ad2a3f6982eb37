//! `transfer-source`: a planned move of a source from one worker to another.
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

use crate::{
    api::{
        locks::lock_source,
        workers::{
            access::check_destination_access,
            wait::{ExpectedReport, wait_for_reports},
        },
    },
    audit::caller_display_name,
    context::LeaderContext,
    handler_error::HandlerError,
    history::AnnouncedMove,
    leader::{Observation, Trigger, workers_too_old_error},
    node::now_ms,
};

/// How long to wait for the previous worker to drain. The worker abandons pending writes after 10 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the subtasks to run on the new worker. The source has already moved by then.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

/// Transfers a source. The previous worker gets [`DRAIN_TIMEOUT`] to apply what it has read, store its
/// checkpoint and release the source before the new worker starts.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: TransferSourceRequest,
) -> Result<TransferSourceResponse, HandlerError> {
    let TransferSourceRequest { source: source_id, worker, .. } = &request;
    let _lock = lock_source(&ctx, source_id).await?;
    let trigger = Trigger::Command(std::time::Instant::now());
    let incarnation = check_destination_worker(&ctx, source_id, worker, trigger).await?;
    let msg = move_source(&ctx, source_id, worker, incarnation, EventCause::Transferred).await?;
    Ok(TransferSourceResponse { result: true, msg })
}

/// Checks that `worker` is online, supports the source's checkpoint format, has its credentials, and can use
/// the source and the targets that the current owner uses. Returns its incarnation. The current owner keeps running meanwhile.
pub async fn check_destination_worker(
    ctx: &LeaderContext,
    source_id: &str,
    worker: &str,
    trigger: Trigger,
) -> Result<u64, HandlerError> {
    if !ctx.state(|state| state.sources.contains_key(source_id)) {
        let message = format!("source config with ID {source_id} not exists");
        return Err(Error::new(Code::SourceNotFound, message).into());
    }

    let incarnation = wait_until_online(ctx, worker).await?;
    if let Some(error) = ctx.state(|state| workers_too_old_error(state, source_id, &[worker.to_owned()])) {
        return Err(error.into());
    }
    if let Some(error) = ctx.missing_credentials_error(source_id, &[worker.to_owned()]) {
        return Err(error.into());
    }

    if ctx.binding(source_id).is_none_or(|b| b.worker != worker) {
        let servers = ctx.servers().remove(source_id).unwrap_or_default();
        check_destination_access(ctx, worker, &servers, trigger).await?;
    }
    Ok(incarnation)
}

/// Drains the source's current worker, binds the source to `worker` even if the drain timed out, and waits
/// for its subtasks to run. Returns warnings for the operator. Does nothing if `worker` already has the
/// source. The caller must hold the source's lock.
pub(crate) async fn move_source(
    ctx: &LeaderContext,
    source_id: &str,
    worker: &str,
    incarnation: u64,
    cause: EventCause,
) -> Result<String, HandlerError> {
    if ctx.binding(source_id).is_some_and(|b| b.worker == worker) {
        return Ok(String::new());
    }

    let reservation = ctx.leader.reserved.reserve(source_id);
    let previous = ctx.state(|state| state.sources.get(source_id).and_then(|s| s.binding.clone()));
    let started = Instant::now();
    ctx.node.history.announce_move(
        source_id,
        AnnouncedMove { cause, who: caller_display_name(&ctx.call.caller.name), at_ms: now_ms() },
    );

    let drained = match &previous {
        Some(previous) => unbind_and_drain(ctx, source_id, previous).await?,
        None => true,
    };
    let drain_ms = started.elapsed().as_millis();

    let bind = Bind {
        source_id: source_id.to_owned(),
        worker: worker.to_owned(),
        incarnation,
        expected_epoch: 0,
        epoch_floor: 0,
    };
    let epoch = ctx.propose_repeatable(Body::Bind(bind)).await?.epoch;
    drop(reservation);
    ctx.node.metrics.bindings.inc();
    let previous = previous.map_or(String::new(), |b| b.worker);
    info!(source = %source_id, %worker, former = %previous, epoch, drained, drain_ms, "source is transferred");

    let mut notes = wait_for_subtasks(ctx, source_id).await?;
    if !drained {
        notes.insert(0, format!("dm-worker {previous} did not confirm that it has stopped; the target rejects any further writes \
         from it"));
    }
    Ok(notes.join("; "))
}

/// Returns the incarnation of `worker` once it is live, after committing its checkpoint format. Fails if the
/// worker is unknown or offline. Waits up to one lease only for a worker that has not reported to this leader
/// yet.
pub(super) async fn wait_until_online(ctx: &LeaderContext, worker: &str) -> Result<u64, HandlerError> {
    let mut observed = ctx.leader.workers.changes();
    let deadline = Instant::now() + ctx.node.settings.timing.liveness.lease;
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
        let is_offline = match condition {
            Condition::Live => return record_format(ctx, worker, incarnation).await.map(|()| incarnation),
            Condition::Unknown => timeout_at(deadline, observed.changed()).await.is_err(),
            Condition::Leaving | Condition::Released | Condition::Dead => true,
        };
        if is_offline {
            let message = format!("dm-worker with name {worker} is offline, so it cannot take over a source");
            return Err(Error::new(Code::WorkerOffline, message).into());
        }
    }
}

/// Commits the worker's checkpoint format unless the scheduler already has. A worker receives no source
/// before that.
async fn record_format(ctx: &LeaderContext, worker: &str, incarnation: u64) -> Result<(), HandlerError> {
    let observation = ctx.leader.workers.get(worker).filter(|o| o.incarnation == incarnation);
    let reported = observation.map_or(0, |o| o.checkpoint_format);
    match ctx.state(|state| state.format_to_record(worker, incarnation, reported)) {
        Some(command) => ctx.node.propose(command).await.map(drop),
        None => Ok(()),
    }
}

/// Unbinds the source and waits for its worker to drain. Returns true if the worker has released the source
/// or its process is no longer registered. Returns false if the worker counts as dead or the wait times out.
async fn unbind_and_drain(
    ctx: &LeaderContext,
    source_id: &str,
    previous: &Binding,
) -> Result<bool, HandlerError> {
    let unbind = Unbind { source_id: source_id.to_owned(), expected_epoch: previous.epoch };
    let committed = ctx.node.propose(Body::Unbind(unbind)).await?;
    if !committed.changed {
        // The scheduler has rebound the source. This error makes the whole call retry.
        return Err(HandlerError::Unknown(format!("source {source_id} was rebound concurrently")));
    }

    let mut observed = ctx.leader.workers.changes();
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    loop {
        observed.mark_unchanged();
        let Some(observation) = ctx.owner(previous) else { return Ok(true) };
        if has_released(&observation, ctx.leader.term, committed.index, source_id) {
            return Ok(true);
        }

        // A lease expires without a notification, so poll as well.
        let tick = (Instant::now() + Duration::from_millis(100)).min(deadline);
        let _ = timeout_at(tick, observed.changed()).await;
        if ctx.is_dead(previous) || Instant::now() >= deadline {
            return Ok(false);
        }
    }
}

/// Returns true if the worker has accepted the assignment of log index `index` and released all subtasks of
/// the source.
fn has_released(observation: &Observation, term: u64, index: u64, source_id: &str) -> bool {
    let report = observation.report.as_ref().map(|(report, _)| report);
    let source = report.and_then(|r| r.sources.iter().find(|s| s.source_id == source_id));
    observation.has_assignment(term, index) && source.is_none_or(|s| s.subtasks.iter().all(|t| t.released))
}

/// Waits until the source's subtasks run, and returns a warning for each that does not.
async fn wait_for_subtasks(ctx: &LeaderContext, source_id: &str) -> Result<Vec<String>, HandlerError> {
    let running: Vec<(String, ExpectedReport)> = ctx.state(|state| {
        let running = state.tasks_of(source_id).filter(|(_, s)| s.desired == Stage::Running);
        let expected = |s: &dm_state::Subtask| ExpectedReport::Running {
            revision: s.revision,
            resume_serial: s.resume_serial,
        };
        running.map(|(task, s)| (task.clone(), expected(s))).collect()
    });

    let waits = running.into_iter().map(|(task, expected)| async move {
        let rows =
            wait_for_reports(ctx, &task, vec![(source_id.to_owned(), expected)], RESTART_TIMEOUT).await?;
        let failed = rows.into_iter().find(|row| !row.msg.is_empty());
        Ok::<_, HandlerError>(failed.map(|row| format!("task {task} is not running yet: {}", row.msg)))
    });
    Ok(try_join_all(waits).await?.into_iter().flatten().collect())
}
