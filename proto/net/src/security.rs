//! How a program proves who it is, and which other programs and people it accepts.
use std::{convert::Infallible, sync::Arc, time::Duration};

use dm_proto::{
    config::{Role, TlsConfig},
    error::Error,
};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{Caller, Peer, connector::Connector, credentials::Credentials, material::Material};

/// A program's certificates; clones share them. The default is a program without certificates, whose connections are not encrypted.
#[derive(Clone, Default)]
pub struct Security(Option<Arc<Credentials>>);

/// The state of the certificate, for monitoring.
#[derive(Clone, Copy, Debug)]
pub struct Health {
    /// When the certificate in use expires, since 1970.
    pub expires: Duration,
    /// The files have changed and can't be used, so that the former ones stay in use.
    pub stale: bool,
}

impl std::fmt::Debug for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Security").field(&self.config()).finish()
    }
}

impl Security {
    /// For a master or worker. The error is about the files.
    pub fn of_node(config: Option<&TlsConfig>) -> Result<Self, Error> {
        Self::load(config, true)
    }

    /// For a tool of a person.
    pub fn of_tool(config: Option<&TlsConfig>) -> Result<Self, Error> {
        Self::load(config, false)
    }

    fn load(config: Option<&TlsConfig>, serves: bool) -> Result<Self, Error> {
        let credentials = config.map(|config| Credentials::load(config, serves)).transpose()?;
        Ok(Self(credentials.map(Arc::new)))
    }

    /// Connects now.
    pub async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        #[cfg(feature = "simulation")]
        if let Some(dial) = crate::simulation::installed() {
            return endpoint.connect_with_connector(dial).await;
        }
        match &self.0 {
            Some(credentials) => endpoint.connect_with_connector(Connector(credentials.clone())).await,
            None => endpoint.connect().await,
        }
    }

    /// Connects when first used, and again whenever the connection broke.
    pub fn connect_lazy(&self, endpoint: Endpoint) -> Channel {
        #[cfg(feature = "simulation")]
        if let Some(dial) = crate::simulation::installed() {
            return endpoint.connect_with_connector_lazy(dial);
        }
        match &self.0 {
            Some(credentials) => endpoint.connect_with_connector_lazy(Connector(credentials.clone())),
            None => endpoint.connect_lazy(),
        }
    }

    /// The caller at the other end of an incoming connection.
    pub fn caller(&self, peer: &Peer) -> Result<Caller, Error> {
        Caller::of(peer, self.config())
    }

    /// Refuses everybody but masters and workers.
    pub fn only_nodes(&self, peer: Option<&Peer>) -> Result<(), Status> {
        if self.0.is_none() {
            return Ok(());
        }
        let peer = peer.ok_or_else(|| Status::unauthenticated("the connection has no known peer"))?;
        let caller = self.caller(peer).and_then(|c| c.must_be(Role::Node, "speaking to this port"));
        caller.map_err(|error| Status::unauthenticated(error.to_string()))
    }

    /// `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.0.is_some() { "https" } else { "http" }
    }

    /// `None` without TLS.
    pub fn health(&self) -> Option<Health> {
        let credentials = self.0.as_ref()?;
        Some(Health { expires: credentials.material().expires, stale: credentials.is_stale() })
    }

    pub(crate) fn config(&self) -> Option<&TlsConfig> {
        self.0.as_ref().map(|credentials| &credentials.config)
    }

    /// The TLS settings for the next connection.
    pub(crate) fn material(&self) -> Option<Arc<Material>> {
        self.0.as_ref().map(|credentials| credentials.material())
    }

    /// Follows changes of the certificate files while it is polled.
    pub async fn follow(&self) -> Infallible {
        match &self.0 {
            Some(credentials) => credentials.follow().await,
            None => std::future::pending().await,
        }
    }
}
