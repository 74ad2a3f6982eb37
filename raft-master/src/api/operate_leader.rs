//! `operate-leader`: the master that is asked gives up leadership, and does not take it again until it is told to.
use std::sync::Arc;

use dm_net::Caller;
use dm_proto::pb::{LeaderOp, OperateLeaderRequest, OperateLeaderResponse};
use tracing::info;

use crate::node::Node;

/// The master that is called does this itself; the call is not forwarded to the leader.
pub async fn handle(
    node: &Arc<Node>,
    caller: &Caller,
    request: OperateLeaderRequest,
) -> OperateLeaderResponse {
    let who = &caller.name;
    let evict = match request.op() {
        LeaderOp::EvictLeaderOp => true,
        LeaderOp::CancelEvictLeaderOp => false,
        LeaderOp::InvalidLeaderOp => {
            let msg = "the operation is neither evict nor cancel-evict".to_owned();
            return OperateLeaderResponse { result: false, msg };
        }
    };
    let word = if evict { "evict" } else { "cancel-evict" };
    let note = async |outcome: &str| {
        if node.leads() {
            node.note(who, &format!("operate-leader {word} of {}{outcome}", node.settings.name)).await;
        }
    };
    // Only the leader can write to the audit log, so it is written before leadership is given up.
    note("").await;
    node.consensus.stand_for_election(!evict);
    if evict
        && node.consensus.leadership().borrow().is_leader
        && let Err(error) = node.consensus.transfer_leader(None).await
    {
        node.consensus.stand_for_election(true);
        note(", which has failed").await;
        let msg = format!(
            "this master stays the leader, because no other master could take leadership over: {error}"
        );
        return OperateLeaderResponse { result: false, msg };
    }
    info!(evict, who, "an operator has changed whether this master may lead");
    OperateLeaderResponse { result: true, msg: String::new() }
}
