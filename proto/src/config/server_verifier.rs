//! Verifies the certificate of a database server.

use std::{fmt, sync::Arc};

use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

/// Requires a certificate that chains to the CA and, if common names are configured, has one of them. As in
/// DM, the host name is not verified by default, because MySQL's auto-generated certificates have none.
#[derive(Debug)]
pub(super) struct DatabaseCertVerifier {
    /// `None` accepts any issuer.
    roots: Option<RootCertStore>,
    /// The certificates of `roots`, as they appear in the file.
    authorities: Vec<CertificateDer<'static>>,
    names: Vec<String>,
    verifies_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl DatabaseCertVerifier {
    /// Creates a verifier. `authorities` are the certificates of `roots`, and `names` are the allowed common
    /// names.
    pub(super) fn new(
        roots: Option<RootCertStore>,
        authorities: Vec<CertificateDer<'static>>,
        names: Vec<String>,
        provider: &CryptoProvider,
    ) -> Self {
        Self {
            roots,
            authorities,
            names,
            verifies_host: false,
            algorithms: provider.signature_verification_algorithms,
        }
    }

    /// Sets whether the certificate must also name the host.
    pub(super) fn verifying_host(self, verifies_host: bool) -> Self {
        Self { verifies_host, ..self }
    }

    /// Returns whether `certificate` is itself in `ssl-ca` and is valid at `now`. A server may present such a
    /// self-signed CA certificate (`openssl req -x509`), which chain verification would reject.
    fn is_authority(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        if !self.authorities.contains(certificate) {
            return false;
        }

        let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
        let Some(now) = now else { return false };
        X509Certificate::from_der(certificate).is_ok_and(|(_, parsed)| parsed.validity().is_valid_at(now))
    }
}

impl ServerCertVerifier for DatabaseCertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots
            && !self.is_authority(certificate, now)
        {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }

        if self.verifies_host && !has_only_common_name(certificate, host) {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, host)?;
        }

        if !self.names.is_empty() {
            let found = common_names(certificate);
            if !found.iter().any(|name| self.names.contains(name)) {
                let reason = CommonNameMismatch { found, allowed: self.names.clone() };
                return Err(CertificateError::Other(OtherError(Arc::new(reason))).into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns true if the certificate has no subject alternative name and its common name is `host`, which MySQL's
/// clients accept.
fn has_only_common_name(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, parsed)| matches!(parsed.subject_alternative_name(), Ok(None)))
        && common_names(certificate).iter().any(|name| name.eq_ignore_ascii_case(&host.to_str()))
}

fn common_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok().map(str::to_owned)).collect()
}

#[derive(Debug)]
struct CommonNameMismatch {
    found: Vec<String>,
    allowed: Vec<String>,
}

impl fmt::Display for CommonNameMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = self.found.join(", ");
        let allowed = self.allowed.join(", ");
        write!(
            f,
            "the server's certificate has the common name `{found}`, but `cert-allowed-cn` allows only \
             `{allowed}`"
        )
    }
}

impl std::error::Error for CommonNameMismatch {}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use std::{net::Ipv4Addr, time::Duration};

    /// Returns a self-signed CA certificate, like one from `openssl req -x509`.
    fn self_signed_ca() -> CertificateDer<'static> {
        let mut params = CertificateParams::new(vec!["db".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2100, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn server_may_present_the_ca_certificate() {
        let (known, unknown) = (self_signed_ca(), self_signed_ca());
        let mut roots = RootCertStore::empty();
        roots.add(known.clone()).unwrap();
        #[allow(deprecated)]
        let provider = rustls::crypto::ring::default_provider();
        let check = DatabaseCertVerifier::new(Some(roots), vec![known.clone()], Vec::new(), &provider);
        let host = ServerName::IpAddress(Ipv4Addr::LOCALHOST.into());
        let verify = |shown, now| check.verify_server_cert(shown, &[], &host, &[], now).map(drop);
        verify(&known, UnixTime::now()).unwrap();
        verify(&unknown, UnixTime::now()).unwrap_err();
        let too_late = UnixTime::since_unix_epoch(Duration::from_secs(4_200_000_000));
        let rejected = verify(&known, too_late).unwrap_err();
        assert!(rejected.to_string().contains("expired"), "{rejected}");
    }
}
