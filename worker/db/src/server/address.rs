//! Finds out where an address leads now. A DNS name or a proxy moves only new connections, so an open connection cannot
//! show that.

use std::time::Duration;

use dm_dial::ServerIdentity;
use dm_proto::{
    config::Endpoint,
    error::{Code, Scope},
};
use futures::future::BoxFuture;
use tracing::debug;

use super::ServerInfo;
use crate::{
    connection::{self, QueryTimeout},
    failure::{Failure, server_role},
};

/// How often a long-running reader or writer checks its address.
pub const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of connections that must all reach another server before an address counts as moved. One is not enough,
/// because a load balancer alternates between servers.
const SAMPLES: usize = 4;

impl ServerInfo {
    /// Describes the server to which a new connection leads.
    pub fn at(address: &Endpoint, scope: Scope) -> BoxFuture<'_, Result<Self, Failure>> {
        Box::pin(async move {
            let name = format!("the {}", server_role(scope));
            let mut conn = connection::connect(address, scope, &name).await?;
            let reading = async {
                let server = Self::read(&mut conn).await?;
                conn.disconnect().await?;
                Ok(server)
            };
            QueryTimeout::new(scope, TIMEOUT)
                .query(&format!("cannot read the settings of {name}"), reading)
                .await
        })
    }

    /// Describes the `expected` server if the address still leads to it, and otherwise the server that has replaced it.
    pub async fn locate(
        address: &Endpoint,
        scope: Scope,
        expected: &ServerIdentity,
    ) -> Result<Self, Failure> {
        for _ in 1..SAMPLES {
            let server = Self::at(address, scope).await?;
            if server.is(expected) {
                return Ok(server);
            }
        }
        Self::at(address, scope).await
    }

    /// Returns whether this is the `expected` server. The nodes of a TiDB cluster are interchangeable, so the result is
    /// always true for TiDB.
    pub fn is(&self, expected: &ServerIdentity) -> bool {
        self.is_tidb() || self.server().text == expected.text
    }

    /// Returns whether this server and `other` accept writes for the same cluster.
    pub fn is_peer_of(&self, other: &Self) -> bool {
        let names = ["wsrep_cluster_state_uuid", "group_replication_group_name"];
        self.has_writable_peers() && names.iter().all(|name| self.variable(name) == other.variable(name))
    }

    /// Returns the error for an address that has moved to this server.
    pub fn moved_failure(&self, address: &Endpoint, scope: Scope) -> Failure {
        let message = format!(
            "{}:{} leads to another server now: {}:{} with server_id {}",
            address.host,
            address.port,
            self.variable("hostname"),
            self.variable("port"),
            self.server_id
        );
        Failure::new(Code::ServerMoved, message).scope(scope)
    }

    /// Waits until the address of this source leads to another server.
    pub async fn wait_for_move(&self, address: &Endpoint) -> Failure {
        let expected = self.server();
        loop {
            tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
            match Self::locate(address, Scope::Upstream, &expected).await {
                Ok(server) if !server.is(&expected) => return server.moved_failure(address, Scope::Upstream),
                Ok(_) => {}
                Err(error) => debug!(%error, "cannot check where the source's address leads"),
            }
        }
    }
}
