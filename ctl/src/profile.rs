//! The addresses and credentials with which dmctl connects: from a flag, else a variable, else the profile.

use crate::args::ConnectionArgs;
use crate::files::read_file;
use dm_proto::config::decode_toml;
use dm_proto::error::{Code, Error};
use serde::Deserialize;
use std::path::Path;

/// The connection settings. In a profile, each key has the name of its flag.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Profile {
    pub master_addr: Option<String>,
    pub ssl_ca: Option<String>,
    pub ssl_cert: Option<String>,
    pub ssl_key: Option<String>,
    pub join_token_path: Option<String>,
}

impl Profile {
    /// Returns the path of the selected profile. An empty flag overrides the variable.
    pub fn path(flags: &ConnectionArgs) -> Option<String> {
        flag_or_variable(&flags.profile, "DM_PROFILE").filter(|path| !path.is_empty())
    }

    /// Returns the effective settings.
    pub fn resolve(flags: &ConnectionArgs) -> Result<Self, Error> {
        let file = Self::path(flags).map(|path| Self::read(&path)).transpose()?.unwrap_or_default();
        // As in DM, an empty --master-addr counts as not set.
        let addresses = flags.master_addr.clone().filter(|addresses| !addresses.is_empty());
        Ok(Self {
            master_addr: flag_or_variable(&addresses, "DM_MASTER_ADDR").or(file.master_addr),
            ssl_ca: flag_or_variable(&flags.ssl_ca, "DM_SSL_CA").or(file.ssl_ca),
            ssl_cert: flag_or_variable(&flags.ssl_cert, "DM_SSL_CERT").or(file.ssl_cert),
            ssl_key: flag_or_variable(&flags.ssl_key, "DM_SSL_KEY").or(file.ssl_key),
            join_token_path: flag_or_variable(&flags.join_token_path, "DM_JOIN_TOKEN_PATH")
                .or(file.join_token_path),
        })
    }

    /// Reads a profile. Its paths are relative to its own directory, so that the directory can be copied to a user.
    fn read(path: &str) -> Result<Self, Error> {
        let text = read_file(path).map_err(|failure| Code::ProfileInvalid.error(failure.text()))?;
        let mut profile: Self = decode_toml(&text, &format!("profile {path}"), Code::ProfileInvalid)?;

        // The profile may be a symbolic link, or a pipe, which has no canonical path.
        let location = std::fs::canonicalize(path).unwrap_or_else(|_| path.into());
        let directory = location.parent().unwrap_or(Path::new(""));
        let files =
            [&mut profile.ssl_ca, &mut profile.ssl_cert, &mut profile.ssl_key, &mut profile.join_token_path];
        for file in files.into_iter().flatten().filter(|file| !file.is_empty()) {
            *file = directory.join(&*file).to_string_lossy().into_owned();
        }
        Ok(profile)
    }
}

fn flag_or_variable(flag: &Option<String>, variable: &str) -> Option<String> {
    flag.clone().or_else(|| std::env::var(variable).ok().filter(|value| !value.is_empty()))
}
