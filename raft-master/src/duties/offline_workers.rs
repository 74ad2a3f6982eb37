//! Finds out why workers are offline. A worker can also be the witness of a lost log entry, or of this cluster's
//! replacement.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_failpoints::Safeguard;
use dm_proto::raft::{SetRetired, WitnessedEntry, command::Body};
use dm_state::{Condition, HISTORY_SINCE};
use futures::future::join_all;
use tracing::warn;

use crate::{
    alarms::active_alarm,
    leader::{LeaderState, OfflineCause, probe_worker},
    node::Node,
};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Probes the workers that have no working session, until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    leader.cancel.run_until_cancelled(probe_loop(&node, &leader)).await;
}

async fn probe_loop(node: &Node, leader: &LeaderState) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(PROBE_INTERVAL) => {}
            () = leader.session_rejected.notified() => {}
        }

        let mut offline = node.state(|state, _| state.worker_addresses());
        offline.retain(|name, _| leader.workers.condition(name, Instant::now()) != Condition::Live);
        leader.offline_causes.lock().retain(|name, _| offline.contains_key(name));
        if !node.consensus.quorum_fresh() || node.state(|state, _| !state.retirement.is_empty()) {
            continue;
        }

        let checks: Vec<_> =
            offline.iter().map(|(name, address)| check_worker(node, leader, name, address)).collect();
        join_all(checks).await;
        if let Some(reason) = retirement_reason(leader) {
            raise_alarm(node, Body::SetRetired(SetRetired { reason })).await;
        }
    }
}

async fn check_worker(node: &Node, leader: &LeaderState, name: &str, address: &str) {
    let cause = match probe_worker(&node.settings, name, address).await {
        Ok(probed) => node.state(|state, _| OfflineCause::of_running_worker(state, leader.term, &probed)),
        Err(cause) => cause,
    };
    // The session of a worker that has just registered may still be opening, so the worker counts as stalled only
    // once it is considered dead.
    if cause == OfflineCause::Stalled && leader.workers.condition(name, Instant::now()) != Condition::Dead {
        leader.offline_causes.lock().remove(name);
        return;
    }

    let previous = leader.offline_causes.lock().insert(name.to_owned(), cause.clone());
    if previous.is_none_or(|previous| std::mem::discriminant(&previous) != std::mem::discriminant(&cause)) {
        let advice = cause.advice(address, &leader.cluster_id);
        warn!(worker = name, cause = cause.describe(address), advice, "worker is offline");
    }

    if let OfflineCause::LostEntry(seen) = cause
        && node.state(|state, _| active_alarm(state).is_none())
    {
        raise_alarm(
            node,
            Body::ReportLostEntry(WitnessedEntry { worker: name.to_owned(), seen: Some(seen) }),
        )
        .await;
    }
}

/// Returns a reason to retire this cluster if more workers follow a successor than may still follow this cluster. The
/// workers are counted, so that one that was cut off and has found a restore drill does not stop all the others.
fn retirement_reason(leader: &LeaderState) -> Option<String> {
    let mut remaining = leader.workers.liveness(Instant::now()).workers;
    remaining.retain(|_, worker| !matches!(worker.condition, Condition::Dead | Condition::Released));

    let mut departed = Vec::new();
    for (name, cause) in leader.offline_causes.lock().iter() {
        if let OfflineCause::FollowsSuccessor(successor) = cause {
            remaining.remove(name);
            departed.push(format!("its worker {name} follows the recovered cluster {successor}"));
        }
    }

    if departed.len() > remaining.len() && Safeguard::Retirement.is_enabled() { departed.pop() } else { None }
}

/// Commits an alarm. The next probe repeats a failed attempt.
async fn raise_alarm(node: &Node, alarm: Body) {
    if node.state(|state, _| state.cluster_version) >= HISTORY_SINCE
        && let Err(problem) = node.propose(alarm).await
        && node.state(|state, _| active_alarm(state).is_none())
    {
        warn!(?problem, "cannot commit an alarm");
    }
}
