//! Parses X.509 certificates.
use std::{net::IpAddr, time::Duration};

use dm_proto::{config::WORKER_ONLY_SUFFIX, error::Error, key_fingerprint};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer};

/// Removes the byte order marks that hide a PEM section from the parser. Concatenated files have several of them.
pub(crate) fn without_byte_order_marks(pem: &[u8]) -> Vec<u8> {
    let lines = pem.split_inclusive(|byte| *byte == b'\n');
    lines.flat_map(|line| line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line)).copied().collect()
}

/// Parses the certificates in PEM data. Fails with `make_error()` if the data is invalid or has no
/// certificate.
pub(crate) fn parse_certificates(
    pem: &[u8],
    make_error: impl Fn() -> Error,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = without_byte_order_marks(pem);
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let certificates = parsed.map_err(|error| make_error().with_cause(error))?;
    if certificates.is_empty() {
        return Err(make_error());
    }
    Ok(certificates)
}

/// What a certificate says about its holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The first common name, or an empty string if there is none.
    pub common_name: String,
    /// The fingerprint of the public key, which a revocation names.
    pub key: String,
    /// The host names and IP addresses in `subjectAltName`, in their order.
    pub(crate) hosts: Vec<String>,
    /// Whether `extendedKeyUsage` allows a server to present the certificate.
    pub(crate) can_serve: bool,
}

impl Subject {
    /// Reads a certificate. An invalid one has no names.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Self {
        // The key comes from the parser that verifies handshakes, so every certificate that can connect has one.
        let parsed = rustls::server::ParsedCertificate::try_from(certificate);
        let key = parsed.map(|parsed| key_fingerprint(&parsed.subject_public_key_info())).unwrap_or_default();

        let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
            return Self { key, ..Self::default() };
        };
        let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let alternative_names = certificate.subject_alternative_name().ok().flatten();
        let names = alternative_names.iter().flat_map(|extension| &extension.value.general_names);
        let usage = certificate.extended_key_usage().ok().flatten();

        Self {
            common_name: common_name.unwrap_or_default().to_owned(),
            key,
            hosts: names.filter_map(host_text).collect(),
            can_serve: usage.is_none_or(|usage| usage.value.server_auth),
        }
    }

    /// Returns whether the certificate allows only the work of one worker.
    pub(crate) fn is_worker_only(&self) -> bool {
        self.common_name.ends_with(WORKER_ONLY_SUFFIX)
    }

    /// Returns the host that the certificate was issued for, or `None` if several hosts may share it.
    pub(crate) fn host(&self) -> Option<&str> {
        let (first, others) = self.hosts.split_first()?;
        // `dmctl cluster` puts `localhost` between the host's own name and the names that all hosts have.
        let is_own = self.is_worker_only() || others.first().is_none_or(|second| second == "localhost");
        (is_own && first != "localhost" && !first.starts_with('*')).then_some(first)
    }
}

/// Returns a host name or an IP address as text that is safe in a log and in a header.
fn host_text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => {
            let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "*.-_".contains(c));
            is_plain.then(|| (*name).to_owned())
        }
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Returns the first moment at which no certificate of `chain` is too new.
pub(crate) fn valid_from(chain: &[CertificateDer<'_>]) -> UnixTime {
    let parsed = chain.iter().filter_map(|der| X509Certificate::from_der(der).ok());
    let start = parsed.map(|(_, certificate)| certificate.validity().not_before.timestamp()).max();
    UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(start.unwrap_or(0)).unwrap_or(0)))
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
