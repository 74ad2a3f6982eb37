//! Errors of establishing a TLS connection.

use std::io;

use rustls::{CertificateError, Error as Tls};

/// The reason why a TLS connection could not be established. The message tells the operator what to change,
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
