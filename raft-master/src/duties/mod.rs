//! The duties of the leader: tasks that run while this master leads.

mod assigner;
mod balance;
mod cutovers;
mod diffs;
mod handover;
mod holds;
mod lease_clock;
mod offline_workers;
mod reconcile;
mod relocate;
mod report_commands;
mod session;
mod sessions;
mod stability;
mod stream_state;
mod throttle;
mod verification_shares;
mod versions;

use std::{sync::Arc, time::Duration};

use dm_consensus::{Eligibility, Leadership, ReadError};
use dm_proto::raft::{InitCluster, command::Body};
use dm_state::known_version;
use tokio::{sync::watch, task::JoinSet};
use tracing::{error, info, warn};

use crate::{leader::LeaderState, node::Node};

/// Duties are aborted if they have not stopped after this time.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before the duties are restarted after a failure.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Runs the duties whenever this master leads, until the process stops.
pub(crate) async fn run(node: Arc<Node>) {
    let mut leadership = node.consensus.leadership();
    loop {
        let current = leadership.borrow_and_update().clone();
        if current.is_leader {
            lead_term(&node, current.term, leadership.clone()).await;
        }
        tokio::select! {
            () = node.stopping.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            // A duty failed while this master still leads. Restart all duties.
            () = tokio::time::sleep(RESTART_DELAY), if current.is_leader => {}
        }
    }
}

/// Waits until this master does not lead in `term` any more.
async fn wait_for_term_end(term: u64, leadership: &mut watch::Receiver<Leadership>) {
    // An error means that consensus has stopped, and leadership with it.
    let _ = leadership.wait_for(|l| !l.is_leader || l.term != term).await;
}

/// Starts the leader's background tasks for `term`. Stops them when the term ends, one of them fails or the
/// process shuts down. Steps down instead if this master lacks the cluster's secret key.
async fn lead_term(node: &Arc<Node>, term: u64, mut leadership: watch::Receiver<Leadership>) {
    let cluster_id = tokio::select! {
        () = node.stopping.cancelled() => return,
        () = wait_for_term_end(term, &mut leadership) => return,
        id = prepare_term(node) => match id { Some(id) => id, None => return },
    };
    if node.state(|state, _| node.settings.vault.check_key(state)).is_err() {
        return step_down(node).await;
    }

    node.metrics.start_leader.inc();
    // dm-chaos reconstructs the leader terms from this log line and the one at the end of the function.
    info!(term, %cluster_id, "the duties of the leader begin");
    let timing = &node.settings.timing;
    let leader =
        Arc::new(node.state(|state, index| LeaderState::new(term, cluster_id, timing, state, index)));
    let mut duties = spawn_duties(node, &leader);
    node.leader.send_replace(Some(leader.clone()));

    tokio::select! {
        () = node.stopping.cancelled() => {}
        () = wait_for_term_end(term, &mut leadership) => {}
        // Duties run until they are cancelled, so this is a failure. The caller restarts all of them.
        ended = duties.join_next() => {
            error!(?ended, "a leader duty stopped unexpectedly");
            // The restart must not hide a failed assertion from the tests.
            debug_assert!(!matches!(&ended, Some(Err(error)) if error.is_panic()), "a leader duty has panicked");
        }
    }

    leader.cancel.cancel();
    node.leader.send_replace(None);
    let joined = tokio::time::timeout(STOP_TIMEOUT, async { while duties.join_next().await.is_some() {} });
    if joined.await.is_err() {
        warn!(term, "timed out waiting for the leader duties to stop, aborting them");
        duties.shutdown().await;
    }
    info!(term, "the duties of the leader have ended");
}

/// Starts each duty as a task of its own, which ends when `leader.cancel` is cancelled.
fn spawn_duties(node: &Arc<Node>, leader: &Arc<LeaderState>) -> JoinSet<()> {
    let mut duties = JoinSet::new();
    duties.spawn(assigner::run(node.clone(), leader.clone()));
    duties.spawn(sessions::run(node.clone(), leader.clone()));
    duties.spawn(reconcile::run(node.clone(), leader.clone()));
    duties.spawn(relocate::run(node.clone(), leader.clone()));
    duties.spawn(balance::run(node.clone(), leader.clone()));
    duties.spawn(cutovers::run(node.clone(), leader.clone()));
    duties.spawn(holds::run(node.clone(), leader.clone()));
    duties.spawn(diffs::run(node.clone(), leader.clone()));
    duties.spawn(verification_shares::run(node.clone(), leader.clone()));
    duties.spawn(offline_workers::run(node.clone(), leader.clone()));
    duties.spawn(handover::run(node.clone(), leader.clone()));
    duties.spawn(versions::run(node.clone(), leader.clone()));
    duties
}

/// Gives up leadership because this master lacks the key. `master_monitor` logs that error.
async fn step_down(node: &Node) {
    node.consensus.set_eligibility(Eligibility::InterimOnly);
    if let Err(error) = node.consensus.transfer_leader(None).await
        && dm_net::should_log("", "step down")
    {
        warn!(%error, "this master cannot lead without the secret key, and cannot transfer leadership");
    }
}

/// Waits until all entries of earlier terms are applied and the cluster ID is committed. Returns the ID, or
/// `None` if leadership is lost.
async fn prepare_term(node: &Arc<Node>) -> Option<String> {
    loop {
        match node.consensus.read_barrier().await {
            Ok(_) => {}
            Err(ReadError::NoQuorum(reason)) => {
                let heartbeat_ms = node.settings.consensus.heartbeat.as_millis();
                warn!(%reason, heartbeat_ms, "no quorum confirmed this leader within three times `heartbeat-interval`");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(error) => {
                info!(%error, "lost leadership");
                return None;
            }
        }

        let id = node.state(|state, _| state.cluster_id.clone());
        if !id.is_empty() {
            return Some(id);
        }

        let Some(cluster_id) = node.consensus.cluster_id() else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let init = InitCluster { cluster_id, cluster_version: known_version() };
        if let Err(problem) = node.propose(Body::InitCluster(init)).await {
            warn!(?problem, "cannot commit the cluster ID, retrying");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
