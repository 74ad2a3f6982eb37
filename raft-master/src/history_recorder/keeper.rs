//! Keeps a master's history up to date. The leader records it, and followers copy it.
use std::{
    convert::Infallible,
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_consensus::Member;
use dm_proto::pb::{ClusterEvent, EventCause, GetHistoryRequest, master_client::MasterClient};
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tracing::debug;

use super::moves::Moves;
use crate::{
    api::MAX_MESSAGE_BYTES,
    context::LeaderContext,
    history::STEP_MS,
    leader::LeaderState,
    node::{Node, now_ms},
    overview,
};

const STEP: Duration = Duration::from_millis(STEP_MS);
/// How often moves are polled. This is the resolution of the measured downtime.
const MOVES_EVERY: Duration = Duration::from_millis(50);
/// The recorder sleeps at least this many times as long as it works, which limits its cost in a large
/// cluster.
const PAUSE_FACTOR: u32 = 20;
/// How long a follower waits for the leader's response.
const PATIENCE: Duration = Duration::from_secs(10);

/// Records the history while this master leads, and copies it from the leader otherwise. Never returns.
pub async fn keep(node: &Arc<Node>) -> Infallible {
    let (mut states, mut leadership) = (node.leader.subscribe(), node.consensus.leadership());
    let mut previous = String::new();
    loop {
        let state = states.borrow_and_update().clone();
        let now = leadership.borrow_and_update().clone();
        if let Some(state) = state {
            let to = node.settings.name.clone();
            let from = std::mem::replace(&mut previous, to.clone());
            let cause = EventCause::LeaderElected.into();
            node.history.record(ClusterEvent { at_ms: now_ms(), cause, from, to, ..Default::default() });
            tokio::select! {
                // The node owns the sender, so this cannot fail.
                _ = states.changed() => {}
                never = observe(node, state) => match never {},
            }
            continue;
        }
        let leader = now.leader.filter(|_| !now.is_leader);
        if let Some(leader) = &leader {
            previous.clone_from(&leader.name);
        }
        tokio::select! {
            _ = states.changed() => {}
            Ok(()) = leadership.changed() => {}
            Some(never) = async { Some(follow(node, leader?).await) } => match never {},
        }
    }
}

/// Periodically records source moves and a sample of each subtask.
async fn observe(node: &Arc<Node>, leader: Arc<LeaderState>) -> Infallible {
    // No read barrier is needed, because the history is only displayed.
    let ctx = LeaderContext { node: Arc::clone(node), leader, call: Arc::default() };
    let (mut moves, mut next_sample) = (Moves::default(), Instant::now() + STEP);
    loop {
        let began = Instant::now();
        moves.look(&ctx);
        let pause = MOVES_EVERY.max(began.elapsed() * PAUSE_FACTOR);
        if began >= next_sample && node.consensus.quorum_fresh() {
            let overview = overview::of(&ctx).await;
            node.history.sample(&overview.subtasks, overview.now_ms);
            next_sample = began + STEP.max(began.elapsed() * PAUSE_FACTOR);
        }
        sleep(pause).await;
    }
}

/// Copies the history from `leader`, and retries after errors.
async fn follow(node: &Node, leader: Member) -> Infallible {
    loop {
        let Err(error) = copy(node, &leader).await;
        // Errors are expected: a leader of an earlier version has no history, and a failed leader is soon
        // replaced.
        debug!(leader = %leader.name, %error, "cannot copy the history from the leader");
        sleep(STEP).await;
    }
}

/// Fetches the leader's complete history, then polls for new samples until a request fails.
async fn copy(node: &Node, leader: &Member) -> Result<Infallible, Box<dyn Error + Send + Sync>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", leader.client_addr))?;
    let channel = node.settings.security.connect_lazy(endpoint.connect_timeout(STEP));
    let mut client = MasterClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut after_ms = 0;
    loop {
        let request = GetHistoryRequest { after_ms, ..Default::default() };
        let response = timeout(PATIENCE, client.get_history(request)).await??.into_inner();
        if !response.result {
            return Err(response.msg.into());
        }
        // Overlap the requests, because a sample is stored shortly after its timestamp.
        after_ms = response.now_ms.saturating_sub(STEP_MS);
        node.history.copy(response);
        sleep(STEP / 2).await;
    }
}
