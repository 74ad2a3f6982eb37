//! Messages for TLS errors.
use std::io;

use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error, InvalidMessage};

/// Replaces the message of a TLS error with one that explains what to check. Other errors are returned
/// unchanged.
pub(crate) fn with_tls_hint(error: io::Error) -> io::Error {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let text = match tls {
        Some(tls) => describe_tls_error(tls),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the peer closed the connection; if it does not use TLS, remove `ssl-ca`, `ssl-cert` and \
             `ssl-key`"
                .into()
        }
        None => return error,
    };
    io::Error::new(error.kind(), text)
}

/// Explains a TLS error in terms of the configuration keys. The caller must name the peer or file that "its
/// certificate" refers to.
pub(crate) fn describe_tls_error(error: &Error) -> String {
    let text = match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer does not use TLS: remove `ssl-ca`, `ssl-cert` and `ssl-key`, or set them on the \
             peer too"
        }
        Error::InvalidCertificate(Certificate::UnknownIssuer | Certificate::BadSignature) => {
            "its certificate is not signed by a CA in `ssl-ca`"
        }
        Error::InvalidCertificate(Certificate::Expired | Certificate::ExpiredContext { .. }) => {
            "its certificate has expired"
        }
        Error::InvalidCertificate(Certificate::NotValidYet | Certificate::NotValidYetContext { .. }) => {
            "its certificate is not valid yet"
        }
        Error::InvalidCertificate(
            Certificate::InvalidPurpose | Certificate::InvalidPurposeContext { .. },
        ) => "its certificate is not valid for this purpose (`extendedKeyUsage`)",
        Error::AlertReceived(Alert::UnknownCA | Alert::BadCertificate | Alert::DecryptError) => {
            "the peer does not know the CA that signed the certificate in `ssl-cert`"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "the peer reports that the certificate in `ssl-cert` has expired"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}
