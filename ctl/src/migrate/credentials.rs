//! `--source-password-command` and `--target-password-command`, which become credentials of the private worker.

use super::server::{Server, Side};
use super::tls_options::Tls;
use crate::args::MigrateArgs;
use crate::private_cluster::{Credentials, short_hash};
use dm_proto::config::{CredentialConfig, SslMode};
use dm_proto::error::{Code, Error};
use std::path::{Path, PathBuf};

impl Side {
    fn password_command(self, args: &MigrateArgs) -> Option<&Path> {
        match self {
            Self::Source => args.source_password_command.as_deref(),
            Self::Target => args.target_password_command.as_deref(),
        }
    }

    /// Returns the absolute path of the program that prints this side's password, if a flag names one.
    pub(super) fn find_password_command(self, args: &MigrateArgs) -> Result<Option<PathBuf>, Error> {
        let Some(path) = self.password_command(args) else { return Ok(None) };
        let is_executable = path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok();
        match std::path::absolute(path) {
            Ok(path) if is_executable => Ok(Some(path)),
            // The value is not quoted, because it may be a command line with a token.
            _ => Err(Code::MigrateArguments
                .error(format!("--{}-password-command does not name an executable file", self.name()))
                .with_workaround("Put the command into a script, make it executable, and specify its path.")),
        }
    }
}

impl Server {
    /// Returns the name of the credential for the TLS setting `tls`. A later run with another address gets another
    /// name, so it does not redefine the credential which the stored task names. Other paths of the TLS files do.
    pub(super) fn credential_name(&self, tls: Tls) -> String {
        let mode = ssl_mode(tls).map_or("", SslMode::as_str);
        let files: Vec<String> = self.tls_files.keys().map(ToString::to_string).collect();
        let login = format!("{} {} {mode} {}", self.user, self.address(), files.join(" "));
        format!("{}-{}", self.side.name(), short_hash(&login))
    }

    /// Returns a credential for each TLS setting that the probe may choose, or none if the password is stored.
    pub(super) fn credentials(&self, replicas: &[String]) -> Credentials {
        let Some(program) = &self.password_command else { return Credentials::new() };

        let mut credentials = Credentials::new();
        for tls in self.tls.attempts() {
            let mode = ssl_mode(tls);
            let file = |key: &str| mode.and(self.tls_files.get(key)).map(PathBuf::from);
            let credential = CredentialConfig {
                host: self.host.clone(),
                port: self.port,
                user: self.user.clone(),
                password_command: Some(program.clone()),
                ssl_mode: mode.map(|mode| mode.as_str().to_owned()),
                ssl_ca: file("ssl-ca"),
                ssl_cert: file("ssl-cert"),
                ssl_key: file("ssl-key"),
                enable_cleartext_plugin: self.allows_cleartext,
                replicas: Some(replicas.to_vec()),
                ..CredentialConfig::default()
            };
            credentials.insert(self.credential_name(tls), credential);
        }
        credentials
    }
}

impl Tls {
    /// Returns the settings to try, in this order.
    pub(super) fn attempts(self) -> Vec<Self> {
        match self {
            Self::Preferred => vec![Self::Enabled(SslMode::Required), Self::Disabled],
            tls => vec![tls],
        }
    }
}

/// Returns `None` for a connection without TLS.
pub(super) fn ssl_mode(tls: Tls) -> Option<SslMode> {
    match tls {
        Tls::Disabled => None,
        Tls::Preferred => Some(SslMode::Required),
        Tls::Enabled(mode) => Some(mode),
    }
}
