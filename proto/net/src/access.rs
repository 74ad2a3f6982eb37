//! The rules that decide which certificates have access. They change while the process runs, and open connections
//! follow them.
use std::{
    collections::BTreeSet,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use dm_proto::{
    config::{Role, TlsConfig},
    error::{Code, Error},
};
use tokio::sync::watch;

use crate::{certificate::Subject, tls_context::TlsContext};

/// The grants of the configuration file, the trusted CAs, and the keys that the cluster has revoked.
#[derive(Debug)]
pub(crate) struct AccessRules {
    pub config: Arc<TlsConfig>,
    /// The keys of the CAs in `ssl-ca`.
    pub authority_keys: BTreeSet<String>,
    /// The set only grows, so no message that arrives late can give a key its access back.
    pub revoked_keys: BTreeSet<String>,
}

impl AccessRules {
    /// Returns the role of a certificate, or `None` if it has no access.
    fn role(&self, subject: &Subject) -> Option<Role> {
        if self.revoked_keys.contains(&subject.key) { None } else { self.config.role(&subject.common_name) }
    }

    /// Fails if one of `keys` is revoked. `name` names the caller in the error.
    pub(crate) fn check_keys(&self, name: &str, keys: &[String]) -> Result<(), Error> {
        match keys.iter().find(|key| self.revoked_keys.contains(*key)) {
            Some(key) => Err(Code::KeyRevoked.error(format!("the key {key} of `{name}` is revoked"))),
            None => Ok(()),
        }
    }
}

/// Fails the reads and writes of a connection once its peer has lost the role that it had at the handshake. A check of
/// each request would not be enough, because a session between members is one request that lasts for months.
///
/// The connection also fails once a CA that could have signed the peer's certificate is no longer trusted. The holder of that
/// CA's key can create keys that nobody knows, and so nobody can revoke. A peer with a valid certificate connects again.
pub(crate) struct AccessWatch {
    /// Completes when the role is lost, and is `None` afterwards.
    loss: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl AccessWatch {
    /// Starts to watch the role of `subject`, which `handshake` has verified. Returns `None` if it has no role now.
    pub(crate) fn new(
        rules: &watch::Sender<AccessRules>,
        subject: Arc<Subject>,
        handshake: &TlsContext,
    ) -> Option<Self> {
        let initial_role = rules.borrow().role(&subject)?;
        let initial_authorities = handshake.authority_keys.clone();
        let has_lost_access = move |rules: &AccessRules| {
            rules.role(&subject) < Some(initial_role) || !initial_authorities.is_subset(&rules.authority_keys)
        };

        let rules = rules.clone();
        let loss = async move {
            // The wait cannot fail, because this future owns a sender.
            let mut changes = rules.subscribe();
            let _ = changes.wait_for(has_lost_access).await;
        };
        // The future is polled before every read and write, and must not use up the task's budget for them.
        Some(Self { loss: Some(Box::pin(tokio::task::unconstrained(loss))) })
    }

    /// Fails if the role is lost. Otherwise arranges for the task to be woken when that happens.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.loss.as_mut().is_some_and(|loss| loss.as_mut().poll(cx) == Poll::Pending) {
            return Ok(());
        }
        self.loss = None;
        Err(io::Error::new(
            io::ErrorKind::ConnectionAborted,
            "the connection was closed because the peer's certificate has lost its role, or a CA was removed",
        ))
    }
}
