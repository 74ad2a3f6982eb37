//! Keeps the shares of the background verification up to date with the workers' reports. The sessions send them.
use std::{sync::Arc, time::Duration};

use dm_state::State;

use crate::{
    context::LeaderContext,
    leader::{LeaderState, ShareRequest, WorkerShares},
    node::Node,
    status::ObservedSource,
};

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Divides the shares until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let ctx = LeaderContext { node, leader, call: Arc::default() };
    while tokio::time::timeout(UPDATE_INTERVAL, ctx.leader.cancel.cancelled()).await.is_err() {
        let divided = ctx.state(|state| WorkerShares::divide(state, &collect_requests(&ctx, state)));
        let shared = divided.into_iter().map(|(worker, shares)| (worker, Arc::new(shares)));
        *ctx.leader.verification_shares.lock() = shared.collect();
    }
}

fn collect_requests(ctx: &LeaderContext, state: &State) -> Vec<ShareRequest> {
    let mut requests = Vec::new();
    for observed in state.sources.keys().filter_map(|id| ObservedSource::capture(ctx, state, id)) {
        let subtasks = observed.report().into_iter().flat_map(|report| &report.subtasks);
        for subtask in subtasks.filter(|subtask| !subtask.verifies_on.is_empty()) {
            requests.push(ShareRequest {
                worker: observed.binding.worker.clone(),
                source_id: observed.id.to_owned(),
                task: subtask.task.clone(),
                servers: subtask.verifies_on.clone(),
            });
        }
    }
    requests
}
