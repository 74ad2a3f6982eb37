//! The methods of [`Security`] that revoke keys, and that find out which keys are in use.
use std::io;

use dm_proto::{
    error::{Code, Error},
    pb::AccessFacts,
};
use http::Uri;
use tracing::info;

use crate::{
    Caller, Security,
    certificate::{Subject, parse_certificates, valid_from},
    connector::{handshake_tls, server_subject},
    tls_error::describe_tls_error,
};

impl Security {
    /// Rejects these keys from now on, as clients and as servers, and closes their connections. Without TLS, it does
    /// nothing.
    pub fn revoke_keys<'a>(&self, keys: impl IntoIterator<Item = &'a String>) {
        let Some(credentials) = self.credentials() else { return };
        credentials.access.send_if_modified(|rules| {
            let known = rules.revoked_keys.len();
            for key in keys {
                if !rules.revoked_keys.contains(key) {
                    info!(%key, "rejecting a revoked key from now on");
                    rules.revoked_keys.insert(key.clone());
                }
            }
            rules.revoked_keys.len() > known
        });
    }

    /// Returns the keys that this process rejects, in ascending order.
    pub fn revoked_keys(&self) -> Vec<String> {
        let Some(credentials) = self.credentials() else { return Vec::new() };
        credentials.access.borrow().revoked_keys.iter().cloned().collect()
    }

    /// Returns the key of this process's certificate, or `None` without TLS.
    pub fn own_key(&self) -> Option<String> {
        Some(self.tls_context()?.own_key.clone())
    }

    /// Returns whether `ssl-ca` has a CA with this key.
    pub fn trusts_authority(&self, key: &String) -> bool {
        self.tls_context().is_some_and(|tls| tls.authority_keys.contains(key))
    }

    /// Returns the access rules that this process applies now, or `None` without TLS.
    pub fn access_facts(&self) -> Option<AccessFacts> {
        let credentials = self.credentials()?;
        Some(AccessFacts {
            grants: credentials.config().grants(),
            grants_stale: credentials.has_stale_grants(),
            revoked_keys: self.revoked_keys(),
            key: self.own_key()?,
        })
    }

    /// Returns the key with which the member at `address` completes a handshake. Unlike a query, this works with
    /// every release, and a member cannot claim a key that it lacks. The caller must set a timeout.
    pub async fn server_key(&self, address: &str) -> io::Result<String> {
        let credentials = self.credentials().ok_or_else(|| io::Error::other("TLS is not configured"))?;
        let uri: Uri = format!("https://{address}").parse().map_err(io::Error::other)?;
        Ok(server_subject(&handshake_tls(&uri, &credentials.tls_context()).await?)?.key)
    }

    /// Returns the holder of the first certificate in the PEM text of `file`. Fails unless a CA in `ssl-ca` has signed
    /// it. The certificate may have expired, because its key may be in a renewed one.
    pub fn verified_subject(&self, file: &str, pem: &str) -> Result<Subject, Error> {
        let refusal = |problem: &str| Code::RevocationRefused.error(format!("{file}: {problem}"));
        let no_certificate = || {
            refusal("has no certificate (PEM)")
                .with_workaround("Name the certificate's file, not that of its key.")
        };
        let chain = parse_certificates(pem.as_bytes(), no_certificate)?;
        let (certificate, intermediates) = chain.split_first().ok_or_else(no_certificate)?;
        let tls = self.tls_context().ok_or_else(|| {
            refusal("cannot be checked without TLS")
                .with_workaround("Set --ssl-ca, --ssl-cert and --ssl-key.")
        })?;

        let verified = tls.client_verifier.verify_client_cert(certificate, intermediates, valid_from(&chain));
        verified.map_err(|error| {
            refusal(&describe_tls_error(&error)).with_workaround(
                "Connect to the cluster that the certificate belongs to. If an intermediate CA has signed it, append \
                 that CA's certificate to the file.",
            )
        })?;
        Ok(Subject::of(certificate))
    }

    /// Applies this process's own rules to the caller of a forwarded request. The master that has forwarded it may lack
    /// a revocation, or have an outdated file.
    pub(crate) fn check_forwarded(&self, mut caller: Caller) -> Result<Caller, Error> {
        let Some(credentials) = self.credentials() else { return Ok(caller) };
        let rules = credentials.access.borrow();
        rules.check_keys(&caller.name, &caller.keys)?;

        match rules.config.role_of_forwarded(&caller.name, caller.role) {
            Some(role) => caller.role = role,
            None => {
                return Err(Code::CallerNotLetIn.error(format!(
                    "the certificate's common name `{}` is not in the leader's `[roles]`",
                    caller.name
                )));
            }
        }
        Ok(caller)
    }
}

/// Returns the keys of all certificates in PEM text, in their order, or none if the text is invalid.
pub fn certificate_keys(pem: &str) -> Vec<String> {
    let certificates = parse_certificates(pem.as_bytes(), || Code::TlsInvalid.error("no certificate"));
    certificates.iter().flatten().map(|certificate| Subject::of(certificate).key).collect()
}
