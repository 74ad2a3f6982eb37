//! Reports which voters this member can reach, for the operator of a cluster that has no leader.
use std::time::Duration;

use futures::future::join_all;

use super::Consensus;
use crate::{Machine, Member, network};

/// The state of this member's contact with another voter.
#[derive(Debug, Clone)]
pub struct PeerProbe {
    /// The other voter.
    pub member: Member,
    /// Whether the voter has responded to the probe.
    pub reachable: bool,
    /// The time since the voter's last message to this process. Followers exchange no messages, so this can be
    /// long or `None` for a voter that has only just failed.
    pub heard_ago: Option<Duration>,
}

impl<M: Machine> Consensus<M> {
    /// Probes the other voters concurrently, each for at most `timeout`.
    pub async fn probe_voters(&self, timeout: Duration) -> Vec<PeerProbe> {
        let others = self.members().into_iter().filter(|member| member.voter && member.id != self.node_id());
        join_all(others.map(|member| self.probe(member, timeout))).await
    }

    async fn probe(&self, member: Member, timeout: Duration) -> PeerProbe {
        let (identity, channels) = (&self.inner.identity, &self.inner.channels);
        let address = channels.address(member.id).unwrap_or_else(|| member.peer_addr.clone());
        let response = network::hello(identity, channels, &address, timeout).await;
        let reachable = response.is_ok_and(|hello| hello.node_id == member.id);
        PeerProbe { reachable, heard_ago: identity.peer_heard_ago(member.id), member }
    }

    /// Returns the time since this process last followed a leader, or led with a majority.
    pub fn leader_seen_ago(&self) -> Option<Duration> {
        self.inner.identity.leader_seen_ago()
    }
}
