//! `[credentials.NAME]` in a worker's configuration: a password from outside, and the only login that may use it.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    DatabaseTls, endpoint::check_cleartext_transport, security::SecurityYaml, tls_files::read_pem_file,
    units::parse_replica,
};
use crate::error::{Code, Error};

const MAX_NAME_CHARS: usize = 64;

/// A database account whose password the worker gets from a file or a program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct CredentialConfig {
    /// The `host` of the source or the target. The password is sent nowhere else. Required.
    pub host: String,
    /// The `port` of the source or the target. Required.
    pub port: u16,
    /// The `user` of the source or the target. Required.
    pub user: String,
    /// File that contains the password. Set either this key or `password-command`.
    pub password_file: Option<PathBuf>,
    /// Program that prints the password. It runs without arguments and without a shell.
    pub password_command: Option<PathBuf>,
    /// `REQUIRED`, `VERIFY_CA` or `VERIFY_IDENTITY`, as in a `security` block. Default: `REQUIRED` if another `ssl-` key
    /// is set, and otherwise no TLS.
    pub ssl_mode: Option<String>,
    /// File with the CA certificates that verify the server's certificate. Default: the server is not verified.
    pub ssl_ca: Option<PathBuf>,
    /// File with the client certificate.
    pub ssl_cert: Option<PathBuf>,
    /// File with the private key for `ssl-cert`.
    pub ssl_key: Option<PathBuf>,
    /// Allowed common names for the server's certificate. Requires `ssl-ca`. Default: any name.
    pub cert_allowed_cn: Option<Vec<String>>,
    /// Sends the password in cleartext if the server requests it (`mysql_clear_password`), as IAM, PAM and LDAP accounts
    /// need. Requires `ssl-ca` or a Unix socket. Default: `false`.
    pub enable_cleartext_plugin: bool,
    /// Addresses (`host:port`) of the target's replicas, which also receive the password, so that their lag can
    /// throttle a task.
    pub replicas: Option<Vec<String>>,
}

/// Where the password of a credential comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordOrigin {
    /// The contents of this file.
    File(PathBuf),
    /// The output of this program.
    Program(PathBuf),
}

/// A validated credential, with the contents of its certificate files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    /// The name by which sources and tasks refer to the credential.
    pub name: String,
    /// Host name, IP address, or the path of a Unix socket.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Account name.
    pub user: String,
    /// The file or the program, with an absolute path.
    pub origin: PasswordOrigin,
    /// `None` means that connections are not encrypted.
    pub tls: Option<DatabaseTls>,
    /// Whether the server may request the password in cleartext.
    pub allows_cleartext: bool,
    /// The hosts and ports of further servers that may receive the password.
    pub replicas: Vec<(String, u16)>,
}

impl Credential {
    /// Returns whether the password may be sent to this server for this user.
    pub fn permits(&self, host: &str, port: u16, user: &str) -> bool {
        let is_replica = self.replicas.iter().any(|replica| replica.0 == host && replica.1 == port);
        user == self.user && (is_replica || (host == self.host && port == self.port))
    }
}

/// Formats an account as `user@host:port`. The leader compares this text of a worker's credential with that of a file.
pub fn format_account(user: &str, host: &str, port: u16) -> String {
    format!("{user}@{host}:{port}")
}

/// Fails unless `name` can be the name of a credential.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if (1..=MAX_NAME_CHARS).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }

    // The text is not quoted, because it may be a password in the wrong key.
    let message =
        format!("the name of a credential must have 1 to {MAX_NAME_CHARS} letters, digits, `_` or `-`");
    Err(Code::CredentialInvalid.error(message))
}

impl CredentialConfig {
    /// Validates the settings and reads the certificate files. The password's file or program need not exist yet.
    pub fn load(&self, name: &str) -> Result<Credential, Error> {
        check_name(name)?;
        self.validate(name).map_err(|error| error.annotate(format!("credential {name}")))
    }

    fn validate(&self, name: &str) -> Result<Credential, Error> {
        let required =
            [("host", self.host.is_empty()), ("port", self.port == 0), ("user", self.user.is_empty())];
        if let Some((key, _)) = required.into_iter().find(|(_, is_missing)| *is_missing) {
            return Err(Code::CredentialInvalid.error(format!("`{key}` is missing")));
        }

        let origin = match (&self.password_file, &self.password_command) {
            (Some(file), None) => PasswordOrigin::File(absolute("password-file", file)?),
            (None, Some(program)) => PasswordOrigin::Program(absolute("password-command", program)?),
            _ => {
                return Err(Code::CredentialInvalid.error("set either `password-file` or `password-command`"));
            }
        };

        let tls = self.load_tls()?;
        if tls.is_some() && self.host.starts_with('/') {
            return Err(Code::CredentialInvalid.error("a Unix socket cannot use TLS"));
        }

        let allows_cleartext = self.enable_cleartext_plugin;
        if allows_cleartext {
            check_cleartext_transport(&self.host, tls.as_ref())?;
        }

        let replicas = self.replicas.iter().flatten().map(|address| parse_replica(address));
        let replicas = replicas
            .collect::<Result<_, _>>()
            .map_err(|_| Code::CredentialInvalid.error("an entry of `replicas` is not `host:port`"))?;

        Ok(Credential {
            name: name.to_owned(),
            host: self.host.clone(),
            port: self.port,
            user: self.user.clone(),
            origin,
            tls,
            allows_cleartext,
            replicas,
        })
    }

    fn load_tls(&self) -> Result<Option<DatabaseTls>, Error> {
        let read = |key: &str, path: &Option<PathBuf>| {
            let Some(path) = path else { return Ok(None) };
            let unreadable =
                || Code::CredentialInvalid.error(format!("cannot read `{key}` ({})", path.display()));
            match read_pem_file(path) {
                // An empty value counts as unset, which would disable the verification of the server.
                Ok(pem) if pem.is_empty() => Err(unreadable().with_cause("the file is empty")),
                Ok(pem) => Ok(Some(pem)),
                Err(error) => Err(unreadable().with_cause(error)),
            }
        };

        let security = SecurityYaml {
            ssl_mode: self.ssl_mode.clone(),
            ssl_ca_bytes: read("ssl-ca", &self.ssl_ca)?,
            ssl_cert_bytes: read("ssl-cert", &self.ssl_cert)?,
            ssl_key_bytes: read("ssl-key", &self.ssl_key)?,
            cert_allowed_cn: self.cert_allowed_cn.clone(),
            ..SecurityYaml::default()
        };
        security.validate(&mut Vec::new())
    }
}

fn absolute(key: &str, path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path)
        .map_err(|error| Code::CredentialInvalid.error(format!("`{key}` is not a path")).with_cause(error))
}

#[cfg(test)]
mod tests {
    use crate::config::{SourceConfig, WorkerFile};

    const WORKER: &str = "worker-addr = 'w:1'\njoin = 'm:1'\n[credentials.shop]\nhost = 'db'\nport = 3306\nuser = 'dm'\n\
                          password-file = '/run/shop'\nreplicas = ['[::1]:3307']\n";

    #[test]
    fn a_credential_permits_only_its_own_logins() {
        let config = WorkerFile::parse(WORKER).unwrap().validate().unwrap();
        assert_eq!(WorkerFile::parse(&config.to_toml().unwrap()).unwrap().validate().unwrap(), config);

        let credential = config.credentials["shop"].load("shop").unwrap();
        assert!(credential.permits("db", 3306, "dm") && credential.permits("::1", 3307, "dm"));
        for (host, port, user) in [("db2", 3306, "dm"), ("db", 3307, "dm"), ("db", 3306, "root")] {
            assert!(!credential.permits(host, port, user), "{user}@{host}:{port}");
        }
    }

    #[test]
    fn invalid_credentials_are_rejected_with_their_key() {
        for (from, to, expected) in [
            ("port = 3306", "", "credential shop: `port` is missing"),
            ("password-file = '/run/shop'", "", "set either"),
            ("user = 'dm'", "user = 'dm'\npassword-command = '/bin/x'", "set either"),
            ("'/run/shop'", "''", "`password-file` is not a path"),
            ("user = 'dm'", "user = 'dm'\nssl-mode = 'VERIFY_CA'", "needs `ssl-ca`"),
            ("user = 'dm'", "user = 'dm'\nssl-ca = '/dev/null'", "cannot read `ssl-ca`"),
            (
                "user = 'dm'",
                "user = 'dm'\nssl-mode = 'REQUIRED'\nenable-cleartext-plugin = true",
                "or a Unix socket",
            ),
            ("]:3307", "]", "is not `host:port`"),
            ("credentials.shop", "credentials.'a b'", "the name of a credential"),
        ] {
            let error =
                WorkerFile::parse(&WORKER.replace(from, to)).and_then(WorkerFile::validate).unwrap_err();
            assert!(error.message.contains(expected), "{to}: {error}");
        }
    }

    #[test]
    fn a_file_with_a_credential_has_neither_a_password_nor_tls_settings() {
        let parse = |keys: &str| {
            SourceConfig::parse(&format!(
                "source-id: s\nfrom: {{host: h, port: 1, user: u, credential: c, {keys}}}"
            ))
        };
        for keys in ["", "password: ''", "password: '******'", "security: {}"] {
            let from = parse(keys).unwrap().from;
            assert!(from.credential.as_deref() == Some("c") && from.password.is_empty(), "{keys}");
        }
        for (keys, key) in [("password: x", "`password`"), ("security: {ssl-mode: REQUIRED}", "`security`")] {
            assert!(parse(keys).unwrap_err().message.contains(key), "{keys}");
        }
    }
}
