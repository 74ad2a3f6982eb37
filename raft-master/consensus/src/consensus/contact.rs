//! Reports which members this member can reach, and exchanges their health.
use std::time::Duration;

use dm_proto::peer::{HelloResponse, MasterHealth};
use futures::future::join_all;

use super::Consensus;
use crate::{Machine, MasterRejection, Member, Rejection, network};

/// The state of this member's contact with another member.
#[derive(Debug, Clone)]
pub struct PeerProbe {
    /// The other member.
    pub member: Member,
    /// The response, unless the member is unreachable.
    pub response: Option<HelloResponse>,
    /// The time since the member's last message to this process. Followers exchange no messages, so this can be
    /// long or `None` for a member that has only just failed.
    pub heard_ago: Option<Duration>,
}

impl<M: Machine> Consensus<M> {
    /// Probes the other members concurrently, each for at most `timeout`.
    pub async fn probe_members(&self, timeout: Duration) -> Vec<PeerProbe> {
        let others = self.members().into_iter().filter(|member| member.id != self.node_id());
        join_all(others.map(|member| self.probe(member, timeout))).await
    }

    async fn probe(&self, member: Member, timeout: Duration) -> PeerProbe {
        let identity = &self.inner.identity;
        let channels = &self.inner.channels;
        let address = channels.address(member.id).unwrap_or_else(|| member.peer_addr.clone());
        let response = network::hello_with_health(identity, channels, &address, timeout).await;
        if let Ok(hello) = &response {
            self.notice_other_cluster(&member, hello);
        }

        let response = response.ok().filter(|hello| hello.node_id == member.id);
        PeerProbe { response, heard_ago: identity.peer_heard_ago(member.id), member }
    }

    /// Records a master that has lost its data, and has founded another cluster under the member's name and address.
    fn notice_other_cluster(&self, member: &Member, hello: &HelloResponse) {
        let has_same_name = hello.node.as_ref().is_some_and(|node| node.name == member.name);
        let is_foreign = hello.initialized && self.cluster_id().is_some_and(|own| own != hello.cluster_id);
        if has_same_name && is_foreign {
            let reason = MasterRejection::OtherCluster(hello.cluster_id.clone());
            self.inner.identity.rejected.record(&member.name, &member.client_addr, reason);
        }
    }

    /// Returns the running masters that this member has turned away in the last seconds.
    pub fn rejected_masters(&self) -> Vec<Rejection<MasterRejection>> {
        self.inner.identity.rejected.list()
    }

    /// Sets the health that the other members receive when they probe this member.
    pub fn publish_health(&self, health: MasterHealth) {
        self.inner.health.send_replace(Some(health));
    }

    /// Returns the health that was last published.
    pub fn health(&self) -> Option<MasterHealth> {
        self.inner.health.borrow().clone()
    }

    /// Returns how often a follower of this process has returned without entries that it had acknowledged.
    pub fn log_reversions(&self) -> u64 {
        self.inner.peers.reversions()
    }

    /// Returns the time since this process last followed a leader, or led with a majority.
    pub fn leader_seen_ago(&self) -> Option<Duration> {
        self.inner.identity.leader_seen_ago()
    }
}
