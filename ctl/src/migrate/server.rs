//! The address, account and TLS settings of a database server, from its URL, the environment and the option file.

use super::option_file::OptionFile;
use super::url::{ServerUrl, TLS_OPTIONS};
use crate::output::write_stderr;
use crate::terminal::escape_controls;
use dm_proto::config::{Secret, SslMode};
use dm_proto::error::{Code, Error};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::process::CommandExt;

/// One of the two servers of a migration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

impl Side {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
        }
    }

    pub const fn password_variable(self) -> &'static str {
        match self {
            Self::Source => "DM_SOURCE_PASSWORD",
            Self::Target => "DM_TARGET_PASSWORD",
        }
    }

    /// Returns the error for this side's URL.
    pub fn invalid_url(self, reason: impl std::fmt::Display) -> Error {
        Code::MigrateArguments.error(format!("the {} URL is invalid: {reason}", self.name()))
    }
}

/// The values of MySQL's `ssl-mode`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tls {
    Disabled,
    /// The first connection decides between the other two values.
    Preferred,
    Enabled(SslMode),
}

/// The settings with which a worker connects to a server.
pub struct Server {
    pub side: Side,
    pub host: String,
    pub port: u16,
    pub databases: Vec<String>,
    pub tls: Tls,
    user: String,
    password: Option<Secret>,
    /// The absolute paths of `ssl-ca`, `ssl-cert` and `ssl-key`.
    tls_files: BTreeMap<&'static str, String>,
}

impl Server {
    /// Completes `url` from the environment and the option file.
    pub fn new(side: Side, url: ServerUrl, file: &OptionFile) -> Result<Self, Error> {
        let option =
            |key: &str| url.options.get(key).map(String::as_str).or_else(|| file.get(side.name(), key));
        let mut tls_files = BTreeMap::new();
        for (key, path) in TLS_OPTIONS[1..].iter().filter_map(|key| Some((*key, option(key)?))) {
            let path =
                std::path::absolute(path).map_err(|error| side.invalid_url(format!("`{key}`: {error}")))?;
            tls_files.insert(key, path.to_string_lossy().into_owned());
        }
        let tls = match option("ssl-mode").map(str::to_ascii_uppercase).as_deref() {
            Some("DISABLED") => Tls::Disabled,
            None | Some("PREFERRED") if tls_files.contains_key("ssl-ca") => Tls::Enabled(SslMode::VerifyCa),
            None | Some("PREFERRED") => Tls::Preferred,
            Some(mode) => Tls::Enabled(SslMode::parse(mode).ok_or_else(|| {
                side.invalid_url(
                    "`ssl-mode` must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY",
                )
            })?),
        };
        let user = url.user.clone().or_else(|| option("user").map(str::to_owned));
        let user = user.ok_or_else(|| side.invalid_url("it has no user, as in mysql://USER@HOST"))?;
        let variable = |name| std::env::var(name).ok().map(Secret::new);
        // The file's password belongs to the file's user.
        let stored = option("password").filter(|_| option("user").is_none_or(|owner| owner == user));
        let password = (url.password.clone())
            .or_else(|| variable(side.password_variable()))
            .or_else(|| stored.map(Secret::new))
            .or_else(|| variable("MYSQL_PWD"));
        Ok(Self {
            side,
            host: url.host,
            port: url.port,
            databases: url.databases,
            tls,
            user,
            password,
            tls_files,
        })
    }

    /// Asks for the password if none is known. Without a terminal, the password stays empty.
    pub fn prompt_for_password(&mut self) -> Result<(), Error> {
        if self.password.is_some() || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return Ok(());
        }
        let side = self.side.name();
        let prompt = format!("Password of {} on the {side} {}: ", self.user, self.address());
        let typed = read_without_echo(&escape_controls(&prompt)).map_err(|error| {
            let advice = format!("Set the environment variable {}.", self.side.password_variable());
            let message = format!("cannot read the password of the {side}");
            Code::MigrateArguments.error(message).with_cause(error).with_workaround(advice)
        })?;
        self.password = Some(Secret::new(typed));
        Ok(())
    }

    /// Returns `host:port`.
    pub fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Returns the block `from` of a source file, or `target-database` of a task file.
    pub fn connection_block(&self) -> Value {
        let password = self.password.as_ref().map_or("", Secret::expose);
        let mut block =
            json!({"host": self.host, "port": self.port, "user": self.user, "password": password});
        let mode = match self.tls {
            Tls::Disabled => return block,
            Tls::Preferred => SslMode::Required,
            Tls::Enabled(mode) => mode,
        };
        block["security"] = json!(self.tls_files);
        block["security"]["ssl-mode"] = json!(mode.as_str());
        block
    }
}

/// Disables the echo before it prints `prompt`, so that an immediate answer is neither shown nor discarded.
fn read_without_echo(prompt: &str) -> std::io::Result<String> {
    let (input, mut line) = (std::io::stdin(), String::new());
    let original = tcgetattr(&input)?;
    let mut silent = original.clone();
    silent.local_modes = (original.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(&input, OptionalActions::Flush, &silent)?;
    write_stderr(prompt);
    let read = input.read_line(&mut line);
    tcsetattr(&input, OptionalActions::Now, &original)?;
    read.map(|_| line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Executes dmctl again with the URLs' passwords in the environment, because every user of the machine can read a
/// command line, and a migration runs for days. Returns if there is nothing to hide, or if that fails.
pub fn hide_passwords(urls: [(Side, &Secret, &ServerUrl); 2]) -> std::io::Result<()> {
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
