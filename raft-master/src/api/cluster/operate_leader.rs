//! `operate-leader`: makes a master give up leadership and stay out of elections until the eviction is
//! cancelled.
use std::sync::Arc;

use dm_net::Caller;
use dm_proto::pb::{LeaderOp, OperateLeaderRequest, OperateLeaderResponse};
use tracing::info;

use crate::node::Node;

/// Evicts this master from leadership or cancels the eviction. The call is not forwarded to the leader.
pub(crate) async fn handle(
    node: &Arc<Node>,
    caller: &Caller,
    request: OperateLeaderRequest,
) -> OperateLeaderResponse {
    let who = &caller.name;
    let evict = match request.op() {
        LeaderOp::EvictLeaderOp => true,
        LeaderOp::CancelEvictLeaderOp => false,
        LeaderOp::InvalidLeaderOp => {
            let msg = "the operation of operate-leader must be `evict` or `cancel-evict`".to_owned();
            return OperateLeaderResponse { result: false, msg };
        }
    };

    let word = if evict { "evict" } else { "cancel-evict" };
    let audit = async |outcome: &str| {
        if node.leads() {
            node.record_audit(who, &format!("operate-leader {word} of {}{outcome}", node.settings.name))
                .await;
        }
    };

    // Only the leader can write to the audit log, so write the entry before stepping down.
    audit("").await;
    node.consensus.stand_for_election(!evict);
    if evict
        && node.consensus.leadership().borrow().is_leader
        && let Err(error) = node.consensus.transfer_leader(None).await
    {
        node.consensus.stand_for_election(true);
        audit(", which has failed").await;
        let msg =
            format!("cannot transfer leadership to another master, so this master stays the leader: {error}");
        return OperateLeaderResponse { result: false, msg };
    }

    info!(evict, who, "changed the leader eviction of this master");
    OperateLeaderResponse { result: true, msg: String::new() }
}
