//! Removes users and hosts from the directory, and records their keys.
//!
//! The record outlasts their files. A removal while the cluster is down is finished from it, and so is one that the
//! masters have lost in a restore.

use std::{collections::BTreeMap, fs, path::Path};

use dm_net::certificate_keys;
use dm_proto::config::{Role, WorkerFile};
use dm_proto::error::{Code, Error};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::authority::{Holder, holders};
use super::configs::{self, MASTER_FILE, WORKER_FILE};
use super::directory::Directory;
use super::install_command;

const RECORD_FILE: &str = "removed.json";
/// The keys that `change-ca reissue --new-keys` has replaced. Their holders may still have them.
const PREVIOUS_KEYS_FILE: &str = "previous-keys.json";

/// The fingerprints of the replaced keys of each `user NAME` and `host NAME`.
type PreviousKeys = BTreeMap<String, Vec<String>>;

/// A user or a host that was removed. The field names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Removal {
    /// `user NAME` or `host NAME`.
    pub holder: String,
    /// The fingerprint of the holder's key.
    pub key: String,
    /// The fingerprints of the keys that the holder had before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous_keys: Vec<String>,
    /// The name of the host's master, if it has one.
    pub master: Option<String>,
    /// The name of the host's worker, if it has one.
    pub worker: Option<String>,
    /// Whether the cluster has yet to confirm the revocation.
    pub pending: bool,
}

impl Removal {
    /// Returns all keys of the holder, each with the holder's description, as a revocation names them.
    pub(crate) fn keys(&self) -> BTreeMap<String, String> {
        let keys = self.previous_keys.iter().chain([&self.key]);
        keys.map(|key| (key.clone(), self.holder.clone())).collect()
    }
}

/// The directory with its record of removals. Nothing changes on disk before [`Self::save`].
pub(crate) struct Removals {
    directory: Directory,
    pub records: Vec<Removal>,
    /// The subdirectory of the holder that is being removed.
    obsolete: Option<String>,
}

impl Removals {
    pub(crate) fn open(root: &Path) -> Result<Self, Error> {
        let directory = Directory::open(root);
        Ok(Self { records: read_records(&directory)?, directory, obsolete: None })
    }

    /// Returns the keys of the directory's CAs.
    pub(crate) fn authorities(&self) -> Result<Vec<String>, Error> {
        self.read_keys("ca.pem")
    }

    /// Takes a user's role and files away. Fails if no other administrator would remain.
    pub(crate) fn remove_user(&mut self, user: &str) -> Result<Removal, Error> {
        let holder = Holder::User(user);
        let mut users = self.directory.list("users")?;
        let hosts = self.directory.list("hosts")?;
        if !users.iter().any(|other| other == user) {
            self.check_has_no_role(&hosts, user)?;
        }
        self.check_exists(holder, user, &users)?;
        configs::check_hosts(&self.directory, &hosts)?;

        users.retain(|other| other != user);
        for tls in configs::read_masters(&self.directory, &hosts)?.into_iter().filter_map(|master| master.tls)
        {
            let is_admin = |name: &str| tls.role(name) >= Some(Role::Admin);
            if is_admin(user) && !users.iter().any(|other| is_admin(other)) {
                let error = Code::RevocationRefused.error(format!("user {user} is the last administrator"));
                return Err(error.with_workaround(format!(
                    "First run `{}`, and install the hosts' files.",
                    self.directory.command("add-user NAME --role admin")
                )));
            }
        }

        configs::withdraw_role(&mut self.directory, &hosts, user)?;
        self.start_removal(holder)
    }

    /// Takes a host's files away, and its master out of the other files. Fails if no master would remain.
    pub(crate) fn remove_host(&mut self, host: &str) -> Result<Removal, Error> {
        let holder = Holder::Host(host);
        let mut hosts = self.directory.list("hosts")?;
        self.check_exists(holder, host, &hosts)?;
        configs::check_hosts(&self.directory, &hosts)?;

        let mut removal = self.start_removal(holder)?;
        let worker_file = holder.file(WORKER_FILE);
        if self.directory.has(&worker_file) {
            let name = WorkerFile::parse(&self.directory.read(&worker_file)?)?.name;
            removal.worker = Some(name.unwrap_or_else(|| host.to_owned()));
        }
        if !self.directory.has(&holder.file(MASTER_FILE)) {
            return Ok(removal);
        }

        removal.master =
            configs::read_masters(&self.directory, &[host.to_owned()])?.pop().map(|master| master.name);
        hosts.retain(|other| other != host);
        let masters = configs::read_masters(&self.directory, &hosts)?;
        if masters.is_empty() {
            let error = Code::RevocationRefused.error(format!("host {host} has the only master"));
            return Err(error.with_workaround(format!(
                "First run `{}`, and start that host.",
                self.directory.command("add-host HOST")
            )));
        }
        let users = self.directory.list("users")?;
        configs::set_masters(&mut self.directory, &masters, &hosts, &users)?;
        Ok(removal)
    }

    /// Adds or updates the record of a removal, and writes all changes.
    pub(crate) fn save(&mut self, removal: Removal) -> Result<(), Error> {
        match self.records.iter_mut().find(|record| record.key == removal.key) {
            Some(record) => *record = removal,
            None => self.records.push(removal),
        }
        write_json(&mut self.directory, RECORD_FILE, &self.records)?;
        self.directory.save()?;

        // The certificate goes last, because until the record is written, nothing else names the key.
        let Some(obsolete) = self.obsolete.take() else { return Ok(()) };
        let path = self.directory.path(&obsolete);
        fs::remove_dir_all(&path).map_err(|error| {
            let error = Code::ClusterFiles.error(format!("cannot delete {}: {error}", path.display()));
            error.with_workaround("Delete that directory yourself.")
        })
    }

    /// Returns the shell loop that installs the files of all hosts.
    pub(crate) fn install_command(&self) -> Result<String, Error> {
        Ok(install_command(&self.directory, &self.directory.list("hosts")?, None))
    }

    /// Returns the error for a removal that the cluster has not confirmed.
    pub(crate) fn pending_error(&self, removal: &Removal) -> Error {
        pending_error(&self.directory, removal)
    }

    /// Fails if `user`, whose files are not in the directory, still has a role.
    fn check_has_no_role(&self, hosts: &[String], user: &str) -> Result<(), Error> {
        let Some(role) = configs::granted_roles(&self.directory, hosts, user)?.pop_first() else {
            return Ok(());
        };
        let path = self.directory.path("users").join(user);
        let message = format!("user {user} has the role {role}, but {} is missing", path.display());
        Err(Code::ClusterFiles.error(message).with_workaround(
            "Restore that directory from the user's copy or your backup, and run the command again. If you have \
             only the certificate, run `dmctl cluster revoke FILE`.",
        ))
    }

    fn check_exists(&self, holder: Holder<'_>, name: &str, existing: &[String]) -> Result<(), Error> {
        if existing.iter().any(|other| other == name) {
            return Ok(());
        }
        check_not_pending(&self.directory, holder)?;
        let root = self.directory.path("");
        let error = Code::ClusterFiles.error(format!("{} has no {}", root.display(), describe(holder)));
        Err(error.with_workaround(
            "Check the name and --dir. For a certificate that is not in the directory, run `dmctl cluster revoke FILE`.",
        ))
    }

    /// Reads the holder's keys, and marks its files for deletion. Fails if somebody else has one of them.
    fn start_removal(&mut self, holder: Holder<'_>) -> Result<Removal, Error> {
        let key = self.key_of(holder)?;
        let mut recorded: PreviousKeys = read_json(&self.directory, PREVIOUS_KEYS_FILE)?;
        let previous_keys = recorded.remove(&describe(holder)).unwrap_or_default();

        let hosts = self.directory.list("hosts")?;
        let users = self.directory.list("users")?;
        for other in holders(&hosts, &users).filter(|other| describe(*other) != describe(holder)) {
            // The missing certificate of somebody else must not delay a revocation.
            if self
                .key_of(other)
                .is_ok_and(|other_key| other_key == key || previous_keys.contains(&other_key))
            {
                let message = format!("{} has the same key as {}", describe(holder), describe(other));
                return Err(Code::RevocationRefused.error(message).with_workaround(
                    "First give the other one a certificate with a new key, and install it.",
                ));
            }
        }

        self.obsolete = Some(holder.file(""));
        Ok(Removal {
            holder: describe(holder),
            key,
            previous_keys,
            master: None,
            worker: None,
            pending: true,
        })
    }

    fn key_of(&self, holder: Holder<'_>) -> Result<String, Error> {
        Ok(self.read_keys(&holder.credential("pem"))?.swap_remove(0))
    }

    /// Returns the keys of the certificates in a file. Fails if there are none.
    fn read_keys(&self, file: &str) -> Result<Vec<String>, Error> {
        let keys = certificate_keys(&self.directory.read(file)?);
        if keys.is_empty() {
            return Err(damaged(&self.directory, file, "it has no valid certificate"));
        }
        Ok(keys)
    }
}

/// Fails while the previous key of `holder` is not revoked. If a user got the role back now, that key would get it too.
pub(super) fn check_not_pending(directory: &Directory, holder: Holder<'_>) -> Result<(), Error> {
    let holder = describe(holder);
    match read_records(directory)?.iter().find(|record| record.pending && record.holder == holder) {
        Some(record) => Err(pending_error(directory, record)),
        None => Ok(()),
    }
}

/// Returns whether a holder with this name was removed before.
pub(super) fn was_removed(directory: &Directory, holder: Holder<'_>) -> Result<bool, Error> {
    let holder = describe(holder);
    Ok(read_records(directory)?.iter().any(|record| record.holder == holder))
}

/// Saves the keys that the holders have on the disk, so that a removal also revokes them after they are replaced.
pub(super) fn record_previous_keys(directory: &Directory, replaced: &[Holder<'_>]) -> Result<(), Error> {
    let mut saved = directory.saved();
    let mut recorded: PreviousKeys = read_json(&saved, PREVIOUS_KEYS_FILE)?;
    for holder in replaced {
        // `reissue` also replaces a lost certificate, whose key is unknown.
        let file = holder.credential("pem");
        if !saved.has(&file) {
            continue;
        }
        let Some(key) = certificate_keys(&saved.read(&file)?).into_iter().next() else { continue };

        let keys = recorded.entry(describe(*holder)).or_default();
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    write_json(&mut saved, PREVIOUS_KEYS_FILE, &recorded)?;
    saved.save()
}

fn pending_error(directory: &Directory, removal: &Removal) -> Error {
    let message = format!("{} is removed from the directory, but its key is not revoked yet", removal.holder);
    Code::RemovalPending.error(message).with_workaround(format!(
        "When the cluster has a leader again, run `{}`.",
        directory.command("finish-removals")
    ))
}

fn read_records(directory: &Directory) -> Result<Vec<Removal>, Error> {
    read_json(directory, RECORD_FILE)
}

/// Reads a record. A missing file means an empty one.
fn read_json<T: DeserializeOwned + Default>(directory: &Directory, file: &str) -> Result<T, Error> {
    if !directory.has(file) {
        return Ok(T::default());
    }
    serde_json::from_str(&directory.read(file)?).map_err(|error| damaged(directory, file, error))
}

fn write_json(directory: &mut Directory, file: &str, record: &impl Serialize) -> Result<(), Error> {
    let text = serde_json::to_string_pretty(record)
        .map_err(|error| Code::Internal.error(format!("cannot format {file}")).with_cause(error))?;
    directory.write(file, text + "\n");
    Ok(())
}

fn damaged(directory: &Directory, file: &str, cause: impl std::fmt::Display) -> Error {
    super::authority::damaged(&directory.path(file), cause)
}

fn describe(holder: Holder<'_>) -> String {
    match holder {
        Holder::Host(host) => format!("host {host}"),
        Holder::User(user) => format!("user {user}"),
    }
}
