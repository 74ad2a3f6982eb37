//! How a program proves who it is, and which other programs and people it accepts.
use std::{convert::Infallible, sync::Arc, time::Duration};

use dm_proto::{
    config::{JoinTokenConfig, Role, TlsConfig},
    error::Error,
};
use http::HeaderMap;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};
use tracing::warn;

use crate::{
    Caller, Peer, PeerIdentity,
    connector::Connector,
    credentials::Credentials,
    join_token::JoinToken,
    material::Material,
    refusal,
    throttle::{host_of, is_due},
};

/// A program's certificates, or its join token; clones share them. The default is a program with neither, which lets everybody in.
#[derive(Clone, Default)]
pub struct Security(Option<Connector>);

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
        Ok(Self(credentials.map(Arc::new).map(Connector::Tls)))
    }

    /// The same with a join token, unless it has certificates: those say more. The error is about the file.
    pub fn with_join_token(self, config: Option<&JoinTokenConfig>) -> Result<Self, Error> {
        let token = config.map(JoinToken::load).transpose()?;
        Ok(Self(self.0.or(token.map(Arc::new).map(Connector::Token))))
    }

    /// Connects now.
    pub async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        #[cfg(feature = "simulation")]
        if let Some(dial) = crate::simulation::installed() {
            return endpoint.connect_with_connector(dial).await;
        }
        match &self.0 {
            Some(connector) => endpoint.connect_with_connector(connector.clone()).await,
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
            Some(connector) => endpoint.connect_with_connector_lazy(connector.clone()),
            None => endpoint.connect_lazy(),
        }
    }

    /// Who makes a request with these headers on an incoming connection.
    pub(crate) fn caller(&self, peer: &Peer, headers: &HeaderMap) -> Result<Caller, Error> {
        let caller = Caller::of(peer, self.config())?;
        match self.join_token() {
            Some(token) => token.judge(caller, peer, headers),
            None => Ok(caller),
        }
    }

    /// Refuses everybody but masters and workers. For a port that speaks only HTTP/2, with pings.
    pub fn only_nodes(&self, peer: Option<&Peer>) -> Result<(), Status> {
        let Some(peer) = peer else {
            let unknown = || Status::unauthenticated("the connection has no known peer");
            return if self.0.is_none() { Ok(()) } else { Err(unknown()) };
        };
        let caller = self.caller(peer, &HeaderMap::new());
        match caller.and_then(|caller| caller.must_be(Role::Node, "speaking to this port")) {
            Ok(()) => {
                self.admit_member(peer);
                Ok(())
            }
            Err(error) => Err(Status::unauthenticated(refusal(&peer.address, &error).message())),
        }
    }

    /// A master or worker is at the other end: its connection is kept however idle it is, and however full the port.
    pub(crate) fn admit_member(&self, peer: &Peer) {
        let Some(activity) = peer.activity.as_ref().filter(|activity| !activity.is_member()) else { return };
        activity.set_member();
        let excused =
            self.join_token().is_some_and(|token| token.optional) && peer.identity != PeerIdentity::JoinToken;
        if excused && is_due(host_of(&peer.address), "excused") {
            warn!(from = %peer.address, "a member shows no join token; it is let in because of `join-token-optional`");
        }
    }

    /// `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.credentials().is_some() { "https" } else { "http" }
    }

    /// `None` without TLS.
    pub fn health(&self) -> Option<Health> {
        let credentials = self.credentials()?;
        Some(Health { expires: credentials.material().expires, stale: credentials.is_stale() })
    }

    fn credentials(&self) -> Option<&Arc<Credentials>> {
        match &self.0 {
            Some(Connector::Tls(credentials)) => Some(credentials),
            Some(Connector::Token(_)) | None => None,
        }
    }

    pub(crate) fn join_token(&self) -> Option<&JoinToken> {
        match &self.0 {
            Some(Connector::Token(token)) => Some(token),
            Some(Connector::Tls(_)) | None => None,
        }
    }

    pub(crate) fn config(&self) -> Option<&TlsConfig> {
        self.credentials().map(|credentials| &credentials.config)
    }

    /// The TLS settings for the next connection.
    pub(crate) fn material(&self) -> Option<Arc<Material>> {
        self.credentials().map(|credentials| credentials.material())
    }

    /// Follows changes of the certificate files while it is polled.
    pub async fn follow(&self) -> Infallible {
        match self.credentials() {
            Some(credentials) => credentials.follow().await,
            None => std::future::pending().await,
        }
    }
}
