//! The duties of the leader: tasks that run while this master leads.

mod assigner;
mod balance;
mod calm;
mod from_reports;
mod pause;
mod reconcile;
mod relocate;
mod session;
mod sessions;
mod stream_state;
mod versions;

use std::{sync::Arc, time::Duration};

use dm_consensus::{Leadership, ReadError};
use dm_proto::raft::{InitCluster, command::Body};
use dm_state::known_version;
use tokio::{sync::watch, task::JoinSet};
use tracing::{error, info, warn};

use crate::{leader::LeaderState, node::Node};

/// Duties that have not ended after this time are aborted.
const END_DEADLINE: Duration = Duration::from_secs(2);

/// Pause before duties that have failed are started again.
const AGAIN: Duration = Duration::from_secs(1);

/// Runs the duties whenever this master leads, until the process stops.
pub async fn run(node: Arc<Node>) {
    let mut leadership = node.consensus.leadership();
    loop {
        let now = leadership.borrow_and_update().clone();
        if now.is_leader {
            lead(&node, now.term, leadership.clone()).await;
        }
        tokio::select! {
            () = node.stopping.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            // A duty has failed while this master leads, so they are started again.
            () = tokio::time::sleep(AGAIN), if now.is_leader => {}
        }
    }
}

/// Waits until this master does not lead in `term` any more.
async fn term_over(term: u64, leadership: &mut watch::Receiver<Leadership>) {
    // An error means that consensus has stopped, and leadership with it.
    let _ = leadership.wait_for(|l| !l.is_leader || l.term != term).await;
}

async fn lead(node: &Arc<Node>, term: u64, mut leadership: watch::Receiver<Leadership>) {
    let cluster_id = tokio::select! {
        () = node.stopping.cancelled() => return,
        () = term_over(term, &mut leadership) => return,
        id = prepare(node) => match id { Some(id) => id, None => return },
    };
    if let Err(error) = node.state(|state, _| node.settings.vault.check_key(state)) {
        error!(%error, "this master can't lead and gives up leadership until it is started again");
        return step_down(node).await;
    }
    node.metrics.start_leader.inc();
    info!(term, %cluster_id, "the duties of the leader begin");
    let timing = &node.settings.timing;
    let leader =
        Arc::new(node.state(|state, index| LeaderState::new(term, cluster_id, timing, state, index)));
    let mut duties = JoinSet::new();
    duties.spawn(assigner::run(node.clone(), leader.clone()));
    duties.spawn(sessions::run(node.clone(), leader.clone()));
    duties.spawn(reconcile::run(node.clone(), leader.clone()));
    duties.spawn(relocate::run(node.clone(), leader.clone()));
    duties.spawn(balance::run(node.clone(), leader.clone()));
    duties.spawn(versions::run(node.clone(), leader.clone()));
    node.leader.send_replace(Some(leader.clone()));
    tokio::select! {
        () = node.stopping.cancelled() => {}
        () = term_over(term, &mut leadership) => {}
        // No duty ends before it is told to, so all are started again.
        ended = duties.join_next() => error!(?ended, "a duty of the leader ended by itself"),
    }
    leader.end.cancel();
    node.leader.send_replace(None);
    let joined = tokio::time::timeout(END_DEADLINE, async { while duties.join_next().await.is_some() {} });
    if joined.await.is_err() {
        warn!(term, "duties of the leader did not end in time and are aborted");
        duties.shutdown().await;
    }
    info!(term, "the duties of the leader have ended");
}

/// Gives up leadership until this process is started again.
async fn step_down(node: &Node) {
    node.consensus.stand_for_election(false);
    if let Err(error) = node.consensus.transfer_leader(None).await {
        warn!(%error, "no other master has taken leadership over");
    }
}

/// Waits until the state contains everything that was committed before this term, and the cluster has its id.
async fn prepare(node: &Arc<Node>) -> Option<String> {
    loop {
        match node.consensus.read_barrier().await {
            Ok(_) => {}
            Err(ReadError::NoQuorum(reason)) => {
                let heartbeat_ms = node.settings.consensus.heartbeat.as_millis();
                warn!(%reason, heartbeat_ms, "leading, but no majority confirms it within three times `heartbeat-interval`");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(error) => {
                info!(%error, "not the leader any more");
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
            warn!(?problem, "the cluster id could not be committed yet");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
