//! How to reach one database server: `target-database` of a task, `from` of a source.

use super::{DatabaseTls, Secret, SecretKey, filled, secret::HIDDEN, security::SecurityYaml};
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;

/// Address and account of one database server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Account name.
    pub user: String,
    /// Its password, empty for none.
    pub password: Secret,
    /// How its connections are made secure; `None` = they are in clear.
    pub tls: Option<DatabaseTls>,
}

/// Whether an error is about a password that its file does not show.
pub fn is_hidden(error: &Error) -> bool {
    error.redacted_password
}

impl fmt::Display for Endpoint {
    /// `user@host:port`, for messages.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.user, self.host, self.port)
    }
}

/// The block as written.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct DatabaseYaml {
    /// Name or address of the server. Required.
    host: Option<String>,
    /// TCP port. Required.
    port: Option<u16>,
    /// Name of the account. Required.
    user: Option<String>,
    /// Password of the account, in clear or as `dmctl encrypt` gives it, also that of a DM before version 8.
    password: Option<Secret>,
    /// No effect: the server is asked for its own.
    max_allowed_packet: Option<i64>,
    /// Variables that the sessions of the task set at the target. Without effect for a source.
    session: Option<BTreeMap<String, Option<String>>>,
    /// TLS for the connections to the server. Default: the connections are not encrypted.
    security: Option<SecurityYaml>,
}

impl DatabaseYaml {
    /// Endpoint and session variables (names in lower case) as meant.
    pub(crate) fn validate(
        self,
        block: &str,
        warnings: &mut Vec<String>,
    ) -> Result<(Endpoint, BTreeMap<String, String>), Error> {
        let missing = |key: &str| Code::ConfigYaml.error(format!("{block}: `{key}` is missing"));
        let host = filled(self.host).ok_or_else(|| missing("host"))?;
        let port = self.port.filter(|p| *p != 0).ok_or_else(|| missing("port"))?;
        let user = filled(self.user).ok_or_else(|| missing("user"))?;
        let mut password = self.password.unwrap_or_default();
        if password.expose() == HIDDEN {
            let message =
                format!("{block}: the password is {HIDDEN}, which stands for one that is not shown");
            let mut error =
                Code::ConfigYaml.error(message).with_workaround("Replace it with the real password.");
            error.redacted_password = true;
            return Err(error);
        }
        // The masters have opened what their key opens.
        if let Some(plain) = SecretKey::decrypt_of_dm_7(password.expose()) {
            // An empty one is the same with every key.
            if !plain.is_empty() {
                warnings.push(format!(
                    "{block}: the password is encrypted with the built-in key of DM before version 8, which everybody has: give \
                     the masters a `secret-key-path`, and encrypt the password anew with `dmctl encrypt`"
                ));
            }
            password = Secret::new(plain);
        } else if password.looks_encrypted() {
            warnings.push(format!(
                "{block}: the password has the form that `dmctl encrypt` gives, and is used as it is written: the masters have \
                 no `secret-key-path`, or another key"
            ));
        }
        if self.max_allowed_packet.is_some_and(|n| n != 0) {
            warnings.push(format!("{block}: `max-allowed-packet` is deprecated and has no effect"));
        }
        let mut remarks = Vec::new();
        let tls = self.security.unwrap_or_default().validate(&mut remarks).map_err(|e| e.annotate(block))?;
        warnings.extend(remarks.into_iter().map(|remark| format!("{block}: {remark}")));
        let session = self.session.unwrap_or_default().into_iter();
        let session = session.map(|(k, v)| (k.to_ascii_lowercase(), v.unwrap_or_default())).collect();
        Ok((Endpoint { host, port, user, password, tls }, session))
    }
}
