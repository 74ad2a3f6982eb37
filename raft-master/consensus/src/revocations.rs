//! Keeps the keys that this member rejects up to date.
//!
//! They come from the applied state. A member that has been down or cut off lacks the latest ones, and a revoked master
//! could pose as its leader and keep it from ever getting them. So a member also asks the others: before it serves
//! anything, and for as long as it has no leader. Members report only committed revocations, and none is ever undone.
use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::{Raft, async_runtime::watch::WatchReceiver};

use crate::{
    ConsensusConfig, Machine, Member,
    identity::Identity,
    leadership,
    network::{Channels, hello_with_revoked_keys},
    state::AppliedState,
    types::TypeConfig,
};

/// How often a member without a leader asks the others.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Passes revoked keys to this member's [`dm_net::Security`].
pub(crate) struct Revocations<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub state: AppliedState<M>,
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    pub config: ConsensusConfig,
}

impl<M: Machine> Revocations<M> {
    /// Rejects the keys that the applied state lists.
    pub(crate) fn enforce_applied(&self) {
        self.state.with(|machine, _| self.config.security.revoke_keys(machine.revoked_keys()));
    }

    /// Rejects the keys that any other member of this cluster rejects. A member that does not respond is skipped,
    /// because a master must start without a quorum.
    pub(crate) async fn ask_other_members(&self) {
        if self.config.security.config().is_none() {
            return;
        }
        let mut others = leadership::members(&self.raft.metrics().borrow_watched());
        others.retain(|member| member.id != self.identity.node_id);
        join_all(others.iter().map(|member| self.ask(member))).await;
    }

    async fn ask(&self, member: &Member) {
        let address = self.channels.address(member.id).unwrap_or_else(|| member.peer_addr.clone());
        let timeout = self.config.peer_timeout;
        if let Ok(hello) = hello_with_revoked_keys(&self.identity, &self.channels, &address, timeout).await
            && self.identity.cluster_id().is_some_and(|own| own == hello.cluster_id)
        {
            self.config.security.revoke_keys(&hello.revoked_keys);
        }
    }

    /// Follows the applied state, and the other members while there is no leader, until it is cancelled.
    pub(crate) async fn follow(self) {
        tokio::join!(self.follow_applied_state(), self.ask_while_without_leader());
    }

    async fn follow_applied_state(&self) {
        let mut applied = self.state.applied();
        loop {
            self.enforce_applied();
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    async fn ask_while_without_leader(&self) {
        loop {
            tokio::time::sleep(ASK_INTERVAL).await;
            if self.identity.leader_seen_ago().is_none_or(|ago| ago > ASK_INTERVAL) {
                self.ask_other_members().await;
            }
        }
    }
}
