//! The address, account and TLS settings of a database server, from its URL, the environment and the option file.

use super::credentials::ssl_mode;
use super::option_file::PASSWORD_OWNER;
use super::tls_options::{Options, TLS_FILES, Tls, choose_cleartext, choose_tls};
use super::url::ServerUrl;
use crate::terminal::{escape_controls, read_without_echo};
use dm_proto::config::{Secret, read_tls_file};
use dm_proto::error::{Code, Error};
use dm_proto::pb::ChangePasswordRequest;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

const DEFAULT_PORT: u16 = 3306;

/// One of the two servers of a migration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Target,
}

impl Side {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
        }
    }

    pub(super) const fn password_variable(self) -> &'static str {
        match self {
            Self::Source => "DM_SOURCE_PASSWORD",
            Self::Target => "DM_TARGET_PASSWORD",
        }
    }

    /// Returns the error for this side's URL.
    pub(super) fn invalid_url(self, reason: impl std::fmt::Display) -> Error {
        Code::MigrateArguments.error(format!("the {} URL is invalid: {reason}", self.name()))
    }
}

/// The settings with which a worker connects to a server.
pub(super) struct Server {
    pub side: Side,
    pub host: String,
    pub port: u16,
    pub databases: Vec<String>,
    /// The user has asked for all databases. `databases` is empty until the list is resolved.
    pub has_all_databases: bool,
    pub tls: Tls,
    pub user: String,
    password: Option<Secret>,
    pub allows_cleartext: bool,
    pub compress: bool,
    /// The program that prints the password. It takes precedence over `password`.
    pub password_command: Option<PathBuf>,
    /// The absolute paths of `ssl-ca`, `ssl-cert` and `ssl-key`.
    pub tls_files: BTreeMap<&'static str, String>,
}

impl Server {
    /// Completes `url` from the environment and the option file.
    pub(super) fn new(side: Side, url: ServerUrl, file: &Options<'_>) -> Result<Self, Error> {
        let own: Options<'_> = url.options.iter().map(|(key, value)| (*key, value.as_str())).collect();
        let option = |key: &str| own.get(key).or(file.get(key)).copied();

        let mut tls_files = BTreeMap::new();
        for (key, path) in TLS_FILES.iter().filter_map(|key| Some((*key, option(key)?))) {
            let path =
                std::path::absolute(path).map_err(|error| side.invalid_url(format!("`{key}`: {error}")))?;
            tls_files.insert(key, path.to_string_lossy().into_owned());
        }

        let (host, port) = choose_address(&url, file).map_err(|reason| side.invalid_url(reason))?;
        let advice = "Correct the URL or the option file, or skip the file with `--defaults-file /dev/null`.";
        let rejected = |reason: String| {
            Code::MigrateArguments
                .error(format!("invalid TLS options for the {}: {reason}", side.name()))
                .with_workaround(advice)
        };
        let tls = match choose_tls(&own, file).map_err(rejected)? {
            Tls::Enabled(_) if host.starts_with('/') => {
                return Err(rejected("a socket needs `ssl-mode=DISABLED`".into()));
            }
            Tls::Preferred if host.starts_with('/') => Tls::Disabled,
            tls => tls,
        };
        let is_verified = matches!(tls, Tls::Enabled(_)) && tls_files.contains_key("ssl-ca");
        let allows_cleartext =
            choose_cleartext(&own, file, is_verified || host.starts_with('/')).map_err(rejected)?;

        let user = url.user.clone().or_else(|| option("user").map(str::to_owned));
        let user = user.ok_or_else(|| side.invalid_url("it has no user, as in mysql://USER@HOST"))?;
        let variable = |name| std::env::var(name).ok().map(Secret::new);
        // The option file's password belongs to that file's user, so it is not used for another user.
        let is_own_password = option(PASSWORD_OWNER).is_none_or(|owner| owner == user);
        let stored = if is_own_password { option("password") } else { None };
        let password = url
            .password
            .clone()
            .or_else(|| variable(side.password_variable()))
            .or_else(|| stored.map(Secret::new))
            .or_else(|| variable("MYSQL_PWD"));
        Ok(Self {
            side,
            host,
            port,
            databases: url.databases,
            has_all_databases: url.has_all_databases,
            tls,
            user,
            password,
            allows_cleartext,
            compress: false,
            password_command: None,
            tls_files,
        })
    }

    /// Asks for the password if none is known. Without a terminal, the password stays empty.
    pub(super) async fn prompt_for_password(&mut self) -> Result<(), Error> {
        let is_known = self.password.is_some() || self.password_command.is_some();
        if is_known || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return Ok(());
        }

        let side = self.side.name();
        let prompt = format!("Password of {} on the {side} {}: ", self.user, self.address());
        let typed = read_without_echo(&escape_controls(&prompt)).await.map_err(|error| {
            let advice = format!("Set the environment variable {}.", self.side.password_variable());
            let message = format!("cannot read the password of the {side}");
            Code::MigrateArguments.error(message).with_cause(error).with_workaround(advice)
        })?;
        self.password = Some(Secret::new(typed));
        Ok(())
    }

    /// Returns `host:port`, or the path of the socket.
    pub(super) fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.starts_with('/') {
            host.clone()
        } else if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// Names the databases for a message. The resolved list of all databases is printed separately.
    pub(super) fn describe_databases(&self) -> String {
        if self.has_all_databases { "all databases".to_owned() } else { self.databases.join(", ") }
    }

    /// Returns whether a `stored` connection block has this server's address and user.
    pub(super) fn is_same_account(&self, stored: &Value) -> bool {
        stored["host"] == self.host && stored["port"] == self.port && stored["user"] == self.user
    }

    /// Returns whether the options ask for another use of TLS than a `stored` connection block has.
    pub(super) fn has_other_ssl_mode(&self, stored: &Value) -> bool {
        match self.tls {
            Tls::Preferred => false,
            Tls::Disabled => !stored["security"].is_null(),
            Tls::Enabled(mode) => stored["security"]["ssl-mode"] != mode.as_str(),
        }
    }

    /// Returns a request with the password, if one is known, and with the TLS files that are in use.
    pub(super) fn login_request(&self) -> Result<ChangePasswordRequest, Error> {
        let read = |key: &str| match self.tls_files.get(key) {
            Some(path) if self.tls != Tls::Disabled => read_tls_file(key, path).map(Some),
            _ => Ok(None),
        };
        Ok(ChangePasswordRequest {
            password: self.password.as_ref().map(|password| password.expose().to_owned()),
            ssl_ca: read("ssl-ca")?,
            ssl_cert: read("ssl-cert")?,
            ssl_key: read("ssl-key")?,
            ..ChangePasswordRequest::default()
        })
    }

    /// Returns the block `from` of a source file, or `target-database` of a task file.
    pub(super) fn connection_block(&self) -> Value {
        let mut block = json!({"host": self.host, "port": self.port, "user": self.user});
        if self.compress {
            block["compress"] = json!(true);
        }
        if self.password_command.is_some() {
            block["credential"] = json!(self.credential_name(self.tls));
            return block;
        }

        block["password"] = json!(self.password.as_ref().map_or("", Secret::expose));
        if self.allows_cleartext {
            block["enable-cleartext-plugin"] = json!(true);
        }

        let Some(mode) = ssl_mode(self.tls) else { return block };
        block["security"] = json!(self.tls_files);
        block["security"]["ssl-mode"] = json!(mode.as_str());
        block
    }
}

/// Returns the host or the socket, and the port. The option files count only if the URL names no server, because
/// their `[client]` group usually describes a third server.
fn choose_address(url: &ServerUrl, file: &Options<'_>) -> Result<(String, u16), &'static str> {
    let mut host = url.host.as_str();
    let mut socket = url.options.get("socket").map(String::as_str);
    let mut port = url.port;
    if host.is_empty() && socket.is_none() {
        host = file.get("host").unwrap_or(&"");
        if host.is_empty() || host == "localhost" {
            socket = file.get("socket").copied();
        }
        let stored = file.get("port").map(|port| port.parse()).transpose();
        port = port.or(stored.map_err(|_| "the port in the option file is not a number")?);
    }

    match socket {
        Some(path) if path.starts_with('/') => Ok((path.to_owned(), DEFAULT_PORT)),
        Some(_) => Err("the path of a socket must start with `/`"),
        None if host.is_empty() => Err("neither it nor an option file names a host"),
        None => Ok((host.to_owned(), port.unwrap_or(DEFAULT_PORT))),
    }
}

/// Executes dmctl again with the URLs' passwords in the environment, because every user of the machine can read a
/// command line, and a migration runs for days. Returns if there is nothing to hide, or if that fails.
pub(super) fn hide_passwords(urls: [(Side, &Secret, &ServerUrl); 2]) -> std::io::Result<()> {
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let mut variables = Vec::new();
    for (side, text, url) in urls {
        let argument = arguments.iter_mut().find(|argument| *argument == text.expose());
        if let Some((argument, password)) = argument.zip(url.password.as_ref()) {
            *argument = url.without_password.clone().into();
            variables.push((side.password_variable(), password.expose()));
        }
    }

    if variables.is_empty() {
        return Ok(());
    }
    Err(std::process::Command::new(std::env::current_exe()?).args(arguments).envs(variables).exec())
}
