//! Moves a source to another worker if only its current worker cannot connect to it.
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
    api::{check_destination_worker, lock_source, move_source},
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{LeaderState, owner_reports},
    node::Node,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of sources for which another worker is sought concurrently.
const MAX_CONCURRENT_SEARCHES: usize = 8;
/// The number of workers that probe the source in one search. If the database is down, there is no point in
/// trying all of them.
const MAX_CANDIDATES: usize = 3;

/// Relocates unreachable sources until this master stops leading.
pub async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.cancel.clone();
    tokio::select! {
        () = end.cancelled() => {}
        () = relocate_loop(&node, &leader) => {}
    }
}

/// Seeks another worker for each source that has been unreachable for the duration of a lease.
async fn relocate_loop(node: &Arc<Node>, leader: &LeaderState) {
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let due = leader.unreachable.observe(
            unreachable_sources(node, leader),
            node.settings.timing.liveness.lease,
            Instant::now(),
        );
        if due.is_empty() {
            continue;
        }
        match LeaderContext::open(node).await {
            Ok(ctx) => {
                stream::iter(due)
                    .for_each_concurrent(MAX_CONCURRENT_SEARCHES, |id| relocate_source(&ctx, id))
                    .await
            }
            Err(problem) => warn!(?problem, "cannot search for other workers for the unreachable sources"),
        }
    }
}

/// Returns the sources to which their workers cannot connect. An unreachable target does not count, and
/// neither does a source whose move would undo a switch.
fn unreachable_sources(node: &Node, leader: &LeaderState) -> BTreeSet<String> {
    let reports = leader.workers.reports();
    node.state(|state, _| {
        let unreachable = owner_reports(state, &reports).filter(|source| {
            source.error.is_some()
                && !state
                    .unsettled_cutover_on(&source.source_id)
                    .is_some_and(|cutover| cutover.stage().can_undo())
        });
        unreachable.map(|source| source.source_id.clone()).collect()
    })
}

/// Probes the source from a few other workers, and transfers it to the first that can connect.
async fn relocate_source(ctx: &LeaderContext, source_id: String) {
    let _lock = match lock_source(ctx, &source_id).await {
        Ok(lock) => lock,
        Err(error) => return info!(source = %source_id, %error, "postponed the search for another worker"),
    };
    // The source may have recovered or moved since the search was scheduled.
    if !unreachable_sources(&ctx.node, &ctx.leader).contains(&source_id) {
        return;
    }
    let Some(owner) = ctx.binding(&source_id).map(|b| b.worker) else { return };
    let mut others = ctx.leader.workers.live(Instant::now());
    ctx.state(|state| {
        let format = state.checkpoint_format(&source_id);
        others.retain(|worker| *worker != owner && state.worker_supports_format(worker, format));
    });
    others.shuffle(&mut rand::rng());
    others.truncate(MAX_CANDIDATES);
    for worker in &others {
        let moving = async {
            let incarnation = check_destination_worker(ctx, &source_id, worker).await?;
            if !unreachable_sources(&ctx.node, &ctx.leader).contains(&source_id) {
                return Ok(false);
            }
            move_source(ctx, &source_id, worker, incarnation, EventCause::SourceUnreachable)
                .await
                .map(|_| true)
        };
        match moving.await {
            Ok(false) => {
                return info!(source = %source_id, %owner, "the source is reachable again and stays on its worker");
            }
            Ok(true) => {
                warn!(source = %source_id, %owner, %worker, "moved the source to a worker that can connect to it");
                let remark = format!(
                    "the source was moved to this worker because dm-worker {owner} could not connect to it, \
                 and will not be moved again"
                );
                return ctx.leader.unreachable.record_search(&source_id, true, remark, Instant::now());
            }
            Err(HandlerError::Refused(error)) => {
                info!(source = %source_id, %worker, %error, "the candidate worker cannot connect to the source either");
            }
            Err(problem) => return warn!(source = %source_id, ?problem, "cannot move the source"),
        }
    }
    let remark = match others.is_empty() {
        true => "no other dm-worker is available to take the source".to_owned(),
        false => {
            format!("the source was not moved because dm-worker {} cannot use it either", others.join(", "))
        }
    };
    ctx.leader.unreachable.record_search(&source_id, false, remark, Instant::now());
}
