//! The request that identifies a peer.
use std::time::Duration;

use dm_proto::peer as pb;
use tonic::Status;

use super::{Channels, Purpose, peer_client};
use crate::identity::Identity;

/// Queries the identity of the member at `addr`, and whether its membership contains this member.
pub async fn hello(
    identity: &Identity,
    channels: &Channels,
    addr: &str,
    timeout: Duration,
) -> Result<pb::HelloResponse, Status> {
    let channel = channels.get(addr, Purpose::Log).map_err(|e| Status::internal(e.to_string()))?;
    let request = pb::HelloRequest {
        bootstrap_digest: identity.digest.clone(),
        from_name: identity.node.name.clone(),
        from_node: identity.node_id,
    };
    let mut client = peer_client(channel);
    match tokio::time::timeout(timeout, client.hello(request)).await {
        Ok(response) => {
            let response = response?.into_inner();
            identity.record_peer_contact(response.node_id);
            Ok(response)
        }
        Err(_) => Err(Status::deadline_exceeded("the request timed out")),
    }
}
