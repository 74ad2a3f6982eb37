//! Raises the cluster's version once every voter runs a later one. Only then are the new commands used.
use std::{sync::Arc, time::Duration};

use dm_proto::raft::{RaiseVersion, command::Body};
use dm_state::known_version;
use tracing::info;

use crate::{leader::LeaderState, node::Node};

/// Time between two checks while a voter runs an earlier version.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Raises the cluster version as soon as possible, then idles until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.cancel.clone();
    tokio::select! {
        () = end.cancelled() => return,
        () = raise_cluster_version(&node) => {}
    }
    #[cfg(feature = "test-switches")]
    crate::test_switches::propose_next_version_command(&node).await;
    end.cancelled().await;
}

/// Raises the cluster version to the lowest version of all voters, until it reaches this master's version.
async fn raise_cluster_version(node: &Node) {
    let mut logged = String::new();
    loop {
        let current = node.state(|state, _| state.cluster_version);
        if current >= known_version() {
            return;
        }

        let blocker = match node.consensus.min_voter_version().await {
            Ok((version, _)) if version > current => {
                let version = version.min(known_version());
                match node.propose(Body::RaiseVersion(RaiseVersion { version })).await {
                    Ok(_) => {
                        info!(
                            from = current,
                            to = version,
                            "raised the cluster version because all masters are upgraded"
                        );
                        continue;
                    }
                    Err(problem) => format!("{problem:?}"),
                }
            }
            Ok((_, name)) => format!("{name} runs an earlier version"),
            Err(unanswered) => unanswered,
        };

        if logged != blocker {
            info!(version = current, hindrance = %blocker, "cannot raise the cluster version yet");
            logged = blocker;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
