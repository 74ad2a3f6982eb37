//! Finds out which key each master and worker uses, and which access rules it applies.
use std::{fmt, time::Duration};

use dm_proto::pb::AccessFacts;

use crate::{
    api::doctor::requests::{query_master, query_worker},
    context::LeaderContext,
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// A master or a worker.
pub(super) struct ClusterMember {
    pub name: String,
    /// `None` for a worker.
    pub master: Option<dm_consensus::Member>,
    /// The port through which the member does its work: a master's peer port, or a worker's only port.
    address: String,
}

impl fmt::Display for ClusterMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.master.is_some() { "master" } else { "worker" }, self.name)
    }
}

impl ClusterMember {
    /// Returns all masters, and then all workers.
    pub(super) fn list(ctx: &LeaderContext) -> Vec<Self> {
        let masters = ctx.node.consensus.members().into_iter().map(|member| Self {
            name: member.name.clone(),
            address: member.peer_addr.clone(),
            master: Some(member),
        });
        let workers = ctx.state(dm_state::State::worker_addresses).into_iter();
        masters.chain(workers.map(|(name, address)| Self { name, master: None, address })).collect()
    }

    /// Returns the key that the member presents now, or `None` if it does not complete a handshake.
    pub(super) async fn key(&self, ctx: &LeaderContext) -> Option<String> {
        let security = &ctx.node.settings.security;
        // The leader need not be able to reach its own address.
        if self.is_leader(ctx) {
            return security.own_key();
        }
        tokio::time::timeout(HANDSHAKE_TIMEOUT, security.server_key(&self.address)).await.ok()?.ok()
    }

    /// Returns the member's access rules, or `None` if it runs an earlier version. Fails if it does not respond.
    pub(super) async fn access_facts(&self, ctx: &LeaderContext) -> Result<Option<AccessFacts>, String> {
        if self.is_leader(ctx) {
            return Ok(ctx.node.settings.security.access_facts());
        }
        let response = match &self.master {
            Some(master) => query_master(ctx, &self.name, &master.client_addr).await?,
            None => query_worker(ctx, &self.name).await?,
        };
        Ok(response.facts.and_then(|facts| facts.access))
    }

    fn is_leader(&self, ctx: &LeaderContext) -> bool {
        self.master.as_ref().is_some_and(|master| master.id == ctx.node.consensus.node_id())
    }
}
