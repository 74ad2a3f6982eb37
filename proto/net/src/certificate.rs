//! Parses X.509 certificates.
use std::time::Duration;

use dm_proto::error::Error;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

/// Parses the certificates in PEM data. Fails with `make_error()` if the data is invalid or has no
/// certificate.
pub(crate) fn parse_certificates(
    pem: &[u8],
    make_error: impl Fn() -> Error,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = parsed.map_err(|error| make_error().with_cause(error))?;
    if certificates.is_empty() {
        return Err(make_error());
    }
    Ok(certificates)
}

/// Returns the first common name of a certificate, or an empty string if it has none.
pub(crate) fn common_name(certificate: &CertificateDer<'_>) -> String {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return String::new() };
    let name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    name.unwrap_or_default().to_owned()
}

/// The certificate of a chain that expires first.
#[derive(Default)]
pub(crate) struct FirstExpiry {
    /// The time since the Unix epoch.
    pub time: Duration,
    /// The certificate's subject, if it belongs to a CA.
    pub issuer: Option<String>,
}

/// Finds the first certificate to expire on the path from `chain[0]` to one of `roots`. Other roots, such as the previous
/// CA during a rotation, do not count.
pub(crate) fn first_expiry(chain: &[CertificateDer<'_>], roots: &[CertificateDer<'_>]) -> FirstExpiry {
    let parsed = chain.iter().chain(roots).filter_map(|der| X509Certificate::from_der(der).ok());
    let certificates: Vec<X509Certificate<'_>> = parsed.map(|(_, certificate)| certificate).collect();
    let Some((mut current, issuers)) = certificates.split_first() else { return FirstExpiry::default() };

    let mut first = FirstExpiry { time: expiry_time(current), issuer: None };
    // The number of steps is bounded, because a root is its own issuer.
    for _ in issuers {
        let candidates = issuers.iter().filter(|issuer| issuer.subject() == current.issuer());
        // A renewed CA has the subject of its predecessor.
        let Some(issuer) = candidates.max_by_key(|issuer| expiry_time(issuer)) else { break };
        if expiry_time(issuer) < first.time {
            first = FirstExpiry { time: expiry_time(issuer), issuer: Some(issuer.subject().to_string()) };
        }
        current = issuer;
    }
    first
}

fn expiry_time(certificate: &X509Certificate<'_>) -> Duration {
    Duration::from_secs(u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0))
}
