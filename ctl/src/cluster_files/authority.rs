//! The cluster's certificate authority.

use dm_proto::error::{Code, Error};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use super::alternative_names;
use super::directory::Directory;

/// The common name of all masters and workers. With one name, a new host needs no restart of the others.
pub(super) const NODE_COMMON_NAME: &str = "dm";
const CA_DAYS: u32 = 20 * 365;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The owner of a certificate.
#[derive(Clone, Copy)]
pub(super) enum Holder<'a> {
    Host(&'a str),
    User(&'a str),
}

impl Holder<'_> {
    /// Returns the path of one of the holder's files.
    pub(super) fn file(self, name: &str) -> String {
        match self {
            Self::Host(host) => format!("hosts/{host}/{name}"),
            Self::User(user) => format!("users/{user}/{name}"),
        }
    }

    fn credential(self, extension: &str) -> String {
        let stem = if matches!(self, Self::Host(_)) { "node" } else { "user" };
        self.file(&format!("{stem}.{extension}"))
    }
}

/// Issues certificates that are valid for a fixed number of days.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    days: u32,
}

impl Authority {
    /// Adds a new CA to `directory`.
    pub(super) fn create(directory: &mut Directory, days: u32) -> Result<Self, Error> {
        let key = KeyPair::generate().map_err(signing_error)?;
        // Browsers confuse the CAs of two clusters if they have the same name.
        let mut params =
            new_params(&format!("raft-dm CA {:08x}", rand::random::<u32>()), Vec::new(), CA_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        directory.write("ca.pem", params.self_signed(&key).map_err(signing_error)?.pem());
        directory.write("ca.key", key.serialize_pem());
        Self::open(directory, days)
    }

    /// Reads the CA. Fails if the members would reject its certificates at any time within `days`.
    pub(super) fn open(directory: &Directory, days: u32) -> Result<Self, Error> {
        let key = read_key(directory, "ca.key")?;
        let certificate = directory.read("ca.pem")?;
        let path = directory.path("ca.pem");
        let (_, pem) =
            x509_parser::pem::parse_x509_pem(certificate.as_bytes()).map_err(|e| damaged(&path, e))?;
        let parsed = pem.parse_x509().map_err(|e| damaged(&path, e))?;

        if *parsed.public_key().subject_public_key.data != *key.public_key_raw() {
            return Err(damaged(&path, "the certificate does not belong to ca.key"));
        }
        if parsed.validity().time_to_expiration().is_none_or(|left| left < DAY * days) {
            let error =
                Code::ClusterFiles.error(format!("{} is not valid for the next {days} days", path.display()));
            return Err(
                error.with_workaround("Lower --days, or change the CA as docs/reference/tls.md describes.")
            );
        }

        let issuer = Issuer::from_ca_cert_pem(&certificate, key).map_err(|e| damaged(&path, e))?;
        Ok(Self { issuer, certificate, days })
    }

    /// Adds the key and the certificates of a new holder.
    pub(super) fn enrol(&self, directory: &mut Directory, holder: Holder<'_>) -> Result<(), Error> {
        directory
            .write(&holder.credential("key"), KeyPair::generate().map_err(signing_error)?.serialize_pem());
        directory.write(&holder.file("ca.pem"), self.certificate.clone());
        self.issue(directory, holder)
    }

    /// Issues a certificate for the holder's existing key. A renewal therefore changes one file, and a running member
    /// never reads a key and a certificate that do not match.
    pub(super) fn issue(&self, directory: &mut Directory, holder: Holder<'_>) -> Result<(), Error> {
        let mut params = match holder {
            // Browsers reach a master as localhost through a tunnel.
            Holder::Host(host) => {
                let mut names = vec![host.into(), "localhost".into()];
                names.extend(alternative_names::read(directory)?);
                new_params(NODE_COMMON_NAME, names, self.days)?
            }
            Holder::User(user) => new_params(user, Vec::new(), self.days)?,
        };

        params.use_authority_key_identifier_extension = true;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        // A user must not be able to impersonate a master.
        if matches!(holder, Holder::Host(_)) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }

        let key = read_key(directory, &holder.credential("key"))?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(signing_error)?;
        directory.write(&holder.credential("pem"), certificate.pem());
        Ok(())
    }
}

fn new_params(common_name: &str, host_names: Vec<String>, days: u32) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(host_names).map_err(signing_error)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    // By default, the serial number follows from the key, and browsers reject a renewal that repeats it.
    params.serial_number = Some(rand::random::<u64>().into());
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap_or_default();
    // The clock of a host may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    Ok(params)
}

fn read_key(directory: &Directory, file: &str) -> Result<KeyPair, Error> {
    // The library's error may quote a part of the key.
    KeyPair::from_pem(&directory.read(file)?)
        .map_err(|_| damaged(&directory.path(file), "expected a PKCS#8 key without a passphrase"))
}

fn damaged(path: &Path, cause: impl std::fmt::Display) -> Error {
    let error = Code::ClusterFiles.error(format!("cannot use {}: {cause}", path.display()));
    error.with_workaround("Restore the file from your backup of the directory.")
}

fn signing_error(error: rcgen::Error) -> Error {
    Code::Internal.error("cannot create a certificate").with_cause(error)
}
