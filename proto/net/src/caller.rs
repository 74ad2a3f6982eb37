//! Who is at the other end of a connection, and what it may do.
use std::{net::SocketAddr, sync::Arc};

use dm_proto::{
    config::{Role, TlsConfig},
    error::{Code, Error},
    metadata::{CALLER, CALLER_ROLE},
};
use http::HeaderMap;

use crate::activity::Activity;

/// How the other end of an incoming connection has identified itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerIdentity {
    /// Not at all, because this program has no certificates.
    TlsOff,
    /// Without TLS, by the join token.
    JoinToken,
    /// The connection is not encrypted.
    Unencrypted,
    /// Over TLS, without a certificate.
    NoCertificate,
    /// With a certificate that the CA has signed; this is its common name.
    Name(String),
}

/// The other end of an incoming connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `host:port`.
    pub address: String,
    /// Who it is.
    pub identity: PeerIdentity,
    /// Where the connection comes from a [`Listener`](crate::Listener).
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

/// Who makes a request, and what it may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Common name of its certificate; without TLS its address.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Where it is a viewer for want of the join token: what it has shown.
    pub lacks_token: Option<&'static str>,
}

impl Default for Caller {
    /// This program itself.
    fn default() -> Self {
        Self::new(String::new(), Role::Node)
    }
}

impl Caller {
    fn new(name: String, role: Role) -> Self {
        Self { name, role, lacks_token: None }
    }

    /// The caller behind a connection, for a program with these settings. The error says why it is not accepted.
    pub fn of(peer: &Peer, tls: Option<&TlsConfig>) -> Result<Self, Error> {
        let address = &peer.address;
        let refused = |why: String| Err(Code::CallerNotLetIn.error(why));
        match (&peer.identity, tls) {
            (PeerIdentity::TlsOff | PeerIdentity::JoinToken, None) => {
                Ok(Self::new(address.clone(), Role::Node))
            }
            (PeerIdentity::Name(name), Some(tls)) => match tls.role(name) {
                Some(role) => Ok(Self::new(name.escape_default().to_string(), role)),
                None => refused(format!(
                    "the certificate's common name `{name}` is not in `cert-allowed-cn`, and holds no role"
                )),
            },
            (PeerIdentity::NoCertificate, _) => refused(format!("{address} shows no client certificate")),
            (
                PeerIdentity::Unencrypted
                | PeerIdentity::TlsOff
                | PeerIdentity::JoinToken
                | PeerIdentity::Name(_),
                _,
            ) => refused(format!("this port speaks TLS, and {address} does not")),
        }
    }

    /// Refuses a command that needs a higher role. `what` is its name.
    pub fn must_be(&self, needed: Role, what: &str) -> Result<(), Error> {
        if self.role >= needed {
            return Ok(());
        }
        if let Some(lacks) = self.lacks_token {
            return Err(Code::JoinTokenRefused
                .error(format!("{} {lacks}, and {what} needs the cluster's", self.name)));
        }
        let (has, needs) = (self.role.as_str(), needed.as_str());
        Err(Code::RoleTooLow.error(format!("`{}` has the role {has}, and {what} needs {needs}", self.name)))
    }

    /// The caller for whom a master forwards the request. Only nodes may name another caller.
    #[must_use]
    pub fn on_behalf_of(self, headers: &HeaderMap) -> Self {
        let text = |key: &str| headers.get(key).and_then(|value| value.to_str().ok());
        match (self.role, text(CALLER), text(CALLER_ROLE).and_then(Role::parse)) {
            (Role::Node, Some(name), Some(role)) => Self::new(name.to_owned(), role),
            _ => self,
        }
    }

    /// Headers that name the caller when a master forwards its request.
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
        let refused = eve.must_be(Role::Operator, "start-task").unwrap_err();
        assert!(
            refused.message.contains("`eve` has the role viewer, and start-task needs operator"),
            "{refused}"
        );
    }
}
