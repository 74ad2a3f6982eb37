//! Connections to other members, one per address and purpose.
use std::{collections::HashMap, time::Duration};

use dm_failpoints::Safeguard;
use dm_net::Security;
use dm_proto::peer::peer_client::PeerClient;
use parking_lot::Mutex;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use super::MAX_MESSAGE;
use crate::Member;

/// The traffic that a connection carries. Separate connections keep a snapshot's flow control from delaying
/// heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// Log entries, votes, admission.
    Log,
    /// Heartbeats.
    Heartbeat,
    /// Snapshots.
    Snapshot,
}

/// The connect timeout, unless the lease is longer.
pub(crate) const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of cached connections. It keeps connections to outdated addresses from accumulating.
const MAX_OPEN_CHANNELS: usize = 128;

/// The open connections, and the addresses of the members.
#[derive(Debug)]
pub(crate) struct Channels {
    security: Security,
    connect_timeout: Duration,
    open: Mutex<HashMap<(String, Purpose), Channel>>,
    /// The addresses in the newest membership. openraft keeps its clients when only an address changes, so a client
    /// looks up the address here for each request.
    addresses: Mutex<HashMap<u64, String>>,
    /// Members that were found at a new address, as (address in the membership, actual address).
    moved: Mutex<HashMap<u64, (String, String)>>,
}

impl Channels {
    /// Creates an empty connection cache.
    pub(crate) fn new(security: Security, lease: Duration) -> Self {
        let connect_timeout = MIN_CONNECT_TIMEOUT.max(lease);
        Self {
            security,
            connect_timeout,
            open: Mutex::default(),
            addresses: Mutex::default(),
            moved: Mutex::default(),
        }
    }

    /// Updates the addresses from a new membership.
    pub(crate) fn set_members(&self, members: &[Member]) {
        let mut addresses = self.addresses.lock();
        *addresses = members.iter().map(|member| (member.id, member.peer_addr.clone())).collect();
        // A changed address in the membership supersedes a discovered address.
        let mut moved = self.moved.lock();
        moved.retain(|id, (from, _)| addresses.get(id) == Some(&*from));
    }

    /// Records that member `id`, which the membership lists at `from`, was found at `to`.
    pub(crate) fn record_move(&self, id: u64, from: &str, to: &str) {
        let mut moved = self.moved.lock();
        moved.insert(id, (from.to_owned(), to.to_owned()));
    }

    /// Returns the current address of a member, if it is in the newest membership.
    pub(crate) fn address(&self, id: u64) -> Option<String> {
        let known = self.addresses.lock().get(&id).cloned()?;
        let moved = self.moved.lock();
        let found = moved.get(&id).filter(|(from, _)| *from == known);
        Some(found.map_or(known, |(_, to)| to.clone()))
    }

    /// Closes the connections to `addr`, so that the next request resolves the name again. A connection that was opened
    /// while DNS was outdated leads to the wrong process, and stays healthy for ever.
    pub(crate) fn close(&self, addr: &str) {
        if Safeguard::Reconnect.is_enabled() {
            self.open.lock().retain(|(open, _), _| open != addr);
        }
    }

    /// Closes the connections to `addr` if `status` may come from another member, cluster or service.
    pub(crate) fn close_after(&self, addr: &str, status: &Status) {
        if matches!(
            status.code(),
            Code::FailedPrecondition | Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied
        ) {
            self.close(addr);
        }
    }

    /// Returns the channel to `addr`. It connects on first use and reconnects after a failure.
    pub(crate) fn get(&self, addr: &str, purpose: Purpose) -> Result<Channel, tonic::transport::Error> {
        let mut open = self.open.lock();
        let key = (addr.to_owned(), purpose);
        if let Some(channel) = open.get(&key) {
            return Ok(channel.clone());
        }

        let channel = Endpoint::from_shared(format!("http://{addr}"))?
            .connect_timeout(self.connect_timeout)
            .tcp_nodelay(true)
            .tcp_keepalive(Some(Duration::from_secs(5)))
            // Without keep-alive pings, a connection whose packets are dropped would look alive for ever.
            .http2_keep_alive_interval(Duration::from_secs(1))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(true);
        let channel = self.security.connect_lazy(channel);

        if open.len() >= MAX_OPEN_CHANNELS {
            open.clear();
        }
        open.insert(key, channel.clone());
        Ok(channel)
    }
}

/// Creates a peer service client on `channel`, with the message size limits set.
pub(crate) fn peer_client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_can_move_back_to_its_previous_address() {
        let channels = Channels::new(Security::default(), MIN_CONNECT_TIMEOUT);
        let set_members = |peer_addr: &str| {
            let (name, client_addr) = ("m1".to_owned(), String::new());
            channels.set_members(&[Member {
                id: 1,
                name,
                peer_addr: peer_addr.into(),
                client_addr,
                voter: true,
            }]);
        };
        set_members("a:1");
        channels.record_move(1, "a:1", "b:1");
        assert_eq!(channels.address(1).as_deref(), Some("b:1"));
        for now in ["b:1", "a:1"] {
            set_members(now);
            assert_eq!(channels.address(1).as_deref(), Some(now));
        }
    }
}
