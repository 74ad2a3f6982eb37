//! Updates the workers' assignments after every change of the replicated state.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::throttle::pause_after_round;
use crate::{
    leader::{Assignments, LeaderState},
    node::Node,
};

/// About what it costs the leader to send a subtask and to read the report that confirms it.
const SEND_COST_PER_SUBTASK: Duration = Duration::from_micros(5);

/// Keeps the workers' assignments up to date until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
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
        let previous = leader.assignments.borrow().clone();
        let assignments = node.consensus.with_state(|machine, index| {
            let complete = || Assignments::new(machine.state(), index, grace);
            let Some(changed) = machine.take_changed_sources() else { return complete() };
            let updated = previous.updated(machine.state(), index, &changed);
            debug_assert!(updated == complete(), "a command has affected other sources than {changed:?}");
            updated
        });

        let sent = u32::try_from(assignments.count_subtasks_to_send(&previous)).unwrap_or(u32::MAX);
        let cost = started.elapsed() + SEND_COST_PER_SUBTASK * sent;
        leader.assignments.send_replace(Arc::new(assignments));
        tokio::time::sleep(pause_after_round(cost)).await;
        if applied.changed().await.is_err() {
            return;
        }
    }
}
