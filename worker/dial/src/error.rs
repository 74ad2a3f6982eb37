//! Errors of establishing a TLS connection, and of choosing an authentication plugin.

use std::io;

use rustls::{CertificateError, Error as Tls};

/// The client plugin that sends the password as it is. IAM, PAM and LDAP accounts need it.
pub const CLEARTEXT_PLUGIN: &str = "mysql_clear_password";
/// The client plugin that MariaDB requests for a PAM account by default.
const DIALOG_PLUGIN: &str = "dialog";

/// The reason why a connection could not be established. The message tells the operator what to change,
/// and never contains a private key.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The server's handshake packet lacks the `CLIENT_SSL` capability.
    #[error(
        "the server offers no TLS, but the `security` block requires it; configure `ssl_cert` and \
         `ssl_key` on the server, or remove the `security` block to connect in plaintext"
    )]
    NotOffered,
    /// One side rejected the certificate or the TLS parameters of the other. A retry would fail in the same
    /// way.
    #[error("{0}")]
    Refused(String),
    /// The server has requested an authentication plugin with this name, and has received no password.
    #[error("{}", describe_declined_plugin(.0))]
    PluginDeclined(String),
    /// The connection could not be opened or was lost. A retry may succeed.
    #[error("the connection was lost during the TLS handshake or the login: {0}")]
    Lost(#[source] io::Error),
}

/// This conversion applies until authentication is complete: with TLS 1.3, the server's rejection of the
/// client certificate arrives with the first read after the handshake.
impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
            Some(tls) => Self::Refused(describe_tls_error(tls)),
            None => Self::Lost(error),
        }
    }
}

fn describe_declined_plugin(plugin: &str) -> String {
    match plugin {
        CLEARTEXT_PLUGIN => format!(
            "the server requests the password in cleartext ({CLEARTEXT_PLUGIN}), and has not received it; if the \
             account uses IAM, PAM or LDAP, set `enable-cleartext-plugin` in the file or the URL, and connect with \
             `ssl-ca` or through a Unix socket"
        ),
        DIALOG_PLUGIN => format!(
            "the server requests the authentication plugin {DIALOG_PLUGIN}, which is not supported; start MariaDB \
             with `pam_use_cleartext_plugin`, and set `enable-cleartext-plugin` in the file or the URL"
        ),
        other => format!(
            "the account uses the authentication plugin {other}; only caching_sha2_password, mysql_native_password, \
             sha256_password, ed25519, parsec and {CLEARTEXT_PLUGIN} are supported"
        ),
    }
}

/// Returns a message for the operator that names the failure and the settings to check.
fn describe_tls_error(error: &Tls) -> String {
    match error {
        Tls::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "the server's certificate was not issued by a CA in `ssl-ca`; add the certificate of the \
             issuing CA to `ssl-ca`"
                .to_owned()
        }
        Tls::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        Tls::InvalidCertificate(reason) => format!("the server's certificate is invalid: {reason}"),
        Tls::AlertReceived(alert) => {
            format!(
                "the server aborted the TLS handshake ({alert:?}); check `ssl-cert` and `ssl-key` against the \
             server's requirements"
            )
        }
        Tls::PeerIncompatible(reason) => {
            format!(
                "cannot negotiate TLS 1.2 or later with the server ({reason:?}); check `tls_version` and \
             `ssl_cipher` on the server"
            )
        }
        other => format!("the TLS handshake failed: {other}"),
    }
}

/// A lost connection becomes an I/O error, which callers retry. The other errors need action by the operator.
impl From<DialError> for mysql_async::Error {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Lost(error) => error.into(),
            other => Self::Other(Box::new(other)),
        }
    }
}
