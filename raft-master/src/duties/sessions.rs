//! Keeps one session task per registered worker process.
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::session;
use crate::{leader::LeaderState, node::Node};

/// The worker process and address that a session connects to.
#[derive(Clone, PartialEq, Eq)]
struct Peer {
    address: String,
    incarnation: u64,
}

/// Starts and cancels sessions as workers register and leave. Returns when this master has stopped leading
/// and all sessions have ended.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let mut applied = node.consensus.applied();
    let mut running: BTreeMap<String, (Peer, CancellationToken)> = BTreeMap::new();
    let mut tasks: JoinSet<()> = JoinSet::new();
    loop {
        applied.mark_unchanged();
        let registered = node.state(|state, _| {
            leader.workers.set_registered(state, Instant::now());
            // A retired cluster closes all sessions, so that its remaining workers can follow the successor.
            if !state.retirement.is_empty() {
                return BTreeMap::new();
            }
            let peers = state.workers.iter().filter(|(_, w)| w.incarnation != 0).map(|(name, w)| {
                (name.clone(), Peer { address: w.address.clone(), incarnation: w.incarnation })
            });
            peers.collect::<BTreeMap<_, _>>()
        });

        running.retain(|name, (peer, end)| {
            let is_current = registered.get(name) == Some(peer);
            if !is_current {
                end.cancel();
            }
            is_current
        });

        for (name, peer) in registered {
            if running.contains_key(&name) {
                continue;
            }
            info!(worker = %name, address = %peer.address, incarnation = peer.incarnation, "worker is registered");
            let end = leader.cancel.child_token();
            let session = session::Session {
                node: node.clone(),
                leader: leader.clone(),
                worker: name.clone(),
                address: peer.address.clone(),
                incarnation: peer.incarnation,
                cancel: end.clone(),
            };
            tasks.spawn(session.run());
            running.insert(name, (peer, end));
        }

        tokio::select! {
            () = leader.cancel.cancelled() => break,
            changed = applied.changed() => if changed.is_err() { break },
            Some(ended) = tasks.join_next() => if let Err(error) = ended {
                // The error does not identify the session, so restart all of them.
                warn!(%error, "a session task failed");
                for (_, end) in running.values() {
                    end.cancel();
                }
                running.clear();
                tokio::time::sleep(Duration::from_millis(100)).await;
            },
        }
    }

    leader.cancel.cancelled().await;
    while tasks.join_next().await.is_some() {}
}
