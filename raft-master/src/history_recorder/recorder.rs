//! Keeps a master's history up to date. The leader records it, and followers copy it.
use std::{
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_consensus::Member;
use dm_proto::pb::{ClusterEvent, EventCause, GetHistoryRequest, master_client::MasterClient};
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tracing::debug;

use super::moves::MoveTracker;
use crate::{
    api::MAX_MESSAGE_BYTES,
    context::LeaderContext,
    history::SAMPLE_INTERVAL_MS,
    leader::LeaderState,
    node::{Node, now_ms},
    overview,
};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(SAMPLE_INTERVAL_MS);
/// How often moves are polled. This is the resolution of the measured downtime.
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The recorder sleeps at least this many times as long as it works, which limits its cost in a large
/// cluster.
const PAUSE_FACTOR: u32 = 20;
/// How long a follower waits for the leader's response.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// Records the history while this master leads, and copies it from the leader otherwise. Never returns.
pub(crate) async fn maintain_history(node: &Arc<Node>) -> ! {
    let mut states = node.leader.subscribe();
    let mut leadership = node.consensus.leadership();
    let mut previous_leader = String::new();
    loop {
        let state = states.borrow_and_update().clone();
        let current = leadership.borrow_and_update().clone();
        if let Some(state) = state {
            let to = node.settings.name.clone();
            let from = std::mem::replace(&mut previous_leader, to.clone());
            let cause = EventCause::LeaderElected.into();
            node.history.record(ClusterEvent { at_ms: now_ms(), cause, from, to, ..Default::default() });
            tokio::select! {
                // The node owns the sender, so this cannot fail.
                _ = states.changed() => {}
                never = record_as_leader(node, state) => never,
            }
            continue;
        }

        let leader = if current.is_leader { None } else { current.leader };
        if let Some(leader) = &leader {
            previous_leader.clone_from(&leader.name);
        }
        let following = async {
            match leader {
                Some(leader) => follow_leader(node, leader).await,
                None => std::future::pending::<!>().await,
            }
        };
        tokio::select! {
            _ = states.changed() => {}
            Ok(()) = leadership.changed() => {}
            never = following => never,
        }
    }
}

/// Periodically records source moves and a sample of each subtask.
async fn record_as_leader(node: &Arc<Node>, leader: Arc<LeaderState>) -> ! {
    // No read barrier is needed, because the history is only displayed.
    let ctx = LeaderContext { node: Arc::clone(node), leader, call: Arc::default() };
    let mut moves = MoveTracker::default();
    let mut next_sample = Instant::now() + SAMPLE_INTERVAL;
    loop {
        let began = Instant::now();
        moves.poll(&ctx);
        let pause = MOVE_POLL_INTERVAL.max(began.elapsed() * PAUSE_FACTOR);
        if began >= next_sample && node.consensus.quorum_fresh() {
            let overview = overview::build_overview(&ctx).await;
            node.history.record_samples(&overview.subtasks, overview.now_ms);
            next_sample = began + SAMPLE_INTERVAL.max(began.elapsed() * PAUSE_FACTOR);
        }
        sleep(pause).await;
    }
}

/// Copies the history from `leader`, and retries after errors.
async fn follow_leader(node: &Node, leader: Member) -> ! {
    loop {
        let Err(error) = copy_history(node, &leader).await;
        // Errors are expected: a leader of an earlier version has no history, and a failed leader is soon
        // replaced.
        debug!(leader = %leader.name, %error, "cannot copy the history from the leader");
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Fetches the leader's complete history, then polls for new samples until a request fails.
async fn copy_history(node: &Node, leader: &Member) -> Result<!, Box<dyn Error + Send + Sync>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", leader.client_addr))?;
    let channel = node.settings.security.connect_lazy(endpoint.connect_timeout(SAMPLE_INTERVAL));
    let mut client = MasterClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);

    let mut after_ms = 0;
    loop {
        let request = GetHistoryRequest { after_ms, ..Default::default() };
        let response = timeout(COPY_TIMEOUT, client.get_history(request)).await??.into_inner();
        if !response.result {
            return Err(response.msg.into());
        }
        // Overlap the requests, because a sample is stored shortly after its timestamp.
        after_ms = response.now_ms.saturating_sub(SAMPLE_INTERVAL_MS);
        node.history.merge_from_leader(response);
        sleep(SAMPLE_INTERVAL / 2).await;
    }
}
