//! The credentials of a private worker, for `--source-password-command` and `--target-password-command`.

use dm_proto::config::{CredentialConfig, WorkerFile};
use dm_proto::error::{Code, Error};
use std::collections::BTreeMap;

pub(super) const WORKER_CONFIG: &str = "private/dm-worker.toml";

/// Credentials by name.
pub(crate) type Credentials = BTreeMap<String, CredentialConfig>;

/// Adds the credentials of this run to those of the earlier runs. The earlier ones stay, because the stored source and
/// task name them until `migrate` has updated both, and no source runs without its credentials.
pub(super) fn merge(stored: &mut Credentials, given: Credentials) -> Result<(), Error> {
    for (name, credential) in &given {
        credential.load(name)?;
    }
    // The worker would not start with a credential whose certificate files have been removed since.
    stored.retain(|name, credential| credential.load(name).is_ok());
    stored.extend(given);
    Ok(())
}

/// Returns the worker's configuration file.
pub(super) fn worker_config(credentials: &Credentials) -> Result<String, Error> {
    let file = WorkerFile { credentials: Some(credentials.clone()), ..WorkerFile::default() };
    toml::to_string(&file).map_err(|error| {
        Code::PrivateCluster.error("cannot write the worker's configuration").with_cause(error)
    })
}
