//! The directory with the state of a private cluster. `docs/reference/migrate.md` lists its files.

use super::credentials::Credentials;
use crate::client::ClusterClient;
use crate::failure::Failure;
use dm_net::Security;
use dm_proto::config::JoinTokenConfig;
use dm_proto::error::{Code, Error};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::{NamedTempFile, TempDir};

pub(super) const TOKEN: &str = "token";
pub(super) const SECRET_KEY: &str = "private/secret.key";
/// Holds the servers' own directories and logs. Only the owner can enter it, whatever the mode of its parent.
pub(super) const PRIVATE: &str = "private";
/// The statements that undo the settings which the scripts of `dmctl migrate` have asked for.
pub(crate) const RESTORE_SETTINGS: &str = "restore-settings.sql";
const SETTINGS: &str = "private/cluster.json";
/// The running cluster holds an exclusive lock on this file.
pub(super) const CLUSTER_LOCK: &str = "private/cluster.lock";
/// Each other dmctl that is connected holds a shared lock on this file.
pub(super) const CLIENT_LOCK: &str = "private/client.lock";
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The settings that outlast a run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Settings {
    /// Identifies the migration that the directory belongs to.
    pub migration: String,
    /// The master's client and peer ports, and the worker's port.
    pub ports: [u16; 3],
    pub cutover_hook: Option<PathBuf>,
    /// The worker's credentials. Later commands in the directory need them without the flags of `migrate`.
    pub credentials: Credentials,
}

/// A data directory, which need not exist yet.
pub(crate) struct DataDir {
    path: PathBuf,
    _temporary: Option<TempDir>,
}

impl DataDir {
    pub(crate) fn new(path: &Path) -> Result<Self, Error> {
        Ok(Self {
            path: std::path::absolute(path).map_err(|error| io_error(path, &error))?,
            _temporary: None,
        })
    }

    /// Returns the directory of a migration below the user's state directory.
    pub(crate) fn default_for(migration: &str) -> Result<Self, Error> {
        let root = state_home().ok_or_else(|| {
            let error =
                Code::PrivateCluster.error("there is no home directory for the state of the migration");
            error.with_workaround("Specify --data-dir.")
        })?;
        Self::new(&root.join("raft-dm").join(migration))
    }

    /// Creates a directory that is deleted when the value is dropped.
    pub(crate) fn temporary() -> Result<Self, Error> {
        // A container may have no writable /tmp, so fall back to the user's state directory.
        let directory = TempDir::with_prefix("raft-dm-")
            .or_else(|error| TempDir::new_in(state_home().ok_or(error)?))
            .map_err(|error| {
                io_error(&std::env::temp_dir(), &error).with_workaround("Set TMPDIR to a writable directory.")
            })?;
        Ok(Self { path: directory.path().to_owned(), _temporary: Some(directory) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn create(&self) -> Result<(), Error> {
        let path = self.path.join(PRIVATE);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        let metadata = created.and_then(|()| path.metadata()).map_err(|error| io_error(&path, &error))?;

        // Reject a directory of another user, who could read the passwords and choose the hook that runs.
        if metadata.uid() != rustix::process::geteuid().as_raw() {
            return Err(io_error(&path, &std::io::Error::other("it belongs to another user")));
        }
        Ok(())
    }

    /// Creates the random token and the key that encrypts the stored passwords.
    pub(super) fn create_secrets(&self) -> Result<(), Error> {
        for name in [TOKEN, SECRET_KEY] {
            if !self.path.join(name).exists() {
                self.write(name, &hex::encode(rand::random::<[u8; 32]>()))?;
            }
        }
        Ok(())
    }

    /// Returns the stored settings, or `None` if no cluster has run in the directory.
    pub(super) fn settings(&self) -> Result<Option<Settings>, Error> {
        let path = self.path.join(SETTINGS);
        match std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            settings => settings.map(Some).map_err(|error| io_error(&path, &error)),
        }
    }

    pub(super) fn existing_settings(&self) -> Result<Settings, Error> {
        self.settings()?.ok_or_else(|| {
            Code::PrivateCluster
                .error(format!("{} is not the data directory of a migration", self.path.display()))
                .with_workaround(
                    "Set --data-dir or DM_DATA_DIR to the directory that `dmctl migrate` has printed.",
                )
        })
    }

    /// Reserves the directory for `migration`. Until then, a corrected command can reuse it.
    pub(crate) fn claim(&self, migration: String) -> Result<(), Error> {
        self.store_settings(&Settings { migration, ..self.existing_settings()? })
    }

    pub(super) fn store_settings(&self, settings: &Settings) -> Result<(), Error> {
        let json = serde_json::to_string(settings).map_err(|error| io_error(&self.path, &error.into()))?;
        self.write(SETTINGS, &json)
    }

    /// Writes a file for the user, and returns its path.
    pub(crate) fn save(&self, name: &str, text: &str) -> Result<PathBuf, Error> {
        self.create()?;
        self.write(name, text)?;
        Ok(self.path.join(name))
    }

    /// Returns the lines of a file from [`Self::save`], which need not exist.
    pub(crate) fn saved_lines(&self, name: &str) -> Result<Vec<String>, Error> {
        let path = self.path.join(name);
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            text => Ok(text.map_err(|error| io_error(&path, &error))?.lines().map(str::to_owned).collect()),
        }
    }

    /// Replaces a file atomically and durably. Only the owner can read it.
    fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.path.join(name);
        let parent = path.parent().unwrap_or(&self.path);
        let written = NamedTempFile::new_in(parent).and_then(|mut file| {
            writeln!(file, "{text}")?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(parent)?.sync_all()
        });
        written.map_err(|error| io_error(&path, &error))
    }

    fn open_lock(&self, name: &str) -> Result<File, Error> {
        let path = self.path.join(name);
        let file = File::options().read(true).append(true).create(true).mode(0o600).open(&path);
        file.map_err(|error| io_error(&path, &error))
    }

    /// Takes an exclusive lock. Returns `None` if another process still holds the lock after `timeout`.
    pub(super) async fn lock(&self, name: &str, timeout: Duration) -> Result<Option<File>, Error> {
        let file = self.open_lock(name)?;
        let started = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Some(file)),
                Err(TryLockError::WouldBlock) if started.elapsed() >= timeout => return Ok(None),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(io_error(&self.path.join(name), &error)),
            }
        }
    }

    /// Registers this process as a client for as long as the returned file is open. Returns `None` if the cluster is
    /// not running.
    pub(crate) async fn register_client(&self) -> Result<Option<File>, Error> {
        self.existing_settings()?;
        if self.lock(CLUSTER_LOCK, Duration::ZERO).await?.is_some() {
            return Ok(None);
        }

        let file = self.open_lock(CLIENT_LOCK)?;
        file.lock_shared().map_err(|error| io_error(&self.path.join(CLIENT_LOCK), &error))?;
        Ok(Some(file))
    }

    /// Connects to the private master, which has to prove that it knows the token.
    pub(crate) async fn connect(&self) -> Result<ClusterClient, Failure> {
        let token = JoinTokenConfig { path: self.path.join(TOKEN), optional: false };
        let security = Security::for_client(None)?.with_join_token(Some(&token))?;
        let [client_port, ..] = self.existing_settings()?.ports;
        ClusterClient::connect(security, vec![format!("127.0.0.1:{client_port}")]).await
    }
}

fn state_home() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    configured.or_else(|| Some(std::env::home_dir()?.join(".local/state")))
}

pub(super) fn io_error(path: &Path, cause: &std::io::Error) -> Error {
    let error = Code::PrivateCluster.error(format!("cannot use {}", path.display())).with_cause(cause);
    error.with_workaround("Check the permissions and the free space, or specify another --data-dir.")
}

/// Returns the statements that undo the settings for which `dmctl migrate` has asked on this machine. `addresses` are those
/// of the task's sources and of its target. A file that cannot be read yields a comment with the reason.
pub(crate) fn restoring_statements(data_dir: Option<&Path>, task: &str, addresses: &[&str]) -> Vec<String> {
    let directory = match (data_dir, addresses) {
        (Some(path), _) => DataDir::new(path),
        (None, [source, target]) => match DataDir::default_for(&migration_identity(task, source, target)) {
            Ok(directory) => Ok(directory),
            // Without a home directory, nothing can have been recorded.
            Err(_) => return Vec::new(),
        },
        (None, _) => return Vec::new(),
    };

    let saved = directory.and_then(|directory| directory.saved_lines(RESTORE_SETTINGS));
    saved.unwrap_or_else(|error| vec![format!("-- {}", error.message)])
}

/// Returns a text that distinguishes a migration from others by its task and its addresses, and is valid as a file
/// name.
pub(crate) fn migration_identity(task: &str, source: &str, target: &str) -> String {
    format!("{task}-{}", short_hash(&format!("{source} {target}")))
}

/// Stored checkpoints and data directories have this hash in their names, so it must never change.
pub(crate) fn short_hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..3])
}
