//! Certificates whose expiry date the test chooses.

use std::{
    net::Ipv4Addr,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use dm_tests::{Scratch, replace_file};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};

/// A directory with `ca.pem`, and the `.pem` and `.key` files of `node` and `prometheus`.
pub(super) struct Certificates {
    dir: Scratch,
    issuer: Issuer<'static, KeyPair>,
    /// The key of all certificates, so that a renewal replaces only one file.
    key: KeyPair,
}

impl Certificates {
    pub(super) fn new() -> Result<Self> {
        let (dir, mut params, key) =
            (Scratch::new("certificates")?, params_with_common_name("CA")?, KeyPair::generate()?);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        replace_file(&dir.path().join("ca.pem"), &params.self_signed(&key)?.pem())?;
        let certificates = Self { dir, issuer: Issuer::new(params, key), key: KeyPair::generate()? };
        for name in ["node", "prometheus"] {
            replace_file(&certificates.dir().join(format!("{name}.key")), &certificates.key.serialize_pem())?;
            certificates.issue(name, 365)?;
        }
        Ok(certificates)
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a certificate for `name` that expires in `days` days.
    pub(super) fn issue(&self, name: &str, days: u64) -> Result<()> {
        let mut params = params_with_common_name(name)?;
        params.subject_alt_names = vec![SanType::IpAddress(Ipv4Addr::LOCALHOST.into())];
        params.not_after = (SystemTime::now() + Duration::from_secs(days * 24 * 3600)).into();
        replace_file(
            &self.dir().join(format!("{name}.pem")),
            &params.signed_by(&self.key, &self.issuer)?.pem(),
        )
    }
}

fn params_with_common_name(name: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}
