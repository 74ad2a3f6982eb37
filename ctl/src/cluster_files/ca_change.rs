//! `cluster change-ca`: replaces the CA while every member and user keeps access.
//!
//! | after | `next-ca.pem` | `next-ca.key` | `ca.key` | every `ca.pem` |
//! |---|---|---|---|---|
//! | `trust` | new | new | previous | both |
//! | `reissue` | new | absent | new | both |
//! | `finish` | absent | absent | new | new |
//!
//! Each step checks the result of the step before it, and the later two delete their `next-ca` file last. So an
//! interrupted step can be repeated, and cannot be skipped.

use dm_net::verify_certificate;
use dm_proto::error::{Code, Error};

use super::authority::{Authority, CURRENT_CA, CaFiles, Holder, generate_key, holders, trust_files};
use super::bundle::{self, Certificate};
use super::directory::Directory;
use super::{install_command, removals, running_members};
use crate::args::{CaStep, ClusterFilesArgs};

const NEXT_CA: CaFiles = CaFiles { certificate: "next-ca.pem", key: "next-ca.key" };
/// The new CA, once `reissue` has moved its key.
const PROMOTED_CA: CaFiles = CaFiles { certificate: NEXT_CA.certificate, key: CURRENT_CA.key };
/// The CA that `finish` removes from every `ca.pem`. The file remains as the record of a completed change.
const PREVIOUS_CA_FILE: &str = "previous-ca.pem";

/// Runs one step, and returns the next steps for the operator.
pub(super) async fn run(args: &ClusterFilesArgs, step: CaStep, new_keys: bool) -> Result<String, Error> {
    let directory = Directory::open(&args.dir);
    if new_keys && step != CaStep::Reissue {
        let error = Code::ClusterFiles.error("--new-keys belongs to the step `reissue`");
        return Err(error.with_workaround("Run this step without --new-keys."));
    }

    let hosts = directory.list("hosts")?;
    let users = directory.list("users")?;
    let mut change = CaChange { directory, hosts, users, days: args.days };
    match step {
        CaStep::Trust => change.trust(),
        CaStep::Reissue => change.reissue(new_keys).await,
        CaStep::Finish => change.finish().await,
    }
}

struct CaChange {
    directory: Directory,
    hosts: Vec<String>,
    users: Vec<String>,
    days: u32,
}

impl CaChange {
    /// Adds the new CA to every `ca.pem`. The previous CA's key is not needed, because it may be lost.
    fn trust(&mut self) -> Result<String, Error> {
        if self.promoted_ca().is_some() {
            return Err(self.out_of_order("the certificates are already from the new CA", "finish"));
        }

        let installed = self.installed_cas()?;
        let current = CURRENT_CA.read(&self.directory).ok();
        if !self.directory.has(NEXT_CA.certificate) {
            self.add_next_ca(current.as_ref(), &installed)?;
        }
        let next = NEXT_CA.read_valid(&self.directory, self.days)?;
        let previous = current.into_iter().chain(installed).find(|certificate| *certificate != next);

        // No holder may trust the new CA before its key and the record of the previous CA are on the disk.
        self.directory.write(PREVIOUS_CA_FILE, previous.as_ref().map(Certificate::pem).unwrap_or_default());
        self.directory.save()?;

        if let Some(previous) = &previous {
            self.edit(CURRENT_CA.certificate, |text| previous.added_to(text))?;
        }
        for file in &self.ca_files()? {
            self.edit(file, |text| next.added_to(text))?;
        }
        self.directory.save()?;

        Ok(format!(
            "Every ca.pem now also has the new CA, `{}`.\nEach user needs the new ca.pem: {}.\n{}\n\n\
             When all hosts and users have their files, run:\n\n  {}",
            next.common_name,
            self.users.join(", "),
            self.install_advice(),
            self.directory.command("change-ca reissue")
        ))
    }

    /// Returns the CAs that the first host trusts, starting with the issuer of its certificate.
    fn installed_cas(&self) -> Result<Vec<Certificate>, Error> {
        let Some(host) = self.hosts.first().map(|host| Holder::Host(host)) else { return Ok(Vec::new()) };
        let mut trusted = bundle::certificates(&self.directory.read(&host.file("ca.pem"))?);
        let own = bundle::certificates(&self.directory.read(&host.credential("pem"))?);
        trusted.sort_by_key(|ca| !own.iter().any(|certificate| ca.is_issuer_of(certificate)));
        Ok(trusted)
    }

    /// Creates the new CA. If the operator has already put another CA in the place of the `installed` one, takes that.
    fn add_next_ca(&mut self, current: Option<&Certificate>, installed: &[Certificate]) -> Result<(), Error> {
        let is_installed =
            |ca: &&Certificate| installed.iter().any(|other| other.public_key == ca.public_key);
        let Some(replacement) = current.filter(|current| !is_installed(current)) else {
            return NEXT_CA.generate(&mut self.directory);
        };
        self.directory.write(NEXT_CA.key, self.directory.read(CURRENT_CA.key)?);
        self.directory.write(NEXT_CA.certificate, replacement.pem());
        Ok(())
    }

    /// Makes the new CA the directory's own, and issues all certificates from it.
    async fn reissue(&mut self, new_keys: bool) -> Result<String, Error> {
        if !self.directory.has(NEXT_CA.certificate) {
            return Err(self.out_of_order("no change of the CA is in progress", "trust"));
        }
        let promoted = self.promoted_ca();
        let next = match &promoted {
            Some(next) => next.clone(),
            None => NEXT_CA.read(&self.directory)?,
        };
        for file in &self.ca_files()? {
            if promoted.is_some() {
                // This repairs a holder that was restored from a backup, because `trust` cannot run any more.
                self.edit(file, |text| next.added_to(text))?;
            } else if !next.is_in(&self.directory.read(file)?) {
                let problem = format!("{} lacks the new CA", self.directory.path(file).display());
                return Err(self.out_of_order(&problem, "trust"));
            }
        }

        if promoted.is_none() {
            self.directory.write(CURRENT_CA.key, self.directory.read(NEXT_CA.key)?);
        }
        let authority = Authority::open(&self.directory, self.days)?;
        let mut issued = 0;
        let mut replaced = Vec::new();
        for holder in holders(&self.hosts, &self.users) {
            // After a completed step, the holders may have installed their files, which must remain the directory's.
            if promoted.is_some() && verify(&self.directory, holder, &next).is_ok() {
                continue;
            }
            if new_keys {
                self.directory.write(&holder.credential("key"), generate_key()?);
                replaced.push(holder);
            }
            authority.issue(&mut self.directory, holder)?;
            issued += 1;
        }

        let unchecked = self.check_members("trust").await?;
        // The record comes first, because nothing else names a key once its certificate is overwritten.
        if !replaced.is_empty() {
            removals::record_previous_keys(&self.directory, &replaced)?;
        }
        self.directory.save()?;
        self.directory.delete_file(NEXT_CA.key)?;

        let (keys, user_files) =
            if new_keys { ("new", "user.key and user.pem") } else { ("their", "user.pem") };
        let outcome = match issued {
            0 => "All certificates are already from the new CA, so no certificate or key has changed."
                .to_owned(),
            _ => {
                format!("Issued certificates from the new CA for {issued} hosts and users, with {keys} keys.")
            }
        };
        Ok(format!(
            "{outcome}\n{unchecked}Each user needs the new {user_files}: {}.\n{}\n\n\
             When all hosts and users have their files, run:\n\n  {}",
            self.users.join(", "),
            self.install_advice(),
            self.directory.command("change-ca finish")
        ))
    }

    /// Removes the previous CA from every `ca.pem`. Further CAs that the operator has added remain.
    async fn finish(&mut self) -> Result<String, Error> {
        if !self.directory.has(NEXT_CA.certificate) {
            if self.directory.has(PREVIOUS_CA_FILE) {
                return Ok(format!("The last change of the CA is finished.\n{}", self.install_advice()));
            }
            return Err(self.out_of_order("no change of the CA is in progress", "trust"));
        }
        let Some(next) = self.promoted_ca() else {
            return Err(self.out_of_order("the certificates are not yet from the new CA", "reissue"));
        };
        for holder in holders(&self.hosts, &self.users) {
            if let Err(reason) = verify(&self.directory, holder, &next) {
                let path = self.directory.path(&holder.credential("pem"));
                let problem = format!("{} does not verify against the new CA: {reason}", path.display());
                return Err(self.out_of_order(&problem, "reissue"));
            }
        }

        // A renewed CA has several certificates for one key, and each of them would keep that key trusted.
        let previous = bundle::certificates(&self.directory.read(PREVIOUS_CA_FILE)?);
        let is_previous = |certificate: &Certificate| {
            *certificate != next
                && previous.iter().any(|previous| previous.public_key == certificate.public_key)
        };
        for file in &self.ca_files()? {
            self.edit(file, |text| {
                let outdated = bundle::certificates(text).into_iter().filter(is_previous);
                outdated.fold(next.added_to(text), |text, certificate| certificate.removed_from(&text))
            })?;
        }

        let unchecked = self.check_members("reissue").await?;
        self.directory.save()?;
        self.directory.delete_file(NEXT_CA.certificate)?;

        Ok(format!(
            "Removed the previous CA from every ca.pem.\n{unchecked}Each user needs the new ca.pem: {}.\n{}",
            self.users.join(", "),
            self.install_advice()
        ))
    }

    /// Returns the new CA if `reissue` is complete.
    fn promoted_ca(&self) -> Option<Certificate> {
        if self.directory.has(NEXT_CA.key) {
            return None;
        }
        PROMOTED_CA.read(&self.directory).ok()
    }

    /// Fails if the pending changes would cut off a running member, because it lacks the files of `previous_step`.
    /// Returns lines about the members that could not be checked.
    async fn check_members(&self, previous_step: &str) -> Result<String, Error> {
        let trial = running_members::try_changes(&self.directory, &self.hosts).await?;
        if !trial.rejecting.is_empty() {
            let message = format!(
                "these members do not use the files of the step `{previous_step}` yet, and would lose their \
                 connections: {}",
                trial.rejecting.join(", ")
            );
            return Err(Code::CaChangeOutOfOrder.error(message).with_workaround(format!(
                "Install the hosts' files, and repeat this step. `{}` prints how, and changes nothing.",
                self.directory.command(&format!("change-ca {previous_step}"))
            )));
        }

        if trial.unreachable.is_empty() {
            return Ok(String::new());
        }
        Ok(format!(
            "These members were not checked. If one is running without the files of the step `{previous_step}`,\n\
             it cannot connect to updated hosts until it has its own files:\n  {}\n",
            trial.unreachable.join("\n  ")
        ))
    }

    /// Returns every `ca.pem`, including the directory's own.
    fn ca_files(&self) -> Result<Vec<String>, Error> {
        let mut files = trust_files(&self.directory)?;
        files.push(CURRENT_CA.certificate.to_owned());
        Ok(files)
    }

    fn edit(&mut self, file: &str, change: impl FnOnce(&str) -> String) -> Result<(), Error> {
        let text = change(&self.directory.read(file)?);
        self.directory.write(file, text);
        Ok(())
    }

    fn install_advice(&self) -> String {
        let command = install_command(&self.directory, &self.hosts, None);
        format!("Install the hosts' files, which needs no restart:\n\n{command}")
    }

    fn out_of_order(&self, problem: &str, step: &str) -> Error {
        let command = self.directory.command(&format!("change-ca {step}"));
        Code::CaChangeOutOfOrder.error(problem).with_workaround(format!("Run `{command}` first."))
    }
}

/// Verifies the holder's certificate as a peer would that trusts only `ca`.
fn verify(directory: &Directory, holder: Holder<'_>, ca: &Certificate) -> Result<(), String> {
    let certificate = directory.read(&holder.credential("pem")).map_err(|error| error.message.clone())?;
    verify_certificate(&certificate, &ca.pem())
}
