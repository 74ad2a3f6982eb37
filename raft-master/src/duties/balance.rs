//! Rebalances the sources after worker restarts. It moves one source at a time, and only while the cluster is
//! stable.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::pb::EventCause;
use dm_state::{Move, State, next_move};
use tokio::time::MissedTickBehavior;
use tracing::{debug, info, warn};

use super::stability::{StabilityTimer, instability_reason};
use crate::{
    api::{check_destination_worker, lock_source, move_source},
    audit::last_manual_transfer_ms,
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{CredentialNeeds, LeaderState, Trigger, owner_reports},
    node::{Node, now_ms},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A source is not moved for this long after an attempt to move it, so that it does not bounce between
/// workers.
const MOVE_COOLDOWN: Duration = Duration::from_secs(3600);
/// A worker that was refused as the destination of a source is not offered that source for this long.
const REFUSAL_COOLDOWN: Duration = Duration::from_secs(300);

/// When each worker was last refused, by worker and source.
type Refusals = BTreeMap<String, BTreeMap<String, Instant>>;

/// Rebalances the sources until this master stops leading, unless automatic balancing is disabled.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.cancel.clone();
    tokio::select! {
        () = end.cancelled() => {}
        () = balance_loop(&node, &leader), if !node.settings.timing.balance_after.is_zero() => {}
    }
}

/// Executes the next planned move whenever the cluster has been stable for `balance-after`.
async fn balance_loop(node: &Arc<Node>, leader: &LeaderState) {
    let after = node.settings.timing.balance_after;
    let mut tick = tokio::time::interval(CHECK_INTERVAL.min(after));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stability = StabilityTimer::default();
    let mut last_attempts = BTreeMap::new();
    let mut refusals = Refusals::new();

    loop {
        tick.tick().await;
        let now = Instant::now();
        last_attempts.retain(|_, at| now.duration_since(*at) < MOVE_COOLDOWN);
        refusals.retain(|_, sources| {
            sources.retain(|_, at| now.duration_since(*at) < REFUSAL_COOLDOWN);
            !sources.is_empty()
        });

        let needs = node.credential_needs(leader);
        let (wanted, stable_for) = node.state(|state, _| {
            let wanted = plan_move(state, leader, &needs, &last_attempts, &refusals, now);
            let trouble = if wanted.is_some() { postponement_reason(state, leader, now) } else { None };
            if let Some(trouble) = &trouble {
                debug!(%trouble, "rebalancing is postponed");
            }
            let stable_for = stability.observe(state, trouble.is_some() || wanted.is_none(), now);
            (wanted, stable_for)
        });
        let Some(wanted) = wanted else { continue };
        if stable_for < after {
            continue;
        }

        let Move { source_id, from, to } = &wanted;
        match execute_move(node, &wanted).await {
            Ok(true) => info!(source = %source_id, %from, %to, "moved the source to balance the workers"),
            Ok(false) => continue,
            Err(HandlerError::Refused(error)) => {
                warn!(source = %source_id, %from, %to, %error, "refused to move the source to balance the workers");
                refusals.entry(wanted.to).or_default().insert(wanted.source_id, now);
                continue;
            }
            Err(problem) => {
                info!(source = %source_id, %from, %to, ?problem, "cannot move the source to balance the workers")
            }
        }
        last_attempts.insert(wanted.source_id, now);
    }
}

/// Plans the next move. To respect manual transfers, only workers that started after the last
/// `transfer-source` receive sources.
fn plan_move(
    state: &State,
    leader: &LeaderState,
    needs: &CredentialNeeds,
    last_attempts: &BTreeMap<String, Instant>,
    refusals: &Refusals,
    now: Instant,
) -> Option<Move> {
    let manual_move_age =
        last_manual_transfer_ms(state).map(|at| Duration::from_millis(now_ms().saturating_sub(at)));
    let receivers = leader.workers.live(now).into_iter().filter(|name| {
        let started = leader.workers.get(name).and_then(|observation| observation.started);
        manual_move_age.is_none_or(|ago| started.is_some_and(|at| now.duration_since(at) < ago))
    });
    let receivers: BTreeSet<String> = receivers.collect();
    if receivers.is_empty() {
        return None;
    }

    let reports = leader.workers.reports();
    // A source with a relay log stays where it is. The new worker would have to download the relay log again, and the
    // source may have purged part of the binlog.
    let with_relay = owner_reports(state, &reports).filter(|source| source.relay.is_some());
    let mut pinned: BTreeSet<String> = with_relay.map(|source| source.source_id.clone()).collect();
    pinned.extend(last_attempts.keys().cloned());
    pinned.extend(leader.unreachable.sources());
    // A move would interrupt a running diff, which would then repeat some of its work. So its sources stay too.
    let diffs = state.tasks.values().filter_map(|task| task.diff.as_ref()).filter(|diff| diff.is_active());
    pinned.extend(diffs.flat_map(|diff| diff.desired.sources.iter().cloned()));

    let mut excluded: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (worker, sources) in refusals {
        excluded.insert(worker.clone(), sources.keys().cloned().collect());
    }
    for (source_id, workers) in needs.unfit_workers(state, &leader.workers) {
        for worker in workers {
            excluded.entry(worker).or_default().insert(source_id.clone());
        }
    }

    // A worker that was refused as a destination, or lacks credentials, stays the emptiest and would be chosen every
    // time. So the other workers are tried first, and such a worker is offered only the sources that it may take.
    let (refused, others): (BTreeSet<_>, BTreeSet<_>) =
        receivers.into_iter().partition(|worker| excluded.contains_key(worker));
    next_move(state, &others, &pinned).or_else(|| {
        refused.into_iter().find_map(|worker| {
            let pinned = pinned.iter().chain(excluded.get(&worker)?).cloned().collect();
            next_move(state, &BTreeSet::from([worker]), &pinned)
        })
    })
}

/// Returns why no source should be moved now, or `None` if the cluster is stable.
fn postponement_reason(state: &State, leader: &LeaderState, now: Instant) -> Option<String> {
    match leader.reserved.sources().first() {
        Some(id) => Some(format!("source {id} is being moved")),
        None => {
            instability_reason(state, &leader.workers.reports(), |name| leader.workers.condition(name, now))
        }
    }
}

/// Transfers the source as planned. Returns false without moving it if the cluster has changed since the move
/// was planned.
async fn execute_move(node: &Arc<Node>, planned: &Move) -> Result<bool, HandlerError> {
    let Move { source_id, from, to } = planned;
    let ctx = LeaderContext::open(node).await?;
    let _lock = lock_source(&ctx, source_id).await?;
    let incarnation = check_destination_worker(&ctx, source_id, to, Trigger::Duty(Instant::now())).await?;

    // The checks take time, during which the cluster may have changed.
    let owner_unchanged = ctx.binding(source_id).is_some_and(|binding| binding.worker == *from);
    if !owner_unchanged
        || ctx.state(|state| postponement_reason(state, &ctx.leader, Instant::now())).is_some()
    {
        return Ok(false);
    }

    move_source(&ctx, source_id, to, incarnation, EventCause::Balanced).await?;
    Ok(true)
}
