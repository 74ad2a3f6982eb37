//! Database connection settings: `target-database` of a task and `from` of a source.

use super::{
    DatabaseTls, Secret, SecretKey, credential, format_account, non_empty, secret::REDACTED,
    security::SecurityYaml,
};
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;

/// Address and account of one database server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Host name, IP address, or the path of a Unix socket.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Account name.
    pub user: String,
    /// Empty if the account has no password.
    pub password: Secret,
    /// `None` means that connections are not encrypted.
    pub tls: Option<DatabaseTls>,
    /// Whether the server may request the password in cleartext. Implies verified TLS or a Unix socket.
    pub allows_cleartext: bool,
    /// Whether TCP connections use the compressed protocol.
    pub compress: bool,
    /// The name of the workers' credential that supplies the password and the TLS settings. If it is set, `password`
    /// and `tls` are empty.
    pub credential: Option<String>,
}

/// Returns whether parsing a task or source file failed because its password is the placeholder `******`.
pub fn is_redacted_password_error(error: &Error) -> bool {
    error.redacted_password
}

impl fmt::Display for Endpoint {
    /// Formats the endpoint as `user@host:port`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_account(&self.user, &self.host, self.port))
    }
}

/// Connection settings of a database server.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct DatabaseYaml {
    /// Host name or IP address of the server, or the absolute path of its Unix socket. Required.
    host: Option<String>,
    /// TCP port. Required.
    port: Option<u16>,
    /// User name. Required.
    user: Option<String>,
    /// Password, in plaintext or encrypted with `dmctl encrypt`. Passwords encrypted by DM before version 8
    /// are also accepted.
    password: Option<Secret>,
    /// Name of a credential in the workers' configuration, which replaces `password` and `security`. It must have the
    /// same `host`, `port` and `user`.
    credential: Option<String>,
    /// No effect: the value is read from the server.
    max_allowed_packet: Option<i64>,
    /// Session variables to set on the target. Ignored for a source.
    session: Option<BTreeMap<String, Option<String>>>,
    /// TLS for the connections to the server. Default: the connections are not encrypted.
    security: Option<SecurityYaml>,
    /// Sends the password in cleartext if the server requests it (`mysql_clear_password`), as IAM, PAM and LDAP accounts
    /// need. Requires `ssl-ca` or a Unix socket. Default: `false`.
    enable_cleartext_plugin: Option<bool>,
    /// Compresses all traffic with the server, with zstd if the server has it and otherwise with zlib. This saves time
    /// on a slow link, and costs CPU time on both sides. A Unix socket is never compressed. Default: `false`.
    compress: Option<bool>,
}

impl DatabaseYaml {
    /// Validates the block and returns the endpoint and the session variables, with lower-case names.
    /// Decrypts a password that was encrypted with the built-in key of DM before version 8. `block` is the
    /// YAML key to name in messages.
    pub(crate) fn validate(
        self,
        block: &str,
        warnings: &mut Vec<String>,
    ) -> Result<(Endpoint, BTreeMap<String, String>), Error> {
        let missing = |key: &str| {
            Code::ConfigYaml
                .error(format!("{block}: `{key}` is missing"))
                .with_workaround(format!("Add `{key}` to this block."))
        };
        let host = non_empty(self.host).ok_or_else(|| missing("host"))?;
        let port = self.port.filter(|p| *p != 0).ok_or_else(|| missing("port"))?;
        let user = non_empty(self.user).ok_or_else(|| missing("user"))?;
        let credential = non_empty(self.credential);
        let password = match self.password.unwrap_or_default() {
            // A redacted file has the placeholder for an empty password too.
            password if credential.is_some() && password.expose() == REDACTED => Secret::default(),
            password => validate_password(password, block, warnings)?,
        };

        if self.max_allowed_packet.is_some_and(|n| n != 0) {
            warnings.push(format!("{block}: `max-allowed-packet` is deprecated and has no effect"));
        }

        let mut remarks = Vec::new();
        let tls = self.security.unwrap_or_default().validate(&mut remarks).map_err(|e| e.annotate(block))?;
        if tls.is_some() && host.starts_with('/') {
            return Err(Code::ConfigYaml
                .error(format!("{block}: a Unix socket cannot use TLS"))
                .with_workaround("Remove `security`."));
        }
        let allows_cleartext = self.enable_cleartext_plugin.unwrap_or(false);
        if let Some(name) = &credential {
            check_credential(name, &password, tls.as_ref(), allows_cleartext)
                .map_err(|error| error.annotate(block))?;
        }
        warnings.extend(remarks.into_iter().map(|remark| format!("{block}: {remark}")));

        if allows_cleartext {
            check_cleartext_transport(&host, tls.as_ref()).map_err(|e| e.annotate(block))?;
        }

        let session = self.session.unwrap_or_default().into_iter();
        let session = session.map(|(k, v)| (k.to_ascii_lowercase(), v.unwrap_or_default())).collect();
        let compress = self.compress.unwrap_or(false);
        Ok((Endpoint { host, port, user, password, tls, allows_cleartext, compress, credential }, session))
    }
}

/// Fails unless only the real server can read a password that is sent in cleartext.
pub(super) fn check_cleartext_transport(host: &str, tls: Option<&DatabaseTls>) -> Result<(), Error> {
    if host.starts_with('/') || tls.is_some_and(DatabaseTls::verifies_server) {
        return Ok(());
    }
    Err(Code::CleartextUnprotected.error("`enable-cleartext-plugin` needs `ssl-ca` or a Unix socket"))
}

/// Fails if a block has a setting that its credential fixes. With a CA of its own, a task could have the password sent
/// to an impostor of the server.
fn check_credential(
    name: &str,
    password: &Secret,
    tls: Option<&DatabaseTls>,
    allows_cleartext: bool,
) -> Result<(), Error> {
    credential::check_name(name)?;
    let keys = [
        ("password", !password.is_empty()),
        ("security", tls.is_some()),
        ("enable-cleartext-plugin", allows_cleartext),
    ];
    for (key, is_set) in keys {
        if is_set {
            let error =
                Code::CredentialInvalid.error(format!("`credential` cannot be combined with `{key}`"));
            return Err(error.with_workaround(format!(
                "Remove `{key}`. The credential on the workers supplies the password and the TLS settings."
            )));
        }
    }
    Ok(())
}

/// Returns the password to log in with. Rejects the placeholder of a redacted file.
fn validate_password(password: Secret, block: &str, warnings: &mut Vec<String>) -> Result<Secret, Error> {
    if password.expose() == REDACTED {
        let message = format!("{block}: the password is {REDACTED}, the placeholder for a redacted value");
        let mut error =
            Code::ConfigYaml.error(message).with_workaround("Replace the placeholder with the password.");
        error.redacted_password = true;
        return Err(error);
    }

    // The masters have already decrypted passwords that were encrypted with the cluster's key.
    if let Some(plain) = SecretKey::decrypt_with_legacy_key(password.expose()) {
        // An empty password decrypts with any key, so it does not indicate DM's key.
        if !plain.is_empty() {
            warnings.push(format!(
                "{block}: the password is encrypted with the built-in key of DM before version 8, \
                 which is public; set `secret-key-path` on the masters and encrypt the password again \
                 with `dmctl encrypt`"
            ));
        }
        return Ok(Secret::new(plain));
    }

    if password.looks_encrypted() {
        warnings.push(format!(
            "{block}: the password looks like the output of `dmctl encrypt` but is used as plaintext, \
             because the masters have no `secret-key-path` or a different key"
        ));
    }
    Ok(password)
}
