//! Messages for TLS errors.
use std::io;

use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error, InvalidMessage};

/// The same error with a message that says what to check.
pub fn readable(error: io::Error) -> io::Error {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let text = match tls {
        Some(tls) => describe(tls),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the other end closed the connection; if it does not speak TLS, leave out `ssl-ca`, `ssl-cert` and `ssl-key`".into()
        }
        None => return error,
    };
    io::Error::new(error.kind(), text)
}

/// The text of an error and of its causes.
pub fn chain(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", chain(source)),
        None => error.to_string(),
    }
}

/// What a TLS error means here. "It" in the text is the other end.
pub fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not speak TLS: leave out `ssl-ca`, `ssl-cert` and `ssl-key`, or give them to the other end too"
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
        ) => "its certificate is not for this purpose (`extendedKeyUsage`)",
        Error::AlertReceived(Alert::UnknownCA | Alert::BadCertificate | Alert::DecryptError) => {
            "it does not know the CA that signed the certificate in `ssl-cert`"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "it finds that the certificate in `ssl-cert` has expired"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}
