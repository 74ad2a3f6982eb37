//! The request that identifies a peer.
use std::time::Duration;

use dm_proto::peer as pb;
use tonic::Status;

use super::{Channels, Purpose, peer_client};
use crate::identity::Identity;

/// Queries the identity of the member at `addr`, and whether its membership contains this member.
pub(crate) async fn hello(
    identity: &Identity,
    channels: &Channels,
    addr: &str,
    timeout: Duration,
) -> Result<pb::HelloResponse, Status> {
    send_hello(identity, channels, addr, timeout, pb::HelloRequest::default()).await
}

/// Like [`hello`], but also requests the member's health.
pub(crate) async fn hello_with_health(
    identity: &Identity,
    channels: &Channels,
    addr: &str,
    timeout: Duration,
) -> Result<pb::HelloResponse, Status> {
    let options = pb::HelloRequest { with_health: true, ..Default::default() };
    send_hello(identity, channels, addr, timeout, options).await
}

/// Like [`hello`], but also requests the keys that the member rejects.
pub(crate) async fn hello_with_revoked_keys(
    identity: &Identity,
    channels: &Channels,
    addr: &str,
    timeout: Duration,
) -> Result<pb::HelloResponse, Status> {
    let options = pb::HelloRequest { with_revoked_keys: true, ..Default::default() };
    send_hello(identity, channels, addr, timeout, options).await
}

async fn send_hello(
    identity: &Identity,
    channels: &Channels,
    addr: &str,
    timeout: Duration,
    options: pb::HelloRequest,
) -> Result<pb::HelloResponse, Status> {
    let channel = channels.get(addr, Purpose::Log).map_err(|e| Status::internal(e.to_string()))?;
    let request = pb::HelloRequest {
        bootstrap_digest: identity.digest.clone(),
        from_name: identity.node.name.clone(),
        from_node: identity.node_id,
        ..options
    };

    let mut client = peer_client(channel);
    match tokio::time::timeout(timeout, client.hello(request)).await {
        Ok(response) => {
            let response = response.inspect_err(|status| channels.close_after(addr, status))?.into_inner();
            // The responder does not advertise this address, so the connection may lead to the wrong process. Closing
            // it makes the next request resolve the name again.
            if response.node.as_ref().is_none_or(|node| node.peer_addr != addr) {
                channels.close(addr);
            }
            identity.record_peer_contact(response.node_id);
            Ok(response)
        }
        Err(_) => Err(Status::deadline_exceeded("the request timed out")),
    }
}
