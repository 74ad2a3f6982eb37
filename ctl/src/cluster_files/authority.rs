//! The cluster's certificate authority.

use dm_proto::config::WORKER_ONLY_SUFFIX;
use dm_proto::error::{Code, Error};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use super::alternative_names;
use super::bundle::{self, Certificate};
use super::configs::{self, MASTER_FILE};
use super::directory::Directory;
use crate::args::HostCertificate;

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

    /// Returns the path of the holder's certificate (`pem`) or key (`key`).
    pub(super) fn credential(self, extension: &str) -> String {
        let stem = if matches!(self, Self::Host(_)) { "node" } else { "user" };
        self.file(&format!("{stem}.{extension}"))
    }
}

/// Returns the holders with these names.
pub(super) fn holders<'a>(hosts: &'a [String], users: &'a [String]) -> impl Iterator<Item = Holder<'a>> {
    hosts.iter().map(|host| Holder::Host(host)).chain(users.iter().map(|user| Holder::User(user)))
}

/// The files of a CA.
#[derive(Clone, Copy)]
pub(super) struct CaFiles {
    /// The CA's certificate, possibly among others.
    pub certificate: &'static str,
    pub key: &'static str,
}

/// The CA that issues the certificates. Its `ca.pem` has every CA that a new holder must trust.
pub(super) const CURRENT_CA: CaFiles = CaFiles { certificate: "ca.pem", key: "ca.key" };

impl CaFiles {
    /// Adds the certificate of a new CA, and its key unless the directory has that.
    pub(super) fn generate(self, directory: &mut Directory) -> Result<(), Error> {
        if !directory.has(self.key) {
            directory.write(self.key, generate_key()?);
        }
        let key = read_key(directory, self.key)?;

        // Browsers confuse the CAs of two clusters if they have the same name.
        let mut params =
            new_params(&format!("raft-dm CA {:08x}", rand::random::<u32>()), Vec::new(), CA_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        directory.write(self.certificate, params.self_signed(&key).map_err(signing_error)?.pem());
        Ok(())
    }

    /// Returns the certificate that belongs to the key. Of a renewed CA, that is the one that expires last.
    pub(super) fn read(self, directory: &Directory) -> Result<Certificate, Error> {
        let key = read_key(directory, self.key)?;
        let candidates = bundle::certificates(&directory.read(self.certificate)?).into_iter();
        let own = candidates.filter(|certificate| certificate.public_key == key.public_key_raw());
        own.max_by_key(|certificate| certificate.expires).ok_or_else(|| {
            let cause = format!("the certificate does not belong to {}", self.key);
            damaged(&directory.path(self.certificate), cause)
        })
    }

    /// Like [`Self::read`], but fails if the members would reject the CA at any time within `days`.
    pub(super) fn read_valid(self, directory: &Directory, days: u32) -> Result<Certificate, Error> {
        let certificate = self.read(directory)?;
        let end = UNIX_EPOCH.elapsed().unwrap_or_default() + DAY * days;
        if u64::try_from(certificate.expires).is_ok_and(|expires| expires >= end.as_secs()) {
            return Ok(certificate);
        }

        let path = directory.path(self.certificate);
        let error =
            Code::ClusterFiles.error(format!("{} is not valid for the next {days} days", path.display()));
        Err(error.with_workaround("Lower --days, or change the CA as docs/reference/tls.md describes."))
    }
}

/// Returns the `ca.pem` of each saved host and user, the hosts first.
pub(super) fn trust_files(directory: &Directory) -> Result<Vec<String>, Error> {
    let mut files = Vec::new();
    for parent in ["hosts", "users"].into_iter().filter(|parent| directory.has(parent)) {
        files.extend(directory.list(parent)?.iter().map(|name| format!("{parent}/{name}/ca.pem")));
    }
    files.retain(|file| directory.has(file));
    Ok(files)
}

/// Issues certificates that are valid for a fixed number of days.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The distinct texts of the holders' `ca.pem`, each with one file that has it.
    trust_files: BTreeMap<String, String>,
    days: u32,
}

impl Authority {
    /// Adds a new CA to `directory`.
    pub(super) fn create(directory: &mut Directory, days: u32) -> Result<Self, Error> {
        CURRENT_CA.generate(directory)?;
        Self::open(directory, days)
    }

    /// Reads the CA. Fails if the members would reject its certificates at any time within `days`.
    pub(super) fn open(directory: &Directory, days: u32) -> Result<Self, Error> {
        let certificate = CURRENT_CA.read_valid(directory, days)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate.pem(), read_key(directory, CURRENT_CA.key)?)
            .map_err(|e| damaged(&directory.path(CURRENT_CA.certificate), e))?;

        let mut distinct = BTreeMap::new();
        for file in trust_files(directory)? {
            distinct.entry(directory.read(&file)?).or_insert(file);
        }
        Ok(Self { issuer, trust_files: distinct, days })
    }

    /// Adds the key and the certificates of a new user, or of a new host with full access.
    pub(super) fn enrol(&self, directory: &mut Directory, holder: Holder<'_>) -> Result<(), Error> {
        self.enrol_as(directory, holder, HostCertificate::Full)
    }

    /// Like [`Self::enrol`], with the `kind` of a host's certificate. A worker-only host must have its worker's file.
    pub(super) fn enrol_as(
        &self,
        directory: &mut Directory,
        holder: Holder<'_>,
        kind: HostCertificate,
    ) -> Result<(), Error> {
        directory.write(&holder.credential("key"), generate_key()?);
        directory.write(&holder.file("ca.pem"), directory.read(CURRENT_CA.certificate)?);
        self.sign(directory, holder, kind)
    }

    /// Issues a certificate of the same kind for the holder's existing key. A renewal therefore changes one file, and a
    /// running member never reads a key and a certificate that do not match.
    pub(super) fn issue(&self, directory: &mut Directory, holder: Holder<'_>) -> Result<(), Error> {
        let kind = match holder {
            Holder::Host(host) => host_certificate(directory, host),
            Holder::User(_) => HostCertificate::Full,
        };
        self.sign(directory, holder, kind)
    }

    fn sign(
        &self,
        directory: &mut Directory,
        holder: Holder<'_>,
        kind: HostCertificate,
    ) -> Result<(), Error> {
        let mut params = match (holder, kind) {
            // Browsers reach a master as localhost through a tunnel. The audit log takes the name before it for the host.
            (Holder::Host(host), HostCertificate::Full) => {
                let mut names = vec![host.into(), "localhost".into()];
                names.extend(alternative_names::read(directory)?);
                new_params(NODE_COMMON_NAME, names, self.days)?
            }
            // With the further names, the host could pose as the masters' load balancer.
            (Holder::Host(host), HostCertificate::WorkerOnly) => {
                let names = worker_only_names(directory, host)?;
                new_params(&format!("{NODE_COMMON_NAME}{WORKER_ONLY_SUFFIX}"), names, self.days)?
            }
            (Holder::User(user), _) => new_params(user, Vec::new(), self.days)?,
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
        let certificate = params.signed_by(&key, &self.issuer).map_err(signing_error)?.pem();
        self.check_trusted(directory, &certificate)?;
        directory.write(&holder.credential("pem"), certificate);
        Ok(())
    }

    /// Fails unless every host and user would accept `certificate`.
    fn check_trusted(&self, directory: &Directory, certificate: &str) -> Result<(), Error> {
        for (trusted, file) in &self.trust_files {
            if let Err(reason) = dm_net::verify_certificate(certificate, trusted) {
                let message = format!(
                    "the certificates of the CA in {} do not verify against {}",
                    directory.path(CURRENT_CA.certificate).display(),
                    directory.path(file).display()
                );
                return Err(Code::CertificateNotTrusted.error(message).with_cause(reason).with_workaround(format!(
                    "To change to this CA, run `{}`. Otherwise restore the changed files from your backup of the \
                     directory.",
                    directory.command("change-ca trust")
                )));
            }
        }
        Ok(())
    }
}

/// Returns the kind of a host's certificate. If that is lost, a host without a master does not gain access.
fn host_certificate(directory: &Directory, host: &str) -> HostCertificate {
    let file = directory.read(&Holder::Host(host).credential("pem")).unwrap_or_default();
    let is_worker_only = match bundle::certificates(&file).first() {
        Some(certificate) => certificate.common_name.ends_with(WORKER_ONLY_SUFFIX),
        None => !directory.has(&Holder::Host(host).file(MASTER_FILE)),
    };
    if is_worker_only { HostCertificate::WorkerOnly } else { HostCertificate::Full }
}

/// Returns the names for a worker-only certificate: that of the worker, and the host that the worker advertises.
fn worker_only_names(directory: &Directory, host: &str) -> Result<Vec<String>, Error> {
    let mut names = vec![host.to_owned()];
    let address = configs::worker_address(directory, host)?.unwrap_or_default();
    let advertised = address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
    if advertised != host && super::is_host(advertised) {
        names.push(advertised.to_owned());
    }
    Ok(names)
}

/// Returns a new private key in PEM format.
pub(super) fn generate_key() -> Result<String, Error> {
    Ok(KeyPair::generate().map_err(signing_error)?.serialize_pem())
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

pub(super) fn damaged(path: &Path, cause: impl std::fmt::Display) -> Error {
    let error = Code::ClusterFiles.error(format!("cannot use {}: {cause}", path.display()));
    error.with_workaround("Restore the file from your backup of the directory.")
}

fn signing_error(error: rcgen::Error) -> Error {
    Code::Internal.error("cannot create a certificate").with_cause(error)
}
