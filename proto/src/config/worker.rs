//! The configuration of dm-worker: the raw TOML file and flags, and their validated form.

use super::toml_text::{decode, overlay, parse_address, parse_origins, parse_reachable_address, split_list};
use super::{
    CredentialConfig, JoinTokenConfig, LogConfig, Roles, TlsConfig, TlsKeys, log_config, non_empty,
    present_keys,
};
use crate::error::{Code, Error};
use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The keys of `dm-worker.toml`. A command-line flag overrides the key of the same name and shares its help
/// text.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema, Args)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct WorkerFile {
    /// Name of this worker, unique in the cluster. Default: the value of `advertise-addr`.
    #[arg(long)]
    pub name: Option<String>,
    /// Address (`host:port`) to listen on for masters and HTTP clients. Required.
    #[arg(long, value_name = "ADDR")]
    pub worker_addr: Option<String>,
    /// Address that the masters use to reach this worker. Default: the value of `worker-addr`.
    #[arg(long, value_name = "ADDR")]
    pub advertise_addr: Option<String>,
    /// Addresses (`master-addr`) of the masters, separated by commas. Required.
    #[arg(long, value_name = "ADDRS")]
    pub join: Option<String>,
    /// Directory for this worker's files. Default: `default.` followed by the name of this worker.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Maximum disk space in MiB, shared by all tasks, for buffering transactions in `data-dir` that are too
    /// large for memory. Default: `65536`.
    #[arg(long, value_name = "MIB")]
    pub spool_limit_mb: Option<u64>,
    /// Directory for relay logs. Overrides the `relay-dir` of each source. Default: the source's setting.
    #[arg(skip)]
    pub relay_dir: Option<String>,
    /// Program that `dmctl cutover` runs to repoint a proxy or DNS, and with `--stop-writes hook` to stop
    /// and resume writes. Set it on every worker.
    #[arg(long, value_name = "FILE")]
    pub cutover_hook: Option<String>,
    /// Database passwords from files or programs, by the name that sources and tasks use as their `credential`.
    #[arg(skip)]
    pub credentials: Option<BTreeMap<String, CredentialConfig>>,
    /// File with the cluster's join token, identical on every master and worker. Without TLS, the token is
    /// required to act as a member or to make changes. With neither TLS nor a token, anyone can do both.
    #[arg(long, value_name = "FILE")]
    pub join_token_path: Option<String>,
    /// Also allow connections from and to peers without a join token. Use this while rolling out a token to a
    /// running cluster. Default: `false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub join_token_optional: Option<bool>,
    /// File with the CA certificates that sign the certificates of masters, workers and users. Enables TLS.
    #[arg(long, value_name = "FILE")]
    pub ssl_ca: Option<String>,
    /// File with the certificate of this worker.
    #[arg(long, value_name = "FILE")]
    pub ssl_cert: Option<String>,
    /// File with the private key for `ssl-cert`.
    #[arg(long, value_name = "FILE")]
    pub ssl_key: Option<String>,
    /// Common names of the certificates of masters and workers. Default: any certificate signed by the CA has
    /// full access.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub cert_allowed_cn: Option<Vec<String>>,
    /// User roles, by certificate common name. On a worker, every role may read only `/status` and
    /// `/metrics`.
    #[arg(skip)]
    pub roles: Option<Roles>,
    /// Origins, such as `http://w1.example:8262`, that browsers may use to read `/status` and `/metrics`, in
    /// addition to this worker's own addresses.
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',')]
    pub allowed_origins: Option<Vec<String>>,
    /// Log file. Default: standard error.
    #[arg(long, value_name = "FILE")]
    pub log_file: Option<String>,
    /// Log format: `text`, or `json` with one object per line. Default: `text`.
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// Minimum log level: `debug`, `info`, `warn`, `error` or `fatal`. Default: `info`.
    #[arg(short = 'L', long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Keep row values and keys out of the log, which then has `?` for SQL statements and for the text of errors.
    /// Default: `false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub redact_info_log: Option<bool>,
    /// No effect: the log is rotated at 512 MiB, and seven old files are kept.
    #[arg(skip)]
    pub log_rotate: Option<String>,
    /// No effect: use `lease-ttl` on the masters.
    #[arg(long, hide = true)]
    pub keepalive_ttl: Option<i64>,
    /// No effect: use `lease-ttl` on the masters.
    #[arg(long, hide = true)]
    pub relay_keepalive_ttl: Option<i64>,
    /// No effect: the file is named by the flag `--config`.
    #[arg(skip)]
    pub config_file: Option<String>,
}

const DEFAULT_SPOOL_LIMIT_MB: u64 = 64 << 10;

/// The validated configuration of dm-worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerConfig {
    /// The worker's name, unique in the cluster. It defaults to the advertised address.
    pub name: String,
    /// `host:port` to listen on; the host may be empty.
    pub worker_addr: String,
    /// The `host:port` that the leader connects to.
    pub advertise_addr: String,
    /// Client `host:port`s of the masters.
    pub join: Vec<String>,
    /// The directory for the worker's files, including the record of the last leader that it accepted.
    pub data_dir: PathBuf,
    /// The parent directory of relay logs. `None` uses each source's setting.
    pub relay_dir: Option<PathBuf>,
    /// Bytes in `data_dir` that all tasks together may use for transactions that are too large for memory.
    pub spool_limit_bytes: u64,
    /// The program that a cutover runs.
    pub cutover_hook: Option<PathBuf>,
    /// The credentials, by name.
    pub credentials: BTreeMap<String, CredentialConfig>,
    pub log: LogConfig,
    /// Additional origins that browsers may use, in lower case.
    pub allowed_origins: Vec<String>,
    /// Authenticates members if TLS is not used.
    pub join_token: Option<JoinTokenConfig>,
    /// Certificates and access rules. `None` means that connections are not encrypted.
    pub tls: Option<TlsConfig>,
    /// DM keys that are set but have no effect.
    pub ignored_keys: Vec<&'static str>,
    /// `data-dir` is an empty string, often from an unset variable of a template, so the default directory is used.
    pub data_dir_is_empty: bool,
}

impl WorkerConfig {
    /// Serialises the configuration as an equivalent TOML file.
    pub fn to_toml(&self) -> Result<String, Error> {
        let tls = self.tls.as_ref().map(TlsConfig::to_keys).unwrap_or_default();
        let file = WorkerFile {
            name: Some(self.name.clone()),
            worker_addr: Some(self.worker_addr.clone()),
            advertise_addr: Some(self.advertise_addr.clone()),
            join: Some(self.join.join(",")),
            data_dir: Some(self.data_dir.display().to_string()),
            relay_dir: self.relay_dir.as_ref().map(|d| d.display().to_string()),
            spool_limit_mb: Some(self.spool_limit_bytes >> 20),
            cutover_hook: self.cutover_hook.as_ref().map(|hook| hook.display().to_string()),
            credentials: Some(self.credentials.clone()).filter(|credentials| !credentials.is_empty()),
            log_level: Some(self.log.level.clone()),
            log_file: self.log.file.as_ref().map(|f| f.display().to_string()),
            redact_info_log: self.log.redact.then_some(true),
            log_format: Some(self.log.format().to_owned()),
            join_token_path: self.join_token.as_ref().map(|token| token.path.display().to_string()),
            join_token_optional: self.join_token.as_ref().map(|token| token.optional),
            ssl_ca: tls.ca,
            ssl_cert: tls.cert,
            ssl_key: tls.key,
            cert_allowed_cn: tls.nodes,
            roles: tls.roles,
            allowed_origins: Some(self.allowed_origins.clone()).filter(|origins| !origins.is_empty()),
            ..WorkerFile::default()
        };

        toml::to_string(&file).map_err(|e| {
            Code::WorkerConfigToml
                .error("cannot convert the dm-worker configuration to TOML")
                .with_cause(e)
                .with_workaround(Code::Internal.entry().workaround)
        })
    }
}

impl WorkerFile {
    /// A commented sample file with every key that has an effect.
    pub const SAMPLE: &str = include_str!("sample-worker.toml");

    /// Parses a TOML file. An unknown key is rejected with its name and line.
    pub fn parse(text: &str) -> Result<Self, Error> {
        decode(text, "dm-worker configuration", Code::WorkerConfigToml)
    }

    /// Overrides the file's values with those that are set in `flags`.
    pub fn overlay(&mut self, flags: &WorkerFile) -> Result<(), Error> {
        overlay(self, flags, Code::WorkerConfigToml)
    }

    /// Validates the settings and fills in defaults.
    pub fn validate(self) -> Result<WorkerConfig, Error> {
        let ignored_keys = present_keys([
            ("keepalive-ttl", self.keepalive_ttl.is_some()),
            ("relay-keepalive-ttl", self.relay_keepalive_ttl.is_some()),
        ]);

        let tls = TlsConfig::from_keys(TlsKeys {
            ca: self.ssl_ca,
            cert: self.ssl_cert,
            key: self.ssl_key,
            nodes: self.cert_allowed_cn,
            roles: self.roles,
        })
        .map_err(|error| error.annotate("dm-worker configuration"))?;

        let bad = Code::WorkerAddrInvalid;
        let listen = non_empty(self.worker_addr).ok_or_else(|| bad.error("`worker-addr` is missing"))?;
        let worker_addr = parse_address(&listen, bad, "worker-addr")?;
        let advertise = non_empty(self.advertise_addr).unwrap_or_else(|| worker_addr.clone());
        let advertise_addr = parse_reachable_address(&advertise, bad, "advertise-addr")?;

        let join: Vec<String> = split_list(self.join)
            .iter()
            .map(|a| parse_reachable_address(a, Code::WorkerJoin, "join"))
            .collect::<Result<_, _>>()?;
        if join.is_empty() {
            return Err(Code::WorkerJoin.error("`join` is missing: it names the masters to register with"));
        }

        let credentials = self.credentials.unwrap_or_default();
        for (name, credential) in &credentials {
            credential.load(name).map_err(|error| error.annotate("dm-worker configuration"))?;
        }

        let name = non_empty(self.name).unwrap_or_else(|| advertise_addr.clone());
        Ok(WorkerConfig {
            data_dir_is_empty: self.data_dir.as_deref() == Some(""),
            data_dir: non_empty(self.data_dir).unwrap_or_else(|| format!("default.{name}")).into(),
            relay_dir: non_empty(self.relay_dir).map(PathBuf::from),
            spool_limit_bytes: self.spool_limit_mb.unwrap_or(DEFAULT_SPOOL_LIMIT_MB).saturating_mul(1 << 20),
            cutover_hook: non_empty(self.cutover_hook).map(PathBuf::from),
            credentials,
            log: log_config(
                self.log_level,
                self.log_file,
                self.log_format,
                self.redact_info_log,
                Code::WorkerConfigToml,
            )?,
            name,
            worker_addr,
            advertise_addr,
            join,
            join_token: JoinTokenConfig::from_keys(self.join_token_path, self.join_token_optional)?,
            tls,
            allowed_origins: parse_origins(self.allowed_origins, Code::WorkerConfigToml)?,
            ignored_keys,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_file_round_trips() {
        let text = "worker-addr = \"127.0.0.1:8262\"\njoin = \"127.0.0.1:8261, 127.0.0.1:8361\"\nkeepalive-ttl = 60\n";
        let mut config = WorkerFile::parse(text).unwrap().validate().unwrap();
        assert_eq!(std::mem::take(&mut config.ignored_keys), ["keepalive-ttl"]);
        let again = WorkerFile::parse(&config.to_toml().unwrap()).unwrap().validate().unwrap();
        assert_eq!(again, config);
        assert_eq!(config.name, "127.0.0.1:8262");
        assert_eq!(config.join, ["127.0.0.1:8261", "127.0.0.1:8361"]);
    }

    #[test]
    fn bad_files_give_one_clear_error() {
        for (text, code) in [
            ("worker-adr = \"a:1\"", 40004),
            ("join = \"a:1\"", 40069),
            ("worker-addr = \":1\"\njoin = \"a:1\"", 40069),
            ("worker-addr = \"a:1\"", 40077),
            ("worker-addr = \"a:1\"\njoin = \"a\"", 40077),
        ] {
            let error = WorkerFile::parse(text).and_then(WorkerFile::validate).unwrap_err();
            assert_eq!(error.code, code, "{text}: {error}");
        }
    }
}
