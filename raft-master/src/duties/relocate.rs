//! Moves a source to another worker if only its current worker cannot use it or one of its targets.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_failpoints::Safeguard;
use dm_proto::{
    UnitKind,
    error::{Code, Scope},
    pb::EventCause,
    worker::{SourceReport, SubtaskReport},
};
use dm_state::{Binding, State};
use futures::{StreamExt, stream};
use rand::seq::SliceRandom;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use crate::{
    api::{
        check_destination_worker, lock_source, move_source,
        workers::access::{probe, runs_on, subtasks_on},
    },
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{Access, LeaderState, LoginId, SearchResult, Server, ServersBySource, Trigger, owner_reports},
    node::Node,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of sources for which another worker is sought concurrently.
const MAX_CONCURRENT_SEARCHES: usize = 8;
/// The number of workers that probe the servers in one search. If a database is down, there is no point in
/// trying all of them.
const MAX_CANDIDATES: usize = 3;

/// Relocates unreachable sources until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.cancel.clone();
    // This context skips the read barrier. A search for another worker opens its own context, which confirms the
    // leadership first.
    let ctx = LeaderContext { node, leader, call: Arc::default() };
    tokio::select! {
        () = end.cancelled() => {}
        () = relocate_loop(&ctx), if Safeguard::Relocation.is_enabled() => {}
        () = refresh_loop(&ctx) => {}
    }
}

/// Keeps the results of the probes in step with the workers, the configurations and the servers' outages.
async fn refresh_loop(ctx: &LeaderContext) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !ctx.leader.logins.is_empty() {
            let servers = ctx.servers();
            ctx.leader.logins.forget_outages(&working_logins(ctx, &servers), Instant::now());
            ctx.refresh_logins(&servers);
        }
    }
}

/// Seeks another worker for each source that has been unreachable for the duration of a lease.
async fn relocate_loop(ctx: &LeaderContext) {
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known_workers = Vec::new();
    loop {
        tick.tick().await;
        let live = ctx.leader.workers.live(Instant::now());
        if live.iter().any(|worker| !known_workers.contains(worker)) {
            ctx.leader.unreachable.search_again();
        }
        known_workers = live;

        let unreachable = failing_servers(ctx).into_keys().collect();
        let epoch_of = |id: &str| ctx.binding(id).map_or(0, |binding| binding.epoch);
        let grace = ctx.node.settings.timing.liveness.lease;
        let due = ctx.leader.unreachable.observe(unreachable, epoch_of, grace, Instant::now());
        if due.is_empty() {
            continue;
        }

        let trigger = Trigger::Duty(Instant::now());
        match LeaderContext::open(&ctx.node).await {
            Ok(ctx) => {
                stream::iter(due)
                    .for_each_concurrent(MAX_CONCURRENT_SEARCHES, |id| relocate_source(&ctx, id, trigger))
                    .await
            }
            Err(problem) => warn!(?problem, "cannot search for other workers for the unreachable sources"),
        }
    }
}

/// A server that the owner of a source appears unable to use.
struct FailingServer {
    server: Server,
    /// Whether the owner keeps trying to connect and reports the outcome, so that it needs no probe.
    is_retried: bool,
}

/// Returns the first failing server of each source, except where a move would disturb a switch.
fn failing_servers(ctx: &LeaderContext) -> BTreeMap<String, FailingServer> {
    let reports = ctx.leader.workers.reports();
    let has_error = |source: &SourceReport| {
        source.error.is_some() || source.subtasks.iter().any(|subtask| !subtask.errors.is_empty())
    };
    if !reports.iter().flat_map(|last| &last.report.sources).any(has_error) {
        return BTreeMap::new();
    }

    let servers = ctx.servers();
    ctx.state(|state| {
        let failing = owner_reports(state, &reports).filter_map(|report| {
            let mut servers = servers.get(&report.source_id)?.iter();
            let server = servers.find(|server| fails_on(report, server) && may_move(state, server))?.clone();
            let is_retried = server.task.is_none() && report.error.is_some();
            Some((report.source_id.clone(), FailingServer { server, is_retried }))
        });
        failing.collect()
    })
}

/// Returns whether a cutover allows moving a source because of `server`.
///
/// A move would undo a switch that can still be undone, so the source stays until the point of no return. A failing
/// target never causes a move during a cutover, because the switch itself locks it and closes its connections.
fn may_move(state: &State, server: &Server) -> bool {
    let cutover = state.unsettled_cutover_on(&server.source_id);
    cutover.is_none_or(|cutover| server.task.is_none() && !cutover.stage().can_undo())
}

/// Returns whether a report has an error of `server` that another worker might not have.
fn fails_on(report: &SourceReport, server: &Server) -> bool {
    if server.task.is_none() && report.error.is_some() {
        return true;
    }
    let scope = if server.task.is_some() { Scope::Downstream } else { Scope::Upstream };
    subtasks_on(report, server).any(|subtask| has_access_error(subtask, scope))
}

fn has_access_error(subtask: &SubtaskReport, scope: Scope) -> bool {
    let mut errors = subtask.errors.iter().filter(|error| error.scope() == scope);
    errors.any(|error| match Code::from_number(error.code) {
        Some(Code::DatabaseOpen | Code::DatabaseBadConnection | Code::DatabaseInvalidConnection) => true,
        // A blocked host and a missing privilege cause these errors. They count only during the check, because once
        // another unit runs, they may be about the data.
        Some(Code::DatabaseQuery | Code::DatabaseExecute) => subtask.unit() == Some(UnitKind::Check),
        _ => false,
    })
}

/// Returns the logins with which a task runs, and with which none fails.
fn working_logins(ctx: &LeaderContext, servers: &ServersBySource) -> BTreeSet<LoginId> {
    let reports = ctx.leader.workers.reports();
    let mut working = BTreeSet::new();
    let mut failing = BTreeSet::new();
    ctx.state(|state| {
        for report in owner_reports(state, &reports) {
            for server in servers.get(&report.source_id).into_iter().flatten() {
                if fails_on(report, server) {
                    failing.insert(server.login);
                } else if runs_on(report, server) {
                    working.insert(server.login);
                }
            }
        }
    });
    &working - &failing
}

/// Probes the failing server from a few other workers, and transfers the source to the first that can serve it.
async fn relocate_source(ctx: &LeaderContext, source_id: String, trigger: Trigger) {
    // The source may have recovered or moved since the search was scheduled.
    let Some(failing) = failing_servers(ctx).remove(&source_id) else { return };
    let Some(owner) = ctx.binding(&source_id) else { return };
    let server = failing.server.name();
    let object = if failing.server.task.is_some() { server.as_str() } else { "it" };
    let candidates = choose_candidates(ctx, &failing.server);

    let remark = if candidates.is_empty() {
        "no other dm-worker is available to take the source".to_owned()
    } else {
        format!(
            "the source was not moved because dm-worker {} cannot use {object} either",
            candidates.join(", ")
        )
    };
    let mut result = SearchResult { moved_to_epoch: None, remark };
    for worker in &candidates {
        match try_candidate(ctx, &failing, &owner, worker, trigger).await {
            Ok(Attempt::Moved) => {
                warn!(source = %source_id, owner = %owner.worker, %worker, %server, "moved the source to a worker that can connect to it");
                result.moved_to_epoch = ctx.binding(&source_id).map(|binding| binding.epoch);
                result.remark = format!(
                    "the source was moved to this worker because dm-worker {} could not connect to {object}, and will \
                     not be moved again",
                    owner.worker
                );
                break;
            }
            Ok(Attempt::Needless) => {
                info!(source = %source_id, owner = %owner.worker, %server, "the source stays on its worker, which may not be at fault");
                result.remark.clear();
                break;
            }
            Err(HandlerError::Refused(error)) => {
                info!(source = %source_id, %worker, %error, "the candidate worker cannot serve the source either");
            }
            Err(problem) => return warn!(source = %source_id, ?problem, "cannot move the source"),
        }
    }
    ctx.leader.unreachable.record_search(&source_id, result, Instant::now());
}

/// Returns the workers to try: first those that have logged in before, and last those that have failed most recently.
fn choose_candidates(ctx: &LeaderContext, server: &Server) -> Vec<String> {
    let logins = &ctx.leader.logins;
    let mut workers = ctx.standby_workers(&server.source_id);
    workers.shuffle(&mut rand::rng());
    workers.sort_by_cached_key(|(name, incarnation)| {
        let has_access = logins.granted_at(std::slice::from_ref(server), (name, *incarnation)).is_some();
        (!has_access, logins.last_failure_at(server.login, name))
    });
    workers.into_iter().take(MAX_CANDIDATES).map(|(name, _)| name).collect()
}

enum Attempt {
    Moved,
    /// The owner can use the server, or the situation has changed during the search.
    Needless,
}

/// Moves the source to `worker` if that worker can use the failing server while `owner` still cannot.
async fn try_candidate(
    ctx: &LeaderContext,
    failing: &FailingServer,
    owner: &Binding,
    worker: &str,
    trigger: Trigger,
) -> Result<Attempt, HandlerError> {
    let FailingServer { server, is_retried } = failing;
    let source_id = &server.source_id;
    match probe(ctx, worker, server, trigger).await? {
        Access::Granted => {}
        Access::Failed(failure) => return Err(failure.error.into()),
        Access::Unknown => {
            let message = format!("dm-worker {worker} runs an earlier version that cannot check a target");
            return Err(Code::InvalidOperation.error(message).into());
        }
    }
    let incarnation = check_destination_worker(ctx, source_id, worker, trigger).await?;

    // The server may just have returned, and the owner's error may be old, so the owner is probed too. That happens
    // after the candidate's login has shown that the password is right. An owner of an earlier version cannot be
    // probed, so its reported error counts.
    if !is_retried {
        let access = probe(ctx, &owner.worker, server, Trigger::Command(Instant::now())).await?;
        if matches!(access, Access::Granted) {
            return Ok(Attempt::Needless);
        }
        ctx.leader.logins.confirm_failure(server.login, &owner.worker);
    }

    // The probes run without the lock, so that they do not delay a `transfer-source`.
    let _lock = lock_source(ctx, source_id).await?;
    if ctx.binding(source_id).as_ref() != Some(owner) || !failing_servers(ctx).contains_key(source_id) {
        return Ok(Attempt::Needless);
    }
    move_source(ctx, source_id, worker, incarnation, EventCause::SourceUnreachable).await?;
    Ok(Attempt::Moved)
}
