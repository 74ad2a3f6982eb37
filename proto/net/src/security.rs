//! The credentials of a process, and the checks that it applies to its peers.
use std::{path::Path, sync::Arc, time::Duration};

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
    Caller, ExpectedWorker, Peer, PeerIdentity,
    connector::Connector,
    credentials::Credentials,
    join_token::JoinToken,
    log_throttle::{host_of, should_log},
    reject_request,
    tls_context::TlsContext,
};

/// The certificates or the join token of a process, shared between clones. The default has neither and
/// accepts every caller.
#[derive(Clone, Default)]
pub struct Security(Option<Connector>);

/// The state of the certificate, for monitoring.
#[derive(Clone, Copy, Debug)]
pub struct CertificateStatus {
    /// When the first certificate of the current chain expires, as time since the Unix epoch.
    pub expires: Duration,
    /// Whether the files have become invalid, so that the previous certificates remain in use.
    pub stale: bool,
}

impl std::fmt::Debug for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Security").field(&self.config()).finish()
    }
}

impl Security {
    /// Loads the certificates of a master or worker. Fails if the files are unreadable or invalid.
    pub fn for_node(config: Option<&TlsConfig>) -> Result<Self, Error> {
        Self::load(config, true)
    }

    /// Loads the certificates of a client such as dmctl, which need not be valid for a server.
    pub fn for_client(config: Option<&TlsConfig>) -> Result<Self, Error> {
        Self::load(config, false)
    }

    fn load(config: Option<&TlsConfig>, is_server: bool) -> Result<Self, Error> {
        let credentials = config.map(|config| Credentials::load(config, is_server)).transpose()?;
        Ok(Self(credentials.map(|credentials| Connector::Tls(Arc::new(credentials), None))))
    }

    /// Loads the join token, which is used only if there are no certificates. Fails if the token file is
    /// unreadable or invalid.
    pub fn with_join_token(self, config: Option<&JoinTokenConfig>) -> Result<Self, Error> {
        let token = config.map(JoinToken::load).transpose()?;
        Ok(Self(self.0.or(token.map(Arc::new).map(Connector::Token))))
    }

    /// Returns these credentials for connections to `worker`, which may have a worker-only certificate. All other
    /// connections reject such a certificate.
    #[must_use]
    pub fn towards(&self, worker: &Arc<ExpectedWorker>) -> Self {
        let mut security = self.clone();
        if let Some(Connector::Tls(_, expected)) = &mut security.0 {
            *expected = Some(Arc::clone(worker));
        }
        security
    }

    /// Opens a gRPC channel with this process's credentials.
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

    /// Returns a gRPC channel that connects on first use and reconnects after a failure.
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

    /// Authenticates a request by its connection and headers, and returns the caller.
    pub(crate) fn caller(&self, peer: &Peer, headers: &HeaderMap) -> Result<Caller, Error> {
        // The revocation comes first, because it is the better explanation for a name that has lost its role too.
        if let (Some(credentials), PeerIdentity::Certificate(subject)) = (self.credentials(), &peer.identity)
        {
            credentials
                .access
                .borrow()
                .check_keys(&subject.common_name, std::slice::from_ref(&subject.key))?;
        }

        let caller = Caller::from_peer(peer, self.config().as_deref())?;
        match self.join_token() {
            Some(token) => token.authorize(caller, peer, headers),
            None => Ok(caller),
        }
    }

    /// Rejects every peer that is not a master or worker. With neither TLS nor a required join token, every
    /// peer counts as one. Use it only on an HTTP/2 port with pings, because it exempts the connection from
    /// the idle timeout.
    pub fn require_node(&self, peer: Option<&Peer>) -> Result<(), Status> {
        let Some(peer) = peer else {
            let unknown = || Status::unauthenticated("the connection has no known peer");
            return if self.0.is_none() { Ok(()) } else { Err(unknown()) };
        };

        let caller = self.caller(peer, &HeaderMap::new());
        match caller.and_then(|caller| caller.require_role(Role::Node, "access to this port")) {
            Ok(()) => {
                self.admit_member(peer);
                Ok(())
            }
            Err(error) => Err(Status::unauthenticated(reject_request(&peer.address, &error).message())),
        }
    }

    /// Exempts the connection of a master or worker from the idle timeout and from eviction.
    pub(crate) fn admit_member(&self, peer: &Peer) {
        let Some(activity) = &peer.activity else { return };
        if activity.is_member() {
            return;
        }
        activity.set_member();

        let lacks_token =
            self.join_token().is_some_and(|token| token.optional) && peer.identity != PeerIdentity::JoinToken;
        if lacks_token && should_log(host_of(&peer.address), "excused") {
            warn!(from = %peer.address, "accepted a member without a join token because `join-token-optional` is set");
        }
    }

    /// Returns whether a caller without the join token may only read.
    pub fn requires_join_token(&self) -> bool {
        self.join_token().is_some_and(|token| !token.optional)
    }

    /// Returns `https` if TLS is configured, otherwise `http`.
    pub fn scheme(&self) -> &'static str {
        if self.credentials().is_some() { "https" } else { "http" }
    }

    /// Returns the expiry and reload status of the certificate, or `None` without TLS.
    pub fn certificate_status(&self) -> Option<CertificateStatus> {
        let credentials = self.credentials()?;
        Some(CertificateStatus { expires: credentials.tls_context().expires, stale: credentials.is_stale() })
    }

    pub(crate) fn credentials(&self) -> Option<&Arc<Credentials>> {
        match &self.0 {
            Some(Connector::Tls(credentials, _)) => Some(credentials),
            Some(Connector::Token(_)) | None => None,
        }
    }

    pub(crate) fn join_token(&self) -> Option<&JoinToken> {
        match &self.0 {
            Some(Connector::Token(token)) => Some(token),
            Some(Connector::Tls(..)) | None => None,
        }
    }

    /// Returns the TLS settings with the current grants, or `None` without TLS.
    pub fn config(&self) -> Option<Arc<TlsConfig>> {
        self.credentials().map(|credentials| credentials.config())
    }

    /// Returns the TLS configuration for a new connection, or `None` without TLS.
    pub(crate) fn tls_context(&self) -> Option<Arc<TlsContext>> {
        self.credentials().map(|credentials| credentials.tls_context())
    }

    /// Makes [`Self::watch_certificates`] reload the grants too, with `read_config`. That happens only if the
    /// configuration is in a regular `file`, because a pipe cannot be read again.
    pub fn reload_grants_from(
        &self,
        file: Option<&Path>,
        read_config: impl Fn() -> Result<Option<TlsConfig>, Error> + Send + Sync + 'static,
    ) {
        if let Some(credentials) = self.credentials()
            && file.is_some_and(Path::is_file)
        {
            credentials.config_reader.get_or_init(|| Box::new(read_config));
        }
    }

    /// Reloads the certificate files whenever they change. Never returns.
    pub async fn watch_certificates(&self) -> ! {
        match self.credentials() {
            Some(credentials) => credentials.watch_files().await,
            None => std::future::pending().await,
        }
    }
}
