//! Spreads the sources evenly after restarts: one at a time, and only while everything runs undisturbed.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::pb::EventCause;
use dm_state::{Move, State, next_move};
use tokio::time::MissedTickBehavior;
use tracing::{debug, info};

use super::calm::{Calm, trouble};
use crate::{
    api::{check_worker, hand_over, lock_source},
    audit::moved_by_hand_at,
    context::LeaderContext,
    leader::{LeaderState, owner_reports},
    node::{Node, now_ms},
    problem::Problem,
};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A source that was moved, or could not be, rests for this time: nothing is passed to and fro.
const REST: Duration = Duration::from_secs(3600);

/// Runs until this master stops leading.
pub async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.end.clone();
    tokio::select! {
        () = end.cancelled() => {}
        () = balance(&node, &leader), if !node.settings.timing.balance_after.is_zero() => {}
    }
}

async fn balance(node: &Arc<Node>, leader: &LeaderState) {
    let after = node.settings.timing.balance_after;
    let mut tick = tokio::time::interval(CHECK_EVERY.min(after));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut calm, mut rests) = (Calm::default(), BTreeMap::new());
    loop {
        tick.tick().await;
        let now = Instant::now();
        rests.retain(|_, at| now.duration_since(*at) < REST);
        let (wanted, quiet) = node.state(|state, _| {
            let wanted = wanted(state, leader, &rests, now);
            let trouble = if wanted.is_some() { disturbance(state, leader, now) } else { None };
            if let Some(trouble) = &trouble {
                debug!(%trouble, "the sources are not spread now");
            }
            let quiet = calm.observe(state, trouble.is_some() || wanted.is_none(), now);
            (wanted, quiet)
        });
        let Some(wanted) = wanted.filter(|_| quiet >= after) else { continue };
        let Move { source_id, from, to } = &wanted;
        match carry_out(node, &wanted).await {
            Ok(true) => info!(source = %source_id, %from, %to, "the source was moved to spread the load"),
            Ok(false) => continue,
            Err(problem) => {
                info!(source = %source_id, %from, %to, ?problem, "the source stays, although its worker has more than others")
            }
        }
        rests.insert(wanted.source_id, now);
    }
}

/// The next move. What a person has moved stays so: a worker gets sources only if its process has started since then.
fn wanted(
    state: &State,
    leader: &LeaderState,
    rests: &BTreeMap<String, Instant>,
    now: Instant,
) -> Option<Move> {
    let by_hand = moved_by_hand_at(state).map(|at| Duration::from_millis(now_ms().saturating_sub(at)));
    let receivers = leader.workers.live(now).into_iter().filter(|name| {
        let started = leader.workers.get(name).and_then(|observation| observation.started);
        by_hand.is_none_or(|ago| started.is_some_and(|at| now.duration_since(at) < ago))
    });
    let receivers: BTreeSet<String> = receivers.collect();
    if receivers.is_empty() {
        return None;
    }
    let reports = leader.workers.reports();
    // Its relay log would have to be written anew, and the source may not have all of it any more.
    let with_relay = owner_reports(state, &reports).filter(|source| source.relay.is_some());
    let mut stays: BTreeSet<String> = with_relay.map(|source| source.source_id.clone()).collect();
    stays.extend(rests.keys().cloned());
    stays.extend(leader.unreachable.sources());
    next_move(state, &receivers, &stays)
}

fn disturbance(state: &State, leader: &LeaderState, now: Instant) -> Option<String> {
    match leader.reserved.sources().first() {
        Some(id) => Some(format!("source {id} is being moved")),
        None => trouble(state, &leader.workers.reports(), |name| leader.workers.condition(name, now)),
    }
}

/// False if something has changed since the move was decided.
async fn carry_out(node: &Arc<Node>, wanted: &Move) -> Result<bool, Problem> {
    let Move { source_id, from, to } = wanted;
    let ctx = LeaderContext::open(node).await?;
    let _lock = lock_source(&ctx, source_id).await?;
    let incarnation = check_worker(&ctx, source_id, to).await?;
    let is_there = ctx.binding(source_id).is_some_and(|binding| binding.worker == *from);
    if !is_there || ctx.state(|state| disturbance(state, &ctx.leader, Instant::now())).is_some() {
        return Ok(false);
    }
    hand_over(&ctx, source_id, to, incarnation, EventCause::Balanced).await.map(|_| true)
}
