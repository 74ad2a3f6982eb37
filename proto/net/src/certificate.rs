//! Parses X.509 certificates.
use std::time::Duration;

use dm_proto::error::Error;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

/// Parses the certificates in PEM data. Fails with `make_error()` if the data is invalid or has no
/// certificate.
pub fn parse_certificates(
    pem: &[u8],
    make_error: impl Fn() -> Error,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    found
        .map_err(|e| make_error().with_cause(e))
        .and_then(|found| if found.is_empty() { Err(make_error()) } else { Ok(found) })
}

/// Returns the first common name of a certificate, or an empty string if it has none.
pub fn common_name(certificate: &CertificateDer<'_>) -> String {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return String::new() };
    let name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    name.unwrap_or_default().to_owned()
}

/// Returns when the certificate expires, as time since the Unix epoch, or zero if it cannot be parsed.
pub fn expiry_time(certificate: &CertificateDer<'_>) -> Duration {
    let parsed = X509Certificate::from_der(certificate);
    let seconds = parsed.map_or(0, |(_, certificate)| certificate.validity().not_after.timestamp());
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}
