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
    stored.extend(given);
    Ok(())
}

/// Returns the worker's configuration file.
pub(super) fn worker_config(credentials: &Credentials) -> Result<String, Error> {
    // The worker would not start with a credential whose certificate files are missing. They may be back on a later run.
    let mut loadable = credentials.clone();
    loadable.retain(|name, credential| credential.load(name).is_ok());

    let file = WorkerFile { credentials: Some(loadable), ..WorkerFile::default() };
    toml::to_string(&file).map_err(|error| {
        Code::PrivateCluster.error("cannot write the worker's configuration").with_cause(error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_with_a_missing_file_is_kept_but_not_given_to_the_worker() {
        let usable = CredentialConfig {
            host: "db".to_owned(),
            port: 3306,
            user: "dm".to_owned(),
            password_command: Some("/bin/true".into()),
            ..CredentialConfig::default()
        };
        let moved = CredentialConfig { ssl_ca: Some("/nonexistent/ca.pem".into()), ..usable.clone() };
        let mut stored = Credentials::from([("moved".to_owned(), moved)]);

        merge(&mut stored, Credentials::from([("usable".to_owned(), usable)])).unwrap();
        assert!(stored.contains_key("moved"));
        let config = worker_config(&stored).unwrap();
        assert!(config.contains("usable") && !config.contains("moved"), "{config}");
    }
}
