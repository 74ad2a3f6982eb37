//! The leader's side of a join: promotes a new member to a voter, or updates the address of a known member.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_proto::peer as pb;
use openraft::{
    ChangeMembers, Raft,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use tonic::Status;

use crate::{
    Machine,
    clones::{MemberProcess, find_original},
    codec,
    identity::Identity,
    network::{Channels, hello},
    rejections::MasterRejection,
    state::AppliedState,
    types::{PeerNode, TypeConfig},
};

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Checks that the leader can reach a member at its advertised address. An unreachable member would never
/// catch up, yet would stay in the membership. Returns the member's response.
async fn check_address(
    identity: &Identity,
    channels: &Channels,
    timeout: Duration,
    id: u64,
    node: &PeerNode,
) -> Result<pb::HelloResponse, Status> {
    let name = &node.name;
    let addr = &node.peer_addr;
    let reason = match hello(identity, channels, addr, timeout).await {
        Ok(hello) if hello.node_id == id => return Ok(hello),
        Ok(hello) => format!("that address belongs to `{}`", hello.node.unwrap_or_default().name),
        Err(status) => status.message().to_owned(),
    };

    let rejection = MasterRejection::Unreachable(format!("the leader cannot reach it at {addr}: {reason}"));
    identity.rejected.record(name, &node.client_addr, rejection);
    Err(Status::failed_precondition(format!(
        "the leader `{}` cannot reach `{name}` at {addr} ({reason}); set its advertise-peer-urls to an \
         address that all masters can reach",
        identity.node.name
    )))
}

/// Handles a join request: updates the addresses of a known member, or adds a new member and makes it a voter
/// once it has caught up. A follower only responds with the leader's address. A duplicate name or another
/// cluster's id is reported in the response's `refused`, not as an error.
pub(crate) async fn admit_member<M: Machine>(
    raft: &Raft<TypeConfig, AppliedState<M>>,
    identity: &Identity,
    channels: &Channels,
    timeout: Duration,
    request: pb::JoinRequest,
) -> Result<pb::JoinResponse, Status> {
    let node = codec::node_from_pb(request.node.unwrap_or_default());
    let refused = |rejection: MasterRejection, refused: String| {
        identity.rejected.record(&node.name, &node.client_addr, rejection);
        Ok(pb::JoinResponse { refused, ..Default::default() })
    };

    if request.node_id == 0 || node.name.is_empty() || node.peer_addr.is_empty() {
        return Err(Status::invalid_argument("the join request lacks the member's id, name or peer address"));
    }
    let Some(cluster_id) = identity.cluster_id() else {
        return Err(Status::unavailable("this member does not belong to a cluster yet"));
    };
    if !request.cluster_id.is_empty() && request.cluster_id != cluster_id {
        let message =
            format!("this is cluster {cluster_id}, but {} belongs to {}", node.name, request.cluster_id);
        return refused(MasterRejection::OtherCluster(request.cluster_id), message);
    }

    let metrics = raft.metrics().borrow_watched().clone();
    let membership = metrics.membership_config.membership();
    if metrics.current_leader != Some(identity.node_id) {
        let leader = metrics.current_leader.and_then(|id| membership.get_node(&id));
        let leader_peer_addr = leader.map(|leader| leader.peer_addr.clone()).unwrap_or_default();
        return Ok(pb::JoinResponse { leader_peer_addr, ..Default::default() });
    }

    let taken = membership.nodes().find(|(id, known)| **id != request.node_id && known.name == node.name);
    if let Some((id, known)) = taken {
        let message = format!(
            "the cluster already has a member `{}` (id {id:x}, at {}); remove it first, or choose another name",
            known.name, known.peer_addr
        );
        return refused(MasterRejection::NameTaken, message);
    }

    let known = membership.get_node(&request.node_id).cloned();
    let is_voter = membership.voter_ids().any(|id| id == request.node_id);

    // The leader need not be able to reach its own address, so it skips these checks for its own request.
    if node != identity.node {
        let incarnation =
            check_address(identity, channels, timeout, request.node_id, &node).await?.incarnation;
        let process = MemberProcess { id: request.node_id, incarnation };
        if let Some(known) = &known
            && known.peer_addr != node.peer_addr
            && let Some(reason) = find_original(identity, channels, timeout, process, &known.peer_addr).await
        {
            return refused(MasterRejection::Cloned, reason);
        }
    }
    identity.rejected.forget(&node.name, &node.client_addr);

    match known {
        Some(known) if known == node => {}
        Some(_) => {
            let nodes = BTreeMap::from([(request.node_id, node.clone())]);
            raft.change_membership(ChangeMembers::SetNodes(nodes), true).await.map_err(change_failed)?;
        }
        None => tracing::info!(name = %node.name, id = request.node_id, "admitting a new member"),
    }

    if !is_voter {
        let added = raft.add_learner(request.node_id, node.clone(), false).await.map_err(change_failed)?;
        // openraft's own wait tolerates a lag of thousands of entries, and would promote a member that has died. So
        // the leader polls the member instead. The caller's timeout bounds this loop.
        loop {
            let hello = check_address(identity, channels, timeout, request.node_id, &node).await?;
            if has_caught_up(raft, &hello, added.log_id.index) {
                break;
            }
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        let voters = ChangeMembers::AddVoterIds(BTreeSet::from([request.node_id]));
        raft.change_membership(voters, true).await.map_err(change_failed)?;
    }
    Ok(pb::JoinResponse { cluster_id, ..Default::default() })
}

/// Returns whether the member that sent `hello` has applied the log up to `index`.
fn has_caught_up<M: Machine>(
    raft: &Raft<TypeConfig, AppliedState<M>>,
    hello: &pb::HelloResponse,
    index: u64,
) -> bool {
    if hello.incarnation != 0 {
        return hello.applied_index >= index;
    }
    // Releases up to 0.3.0 report neither an incarnation nor what they have applied, so the leader's record of the
    // replicated entries is used instead.
    let replication = raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
    replication.get(&hello.node_id).copied().flatten().is_some_and(|matched| matched.index >= index)
}

fn change_failed(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Status {
    Status::unavailable(error.to_string())
}
