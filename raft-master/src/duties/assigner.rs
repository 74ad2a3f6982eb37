//! Computes the assignments of all workers after every change of the replicated state.
use std::{sync::Arc, time::Instant};

use super::throttle::pause_after_round;
use crate::{
    leader::{Assignments, LeaderState},
    node::Node,
};

/// Keeps the workers' assignments up to date until this master stops leading.
pub async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.cancel.clone();
    tokio::select! {
        () = end.cancelled() => {}
        () = publish_assignments(&node, &leader) => {}
    }
    end.cancelled().await;
}

/// Recomputes and publishes the assignments each time that a log entry is applied.
async fn publish_assignments(node: &Node, leader: &LeaderState) {
    let grace = node.settings.timing.master_loss_grace;
    let mut applied = node.consensus.applied();
    loop {
        applied.mark_unchanged();
        let started = Instant::now();
        let assignments = node.state(|state, index| Assignments::new(state, index, grace));
        let cost = started.elapsed();
        leader.assignments.send_replace(Arc::new(assignments));
        tokio::time::sleep(pause_after_round(cost)).await;
        if applied.changed().await.is_err() {
            return;
        }
    }
}
