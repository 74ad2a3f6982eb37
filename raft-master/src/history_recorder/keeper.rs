//! Keeps a master's history up to date: the leader observes, a follower copies.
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
/// Resolution of the time for which a source stood still.
const MOVES_EVERY: Duration = Duration::from_millis(50);
/// In a large cluster the pauses are at least so many times as long as the work between them.
const PAUSE_FACTOR: u32 = 20;
/// Longest wait for the leader's answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// Runs as long as the master does.
pub async fn keep(node: &Arc<Node>) -> Infallible {
    let (mut states, mut leadership) = (node.leader.subscribe(), node.consensus.leadership());
    let mut former = String::new();
    loop {
        let state = states.borrow_and_update().clone();
        let now = leadership.borrow_and_update().clone();
        if let Some(state) = state {
            let to = node.settings.name.clone();
            let from = std::mem::replace(&mut former, to.clone());
            let cause = EventCause::LeaderElected.into();
            node.history.record(ClusterEvent { at_ms: now_ms(), cause, from, to, ..Default::default() });
            tokio::select! {
                // The sender is the node's.
                _ = states.changed() => {}
                never = observe(node, state) => match never {},
            }
            continue;
        }
        let leader = now.leader.filter(|_| !now.is_leader);
        if let Some(leader) = &leader {
            former.clone_from(&leader.name);
        }
        tokio::select! {
            _ = states.changed() => {}
            Ok(()) = leadership.changed() => {}
            Some(never) = async { Some(follow(node, leader?).await) } => match never {},
        }
    }
}

async fn observe(node: &Arc<Node>, leader: Arc<LeaderState>) -> Infallible {
    // Without a read barrier: what is shown decides nothing.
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

async fn follow(node: &Node, leader: Member) -> Infallible {
    loop {
        let Err(error) = copy(node, &leader).await;
        // A leader of an earlier version has none, and one that is gone is replaced.
        debug!(leader = %leader.name, %error, "the leader's history was not copied");
        sleep(STEP).await;
    }
}

/// Asks for everything, then again and again for what is new.
async fn copy(node: &Node, leader: &Member) -> Result<Infallible, Box<dyn Error + Send + Sync>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", leader.client_addr))?;
    let channel = node.settings.security.connect_lazy(endpoint.connect_timeout(STEP));
    let mut client = MasterClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut after_ms = 0;
    loop {
        let request = GetHistoryRequest { after_ms, ..Default::default() };
        let answer = timeout(PATIENCE, client.get_history(request)).await??.into_inner();
        if !answer.result {
            return Err(answer.msg.into());
        }
        // A sample is stored a moment after its time.
        after_ms = answer.now_ms.saturating_sub(STEP_MS);
        node.history.copy(answer);
        sleep(STEP / 2).await;
    }
}
