//! The identity and role of the client of a connection.
use std::{net::SocketAddr, sync::Arc};

use dm_proto::{
    config::{Role, TlsConfig},
    error::{Code, Error},
    metadata::{CALLER, CALLER_KEYS, CALLER_ROLE, CALLER_WORKER_HOSTS},
};
use http::HeaderMap;

use crate::{Subject, activity::Activity, worker_only};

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
    /// The client presented a certificate that the CA has signed.
    Certificate(Arc<Subject>),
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
    /// The common name of the caller's certificate, or its address if TLS is not used. Members share a common name,
    /// so theirs is followed by `@` and their host.
    pub name: String,
    pub role: Role,
    /// Set if a missing or wrong join token limits the caller to the viewer role. The text is used in errors.
    pub lacks_token: Option<&'static str>,
    /// The host names in a worker-only certificate. It is empty for every other caller.
    pub(crate) worker_hosts: Vec<String>,
    /// The key of the caller's certificate, then those of the masters that have forwarded the request. A member can
    /// claim to forward for anybody, so its own key always stays in the list.
    pub keys: Vec<String>,
}

impl Default for Caller {
    /// Returns a caller that represents this process.
    fn default() -> Self {
        Self::new(String::new(), Role::Node)
    }
}

impl Caller {
    fn new(name: String, role: Role) -> Self {
        Self { name, role, lacks_token: None, worker_hosts: Vec::new(), keys: Vec::new() }
    }

    /// Returns a caller with this process's privileges, whose requests still fail if the key of `self` is revoked.
    #[must_use]
    pub fn with_own_privileges(&self) -> Self {
        Self { keys: self.keys.clone(), ..Self::default() }
    }

    /// Returns the holder of a certificate, who has connected from `address`.
    fn from_certificate(subject: &Subject, role: Role, address: &str) -> Self {
        let mut caller = Self::new(subject.common_name.escape_default().to_string(), role);
        caller.keys.push(subject.key.clone());

        // Without `cert-allowed-cn`, users have a member's role too, but their names identify them.
        if matches!(role, Role::Node | Role::Worker) && subject.can_serve {
            let ip = address.parse::<SocketAddr>().map(|address| address.ip().to_string());
            let host = subject.host().or(ip.as_deref().ok()).unwrap_or(address);
            caller.name = format!("{}@{host}", caller.name);
        }
        if role == Role::Worker {
            caller.worker_hosts.clone_from(&subject.hosts);
        }
        caller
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
            (PeerIdentity::Certificate(subject), Some(tls)) => match tls.role(&subject.common_name) {
                Some(role) => Ok(Self::from_certificate(subject, role, address)),
                None => rejected(format!(
                    "the certificate's common name `{}` is not in `cert-allowed-cn` or `[roles]`",
                    subject.common_name
                )),
            },
            (PeerIdentity::NoCertificate, _) => {
                rejected(format!("{address} presented no client certificate"))
            }
            (
                PeerIdentity::Unencrypted
                | PeerIdentity::TlsOff
                | PeerIdentity::JoinToken
                | PeerIdentity::Certificate(_),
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
        let error = Code::RoleTooLow
            .error(format!("`{}` has the role {has}, but {operation} requires {needs}", self.name));
        if self.role == Role::Worker {
            return Err(error.with_workaround(
                "A worker-only certificate serves only its dm-worker. Use the certificate of a user.",
            ));
        }
        Err(error)
    }

    /// Fails unless the caller may register the worker `name` at `address`. `operation` names the request in the error.
    pub fn require_worker(&self, name: &str, address: &str, operation: &str) -> Result<(), Error> {
        if self.role == Role::Worker {
            return worker_only::check_registration(&self.worker_hosts, name, address);
        }
        self.require_role(Role::Node, operation)
    }

    /// Returns whether the caller may learn which sources `worker` has.
    pub fn may_see_worker(&self, worker: &str) -> bool {
        self.role >= Role::Viewer || worker_only::names_worker(&self.worker_hosts, worker)
    }

    /// Returns the original caller named in `headers` if `self` is a master that forwarded the
    /// request. Otherwise returns `self`.
    #[must_use]
    pub fn on_behalf_of(self, headers: &HeaderMap) -> Self {
        let text = |key: &str| headers.get(key).and_then(|value| value.to_str().ok());
        let (Role::Node, Some(name)) = (self.role, text(CALLER)) else { return self };
        // Masters up to 0.4.0 send no keys.
        let forwarded_keys = text(CALLER_KEYS).unwrap_or_default().split_terminator(',');
        let keys = forwarded_keys.map(str::to_owned).chain(self.keys).collect();

        if let Some(hosts) = text(CALLER_WORKER_HOSTS) {
            let worker_hosts = hosts.split_terminator(',').map(str::to_owned).collect();
            return Self { worker_hosts, keys, ..Self::new(name.to_owned(), Role::Worker) };
        }
        // A role of a later release gets the least access, and not that of the master that has forwarded it.
        let role = text(CALLER_ROLE).and_then(Role::parse).unwrap_or(Role::Worker);
        Self { keys, ..Self::new(name.to_owned(), role) }
    }

    /// Returns the headers that identify this caller in a forwarded request.
    pub fn headers(&self) -> Vec<(&'static str, String)> {
        // Releases up to 0.4.0 run a request with an unknown role as the forwarding master's own. So a worker is
        // forwarded as a viewer, and a further header lowers that role.
        let role = self.role.max(Role::Viewer);
        let mut headers = vec![(CALLER, self.name.clone()), (CALLER_ROLE, role.as_str().to_owned())];
        headers.push((CALLER_KEYS, self.keys.join(",")));
        if self.role == Role::Worker {
            headers.push((CALLER_WORKER_HOSTS, self.worker_hosts.join(",")));
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(caller: &Caller) -> HeaderMap {
        caller.headers().into_iter().map(|(k, v)| (k.parse().unwrap(), v.parse().unwrap())).collect()
    }

    fn holder(common_name: &str, role: Role, hosts: &[&str]) -> Caller {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        let subject =
            Subject { common_name: common_name.to_owned(), hosts, can_serve: true, key: "k".to_owned() };
        Caller::from_certificate(&subject, role, "[fd00::7]:4000")
    }

    #[test]
    fn a_member_is_named_by_its_own_host_or_else_by_its_address() {
        let name = |hosts| holder("dm", Role::Node, hosts).name;
        assert_eq!(name(&["dm2", "localhost", "lb"]), "dm@dm2");
        assert_eq!(name(&["dm2"]), "dm@dm2");
        for shared in [&[][..], &["dm1", "dm2"], &["localhost"], &["*.pods"]] {
            assert_eq!(name(shared), "dm@fd00::7");
        }
        assert_eq!(holder("ada", Role::Admin, &["laptop"]).name, "ada");
    }

    #[test]
    fn forwarding_never_raises_a_role() {
        for hosts in [&["w1", "10.0.0.1"][..], &[]] {
            let worker = holder("dm:worker-only", Role::Worker, hosts);
            assert_eq!(Caller::default().on_behalf_of(&headers(&worker)), worker);
            assert_eq!(worker.clone().on_behalf_of(&headers(&Caller::default())), worker);
        }

        let mut unknown = headers(&Caller::default());
        unknown.insert(CALLER_ROLE, "auditor".parse().unwrap());
        assert_eq!(Caller::default().on_behalf_of(&unknown).role, Role::Worker);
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
