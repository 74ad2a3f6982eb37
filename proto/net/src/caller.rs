//! The identity and role of the client of a connection.
use std::{net::SocketAddr, sync::Arc};

use dm_proto::{
    config::{Role, TlsConfig},
    error::{Code, Error},
    metadata::{CALLER, CALLER_ROLE},
};
use http::HeaderMap;

use crate::activity::Activity;

/// How the client of an incoming connection authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerIdentity {
    /// The client did not authenticate, and this process does not use TLS.
    TlsOff,
    /// The client completed the join token handshake.
    JoinToken,
    /// The client connected to a TLS port without TLS.
    Unencrypted,
    /// The client uses TLS but has no certificate.
    NoCertificate,
    /// The client presented a certificate with this common name, signed by the CA.
    Name(String),
}

/// The client of an incoming connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `host:port`.
    pub address: String,
    pub identity: PeerIdentity,
    /// Set if a [`Listener`](crate::Listener) accepted the connection.
    pub(crate) activity: Option<Arc<Activity>>,
}

impl From<SocketAddr> for Peer {
    fn from(address: SocketAddr) -> Self {
        address.to_string().into()
    }
}

impl From<String> for Peer {
    fn from(address: String) -> Self {
        Self { address, identity: PeerIdentity::TlsOff, activity: None }
    }
}

/// The identity and role behind a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The common name of the caller's certificate, or its address if TLS is not used.
    pub name: String,
    pub role: Role,
    /// Set if a missing or wrong join token limits the caller to the viewer role. The text is used in errors.
    pub lacks_token: Option<&'static str>,
}

impl Default for Caller {
    /// Returns a caller that represents this process.
    fn default() -> Self {
        Self::new(String::new(), Role::Node)
    }
}

impl Caller {
    fn new(name: String, role: Role) -> Self {
        Self { name, role, lacks_token: None }
    }

    /// Determines the caller's name and role from its connection. Fails if the TLS settings do not allow the
    /// peer. Without TLS, every peer gets [`Role::Node`]; the join token is checked separately.
    pub fn from_peer(peer: &Peer, tls: Option<&TlsConfig>) -> Result<Self, Error> {
        let address = &peer.address;
        let rejected = |reason: String| Err(Code::CallerNotLetIn.error(reason));
        match (&peer.identity, tls) {
            (PeerIdentity::TlsOff | PeerIdentity::JoinToken, None) => {
                Ok(Self::new(address.clone(), Role::Node))
            }
            (PeerIdentity::Name(name), Some(tls)) => match tls.role(name) {
                Some(role) => Ok(Self::new(name.escape_default().to_string(), role)),
                None => rejected(format!(
                    "the certificate's common name `{name}` is not in `cert-allowed-cn` or `[roles]`"
                )),
            },
            (PeerIdentity::NoCertificate, _) => {
                rejected(format!("{address} presented no client certificate"))
            }
            (
                PeerIdentity::Unencrypted
                | PeerIdentity::TlsOff
                | PeerIdentity::JoinToken
                | PeerIdentity::Name(_),
                _,
            ) => rejected(format!("this port requires TLS, but {address} connected without it")),
        }
    }

    /// Fails unless the caller has at least the role `needed`. `operation` names the request in the error.
    pub fn require_role(&self, needed: Role, operation: &str) -> Result<(), Error> {
        if self.role >= needed {
            return Ok(());
        }
        if let Some(token_problem) = self.lacks_token {
            return Err(Code::JoinTokenRefused.error(format!(
                "{} {token_problem}, but {operation} requires the cluster's token",
                self.name
            )));
        }

        let has = self.role.as_str();
        let needs = needed.as_str();
        Err(Code::RoleTooLow
            .error(format!("`{}` has the role {has}, but {operation} requires {needs}", self.name)))
    }

    /// Returns the original caller named in `headers` if `self` is a master or worker that forwarded the
    /// request. Otherwise returns `self`.
    #[must_use]
    pub fn on_behalf_of(self, headers: &HeaderMap) -> Self {
        let text = |key: &str| headers.get(key).and_then(|value| value.to_str().ok());
        match (self.role, text(CALLER), text(CALLER_ROLE).and_then(Role::parse)) {
            (Role::Node, Some(name), Some(role)) => Self::new(name.to_owned(), role),
            _ => self,
        }
    }

    /// Returns the headers that identify this caller in a forwarded request.
    pub fn headers(&self) -> [(&'static str, String); 2] {
        [(CALLER, self.name.clone()), (CALLER_ROLE, self.role.as_str().to_owned())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(caller: &Caller) -> HeaderMap {
        caller.headers().into_iter().map(|(k, v)| (k.parse().unwrap(), v.parse().unwrap())).collect()
    }

    #[test]
    fn only_a_node_names_another_caller() {
        let eve = Caller::new("eve".into(), Role::Viewer);
        let ada = Caller::new("ada".into(), Role::Admin);
        assert_eq!(Caller::default().on_behalf_of(&headers(&eve)), eve);
        assert_eq!(eve.clone().on_behalf_of(&headers(&ada)), eve);
        assert_eq!(Caller::default().on_behalf_of(&HeaderMap::new()), Caller::default());
        let rejected = eve.require_role(Role::Operator, "start-task").unwrap_err();
        assert!(
            rejected.message.contains("`eve` has the role viewer, but start-task requires operator"),
            "{rejected}"
        );
    }
}
