//! Moves a source that its worker does not reach to one that does.
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::pb::EventCause;
use futures::{StreamExt, stream};
use rand::seq::SliceRandom;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use crate::{
    api::{check_worker, hand_over, lock_source},
    context::LeaderContext,
    leader::{LeaderState, owner_reports},
    node::Node,
    problem::Problem,
};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Sources for which a worker is searched at once.
const AT_ONCE: usize = 8;
/// Workers that try to reach the source in one search. A database that is down need not be tried from all.
const ASKED: usize = 3;

/// Runs until this master stops leading.
pub async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.end.clone();
    tokio::select! {
        () = end.cancelled() => {}
        () = relocate(&node, &leader) => {}
    }
}

async fn relocate(node: &Arc<Node>, leader: &LeaderState) {
    let mut tick = tokio::time::interval(CHECK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let due = leader.unreachable.observe(
            unreachable(node, leader),
            node.settings.timing.liveness.lease,
            Instant::now(),
        );
        if due.is_empty() {
            continue;
        }
        match LeaderContext::open(node).await {
            Ok(ctx) => stream::iter(due).for_each_concurrent(AT_ONCE, |id| search(&ctx, id)).await,
            Err(problem) => warn!(?problem, "no other worker is searched for sources that are not reached"),
        }
    }
}

/// Sources that their owners do not reach now. (A target that is not reached is no error of a source.)
fn unreachable(node: &Node, leader: &LeaderState) -> BTreeSet<String> {
    let reports = leader.workers.reports();
    node.state(|state, _| {
        let unreachable = owner_reports(state, &reports).filter(|source| source.error.is_some());
        unreachable.map(|source| source.source_id.clone()).collect()
    })
}

async fn search(ctx: &LeaderContext, source_id: String) {
    let _lock = match lock_source(ctx, &source_id).await {
        Ok(lock) => lock,
        Err(error) => return info!(source = %source_id, %error, "no other worker is searched now"),
    };
    // It may be reached again, or have moved, since the search was decided.
    if !unreachable(&ctx.node, &ctx.leader).contains(&source_id) {
        return;
    }
    let Some(owner) = ctx.binding(&source_id).map(|b| b.worker) else { return };
    let mut others = ctx.leader.workers.live(Instant::now());
    ctx.state(|state| {
        let format = state.checkpoint_format(&source_id);
        others.retain(|worker| *worker != owner && state.reads(worker, format));
    });
    others.shuffle(&mut rand::rng());
    others.truncate(ASKED);
    for worker in &others {
        let moving = async {
            let incarnation = check_worker(ctx, &source_id, worker).await?;
            if !unreachable(&ctx.node, &ctx.leader).contains(&source_id) {
                return Ok(false);
            }
            hand_over(ctx, &source_id, worker, incarnation, EventCause::SourceUnreachable).await.map(|_| true)
        };
        match moving.await {
            Ok(false) => {
                return info!(source = %source_id, %owner, "the source is reached again, and stays");
            }
            Ok(true) => {
                warn!(source = %source_id, %owner, %worker, "the source was moved to a worker that reaches it");
                let remark = format!("it was moved here since dm-worker {owner} did not reach it, and stays");
                return ctx.leader.unreachable.searched(&source_id, true, remark, Instant::now());
            }
            Err(Problem::Refused(error)) => {
                info!(source = %source_id, %worker, %error, "this worker does not reach the source either");
            }
            Err(problem) => return warn!(source = %source_id, ?problem, "the source could not be moved"),
        }
    }
    let remark = match others.is_empty() {
        true => "there is no other dm-worker to ask".to_owned(),
        false => format!("dm-worker {} can't use it either, so it stays", others.join(", ")),
    };
    ctx.leader.unreachable.searched(&source_id, false, remark, Instant::now());
}
