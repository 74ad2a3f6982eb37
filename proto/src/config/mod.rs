//! The configuration files. Each has a raw type that mirrors the file, and a validated type.
//!
//! Every key of DM is parsed with its type, and an unknown key is rejected with its name and line. An
//! unsupported setting is rejected if ignoring it would change what is replicated; otherwise it causes a
//! warning.

mod consistency;
mod credential;
mod diff;
mod dump_arguments;
mod edit;
mod effective;
mod endpoint;
mod file_secrets;
mod filters;
mod join_token;
mod key_ring;
mod login_edit;
mod long_flags;
mod master;
mod node;
mod quantity;
mod rules;
mod secret;
mod secret_key;
mod security;
#[cfg(test)]
mod security_tests;
mod server_verifier;
mod source;
mod source_edit;
mod suggestion;
mod task;
mod tls;
mod tls_files;
mod toml_text;
mod transform;
mod units;
mod validator;
mod worker;
mod yaml;

pub use consistency::Consistency;
pub use credential::{Credential, CredentialConfig, PasswordOrigin, format_account};
pub use diff::{BackgroundShare, DiffConfig, DiffMethod};
pub use dump_arguments::{CopiedTables, CopyRule};
pub use edit::with_values;
pub use effective::effective_config;
pub use endpoint::{Endpoint, is_redacted_password_error};
pub use file_secrets::{
    decrypt_secrets, encrypt_secrets, is_same_config, parse_yaml_tree, redact_secrets, restore_secrets,
    with_stored_tls, without_secrets,
};
pub use filters::{ExpressionFilterConfig, FilterAction, FilterConfig};
pub use join_token::{JoinTokenConfig, JoinTokens, TokenMac};
pub use key_ring::KeyRing;
pub use login_edit::{LoginChange, is_same_apart_from_login, login_probe_file, read_tls_file};
pub use long_flags::normalize_long_flags;
pub use master::{Experimental, MasterConfig, MasterFile};
pub use quantity::{parse_duration, parse_size};
pub use rules::{BlockAllowConfig, ExtractConfig, ExtractFrom, RouteConfig, TablePattern};
pub(crate) use secret::REDACTED;
pub use secret::Secret;
pub use secret_key::SecretKey;
pub use security::{DatabaseTls, SslMode};
pub use source::{CheckerConfig, Flavor, RelayConfig, SourceConfig};
pub use source_edit::{with_flavor, with_relay};
pub use suggestion::did_you_mean;
pub use task::{
    DefinerMap, EXCLUDED_SQL_MODES, MIGRATE_BLOCK, ObjectGroup, OnlineDdlConfig, ShardMode, StartPosition,
    SubtaskConfig, TaskConfig, TaskMode, foreign_key_checks, parse_definers,
};
pub use tls::{Role, Roles, TlsConfig, TlsKeys, WORKER_ONLY_SUFFIX};
pub use tls_files::with_tls_files;
pub use toml_text::decode as decode_toml;
pub use transform::{CharsetConfig, Latin1Choice, TableTransform, TransformConfig};
pub use units::{LoaderConfig, MydumperConfig, OnDuplicate, SyncerConfig};
pub use validator::{ValidationMode, ValidatorConfig};
pub use worker::{WorkerConfig, WorkerFile};
pub use yaml::{check_yaml_limits, yaml_options};

use crate::error::{Code, Error};

/// How a process writes its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The minimum level: `trace`, `debug`, `info`, `warn` or `error`. DM's `fatal` maps to `error`.
    pub level: String,
    /// File to append to; `None` writes to standard error.
    pub file: Option<std::path::PathBuf>,
    /// Whether each line is a JSON object instead of text.
    pub json: bool,
    /// Whether text that may have row values is left out.
    pub redact: bool,
}

impl LogConfig {
    /// Returns the value of `log-format`.
    pub(crate) fn format(&self) -> &'static str {
        if self.json { "json" } else { "text" }
    }
}

/// Validates the log settings that dm-master and dm-worker share. Errors have the given `code`.
pub(crate) fn log_config(
    level: Option<String>,
    file: Option<String>,
    format: Option<String>,
    redact: Option<bool>,
    code: Code,
) -> Result<LogConfig, Error> {
    let level = match level.as_deref().unwrap_or("info").to_ascii_lowercase().as_str() {
        level @ ("trace" | "debug" | "info" | "warn" | "error") => level.to_owned(),
        "warning" => "warn".to_owned(),
        "fatal" | "panic" | "dpanic" => "error".to_owned(),
        other => {
            return Err(
                code.error(format!("log-level `{other}` is unknown; use `debug`, `info`, `warn` or `error`"))
            );
        }
    };

    let json = match format.as_deref().unwrap_or("text") {
        "text" => false,
        "json" => true,
        other => return Err(code.error(format!("log-format `{other}` is unknown; use `text` or `json`"))),
    };
    let file = non_empty(file).map(Into::into);
    Ok(LogConfig { level, file, json, redact: redact.unwrap_or(false) })
}

/// Returns the names of the settings that are marked as present.
pub(crate) fn present_keys<const N: usize>(settings: [(&'static str, bool); N]) -> Vec<&'static str> {
    settings.into_iter().filter_map(|(name, given)| given.then_some(name)).collect()
}

/// Treats an empty string as unset, as DM does.
pub(crate) fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|t| !t.is_empty())
}

/// Returns the error for a DM setting that this version does not support.
pub(crate) fn unsupported_setting(setting: impl std::fmt::Display) -> Error {
    Code::NotSupportedYet.error(format!("{setting} is not supported by this version"))
}

/// The name of the master and of the worker that `dmctl migrate` starts for itself.
pub const PRIVATE_NODE_NAME: &str = "private";
