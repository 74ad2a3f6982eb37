//! TLS certificates for tests.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose as Purpose, IsCa,
    Issuer, KeyPair, SanType,
};

/// The extended key usages of a master or worker, which is both a server and a client.
const NODE_PURPOSES: [Purpose; 2] = [Purpose::ServerAuth, Purpose::ClientAuth];
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A certificate authority in memory.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA certificate in PEM format.
    pub pem: String,
}

/// A certificate with its private key and its CA certificate, all in PEM format.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The certificate of the issuing authority.
    pub ca: String,
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

impl Authority {
    /// Creates a self-signed authority with a new key.
    pub fn new(name: &str) -> Result<Self> {
        let mut params = params_with_common_name(name)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate()?;
        let pem = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), pem })
    }

    /// Creates an intermediate authority that expires after this many days.
    pub fn intermediate(&self, name: &str, days: u32) -> Result<Self> {
        let mut params = params_with_common_name(name)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = (SystemTime::now() + days * DAY).into();
        let key = KeyPair::generate()?;
        let pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), pem })
    }

    /// Issues a certificate with the common name `name` and no host name, as is usual for database servers.
    pub fn issue(&self, name: &str) -> Result<Certificate> {
        self.sign(params_with_common_name(name)?)
    }

    /// Issues a certificate for a master or worker, and writes it to `{file}.pem` and `{file}.key` in `dir`.
    pub fn write_node_certificate(&self, dir: &Path, file: &str, common_name: &str) -> Result<()> {
        self.write_certificate(dir, file, common_name, &NODE_PURPOSES, SystemTime::now() + 365 * DAY)
    }

    /// Issues a client-only certificate for an operator or a tool, and writes it to `{name}.pem` and
    /// `{name}.key` in `dir`.
    pub fn write_client_certificate(&self, dir: &Path, name: &str) -> Result<()> {
        self.write_certificate(dir, name, name, &[Purpose::ClientAuth], SystemTime::now() + 365 * DAY)
    }

    /// Writes a certificate for a master or worker that expired yesterday.
    pub fn write_expired_certificate(&self, dir: &Path, file: &str, common_name: &str) -> Result<()> {
        self.write_certificate(dir, file, common_name, &NODE_PURPOSES, SystemTime::now() - DAY)
    }

    /// Returns the YAML value of `security` for a database whose certificate this authority issued. The
    /// certificates are embedded as bytes, as DM's dmctl embeds them, and `extra_keys` is appended.
    pub fn security_yaml(&self, client: Option<&Certificate>, extra_keys: &str) -> String {
        let entry = |key: &str, pem: &str| {
            let bytes: Vec<String> = pem.bytes().map(|byte| byte.to_string()).collect();
            format!("ssl-{key}: /elsewhere/{key}.pem, ssl-{key}-bytes: [{}], ", bytes.join(","))
        };
        let client =
            client.map_or(String::new(), |client| entry("cert", &client.cert) + &entry("key", &client.key));
        format!("{{{}{client}{extra_keys}}}", entry("ca", &self.pem))
    }

    /// Issues a certificate for localhost, and writes it to `{file}.pem` and `{file}.key` in `dir`.
    fn write_certificate(
        &self,
        dir: &Path,
        file: &str,
        common_name: &str,
        purposes: &[Purpose],
        expiry: SystemTime,
    ) -> Result<()> {
        let mut params = params_with_common_name(common_name)?;
        let san = SanType::DnsName("localhost".try_into()?);
        params.subject_alt_names = vec![san, SanType::IpAddress(Ipv4Addr::LOCALHOST.into())];
        params.extended_key_usages = purposes.to_vec();
        params.not_before = (SystemTime::now() - 10 * DAY).into();
        params.not_after = expiry.into();
        let certificate = self.sign(params)?;
        // Replace the files atomically, as an operator should.
        replace_file(&dir.join(format!("{file}.key")), &certificate.key)?;
        replace_file(&dir.join(format!("{file}.pem")), &certificate.cert)
    }

    fn sign(&self, params: CertificateParams) -> Result<Certificate> {
        let key = KeyPair::generate()?;
        let cert = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Certificate { ca: self.pem.clone(), cert, key: key.serialize_pem() })
    }
}

/// Replaces the content of a file atomically, by renaming a temporary file.
pub fn replace_file(path: &Path, text: &str) -> Result<()> {
    let new = path.with_extension("new");
    std::fs::write(&new, text)?;
    Ok(std::fs::rename(new, path)?)
}

fn params_with_common_name(common_name: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}
