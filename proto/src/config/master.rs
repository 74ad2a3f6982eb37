//! The configuration of dm-master: the raw TOML file and flags, and their validated form.

use super::toml_text::{
    decode, hostname, overlay, parse_address, parse_origins, parse_reachable_address, split_list,
};
use super::{
    JoinTokenConfig, LogConfig, Roles, TlsConfig, TlsKeys, log_config, non_empty, parse_duration,
    present_keys, unsupported_setting,
};
use crate::error::{Code, Error};
use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// Suits masters with a round-trip time of up to 300 ms.
const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
/// A leader failover takes seven intervals and should finish before a worker's lease expires.
const HEARTBEAT_INTERVAL_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(20)..=Duration::from_millis(300);

/// The keys of `dm-master.toml`. A command-line flag overrides the key of the same name and shares its help
/// text.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema, Args)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct MasterFile {
    /// Name of this master, unique among the masters. Default: `dm-master-` followed by the host name.
    #[arg(long)]
    pub name: Option<String>,
    /// Address (`host:port`) to listen on for dmctl, workers and HTTP clients. Required.
    #[arg(long, value_name = "ADDR")]
    pub master_addr: Option<String>,
    /// Address that clients and workers use to reach this master. Default: the value of `master-addr`.
    #[arg(long, value_name = "ADDR")]
    pub advertise_addr: Option<String>,
    /// Address to listen on for the other masters. Default: `http://127.0.0.1:8291`.
    #[arg(long, value_name = "URL")]
    pub peer_urls: Option<String>,
    /// Address that the other masters use to reach this master. Default: the value of `peer-urls`.
    #[arg(long, value_name = "URL")]
    pub advertise_peer_urls: Option<String>,
    /// Comma-separated `name=http://host:port` of the first masters; use the same list on every master. They found a
    /// cluster once all of them are up. Later, a master with an empty `data-dir` joins through them. Default: this master alone.
    #[arg(long, value_name = "LIST")]
    pub initial_cluster: Option<String>,
    /// Addresses (`master-addr`) of a running cluster that this master joins, separated by commas.
    #[arg(long, value_name = "ADDRS")]
    pub join: Option<String>,
    /// With an empty `data-dir` and the name of an existing member, wait for `dmctl offline-member` and then join,
    /// instead of exiting with code 78. Default: `false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub wait_for_name: Option<bool>,
    /// Directory for the Raft log and state. Default: `default.` followed by the name of this master.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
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
    /// File with the cluster's secret key (64 hexadecimal digits), identical on every master. The key
    /// encrypts stored configurations and decrypts passwords from `dmctl encrypt`. During a rotation, the new key is on a
    /// further line.
    #[arg(long, value_name = "FILE")]
    pub secret_key_path: Option<String>,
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
    /// File with the certificate of this master.
    #[arg(long, value_name = "FILE")]
    pub ssl_cert: Option<String>,
    /// File with the private key for `ssl-cert`.
    #[arg(long, value_name = "FILE")]
    pub ssl_key: Option<String>,
    /// Common names of the certificates of masters and workers. Default: any certificate signed by the CA has
    /// full access.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub cert_allowed_cn: Option<Vec<String>>,
    /// User roles, by certificate common name. Default: every accepted certificate has full access.
    #[arg(skip)]
    pub roles: Option<Roles>,
    /// `true` enables the HTTP API under `/api/v1`; `false` also disables `/apis/v1alpha1`. Default: only
    /// `/apis/v1alpha1` is served.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub openapi: Option<bool>,
    /// Origins, such as `https://dm.example`, that browsers may use to read and make changes, in addition to
    /// the masters' own addresses. Needed for a reverse proxy or a DNS alias.
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',')]
    pub allowed_origins: Option<Vec<String>>,
    /// Program that the leader runs with a JSON event when a task stops, loses its worker, differs, is ready or has
    /// switched, and when a problem has ended. Set it on every master.
    #[arg(long, value_name = "FILE")]
    pub notify_program: Option<String>,
    /// Legacy location of `openapi`.
    #[arg(skip)]
    pub experimental: Option<Experimental>,
    /// How long a worker may be unresponsive before its sources move to other workers; at least `500ms`.
    /// Default: up to 3 s, depending on the worker's measured response times.
    #[arg(skip)]
    pub lease_ttl: Option<String>,
    /// Interval between the leader's heartbeats, from `20ms` to `300ms`. A round trip between masters must
    /// take less than two intervals, and an unresponsive leader is replaced after about seven. Use the same
    /// value on every master. Default: `150ms`.
    #[arg(skip)]
    pub heartbeat_interval: Option<String>,
    /// How long workers keep running their tasks without contact with a master; `0` means no limit. Default:
    /// `10m`.
    #[arg(skip)]
    pub master_loss_grace: Option<String>,
    /// How long the cluster must be stable before a source is moved to a worker with fewer sources; `0`
    /// disables rebalancing. Use the same value on every master. Default: `1m`.
    #[arg(long, value_name = "DURATION")]
    pub balance_after: Option<String>,
    /// Timeout for requests from a master to a worker. A check continues for as long as the databases respond to it.
    /// Default: `30s`.
    #[arg(skip)]
    pub rpc_timeout: Option<String>,
    /// Refused: sources of DM 1.0 are not imported.
    #[arg(skip)]
    pub v1_sources_path: Option<String>,
    /// No effect: a master detects whether its cluster exists. The value must be `new` or `existing`.
    #[arg(skip)]
    pub initial_cluster_state: Option<String>,
    /// No effect: the log is rotated at 512 MiB, and seven old files are kept.
    #[arg(skip)]
    pub log_rotate: Option<String>,
    /// No effect: requests to workers are not rate-limited.
    #[arg(skip)]
    pub rpc_rate_limit: Option<f64>,
    /// No effect: requests to workers are not rate-limited.
    #[arg(skip)]
    pub rpc_rate_burst: Option<i64>,
    /// No effect: a setting of DM's etcd.
    #[arg(long, hide = true)]
    pub max_txn_ops: Option<u64>,
    /// No effect: a setting of DM's etcd.
    #[arg(long, hide = true)]
    pub max_request_bytes: Option<u64>,
    /// No effect: a setting of DM's etcd.
    #[arg(long, hide = true)]
    pub auto_compaction_mode: Option<String>,
    /// No effect: a setting of DM's etcd.
    #[arg(long, hide = true)]
    pub auto_compaction_retention: Option<String>,
    /// No effect: a setting of DM's etcd.
    #[arg(long, hide = true)]
    pub quota_backend_bytes: Option<i64>,
    /// No effect: the file is named by the flag `--config`.
    #[arg(skip)]
    pub config_file: Option<String>,
}

/// DM's experimental settings.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Experimental {
    /// Same as the top-level `openapi`, which takes precedence.
    pub openapi: Option<bool>,
}

/// The validated configuration of dm-master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterConfig {
    /// Member name, unique in the cluster.
    pub name: String,
    /// `host:port` to listen on for clients; the host may be empty.
    pub master_addr: String,
    /// `host:port` by which clients and members reach this master.
    pub advertise_addr: String,
    /// `host:port` to listen on for members.
    pub peer_addr: String,
    /// `host:port` by which members reach this master.
    pub advertise_peer_addr: String,
    /// The name and peer `host:port` of each initial member.
    pub initial_cluster: Vec<(String, String)>,
    /// Client addresses of the cluster to join. Empty for a bootstrap or restart.
    pub join: Vec<String>,
    /// Whether a new member waits while its name is taken, instead of exiting.
    pub wait_for_name: bool,
    /// The directory for the Raft log and state.
    pub data_dir: PathBuf,
    pub log: LogConfig,
    /// The timeout for requests to workers.
    pub rpc_timeout: Duration,
    /// How long a worker may be unresponsive before its sources move. `None` lets the leader adapt the time.
    pub lease_ttl: Option<Duration>,
    /// The interval between the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// How long a worker keeps running without a master. Zero means no limit.
    pub master_loss_grace: Duration,
    /// How long the cluster must be stable before sources are rebalanced. Zero disables rebalancing.
    pub balance_after: Duration,
    /// Whether `/api/v1` is served.
    pub openapi: bool,
    /// Whether `/apis/v1alpha1` is served. Only an explicit `openapi = false` disables it.
    pub gateway: bool,
    /// Additional origins that may make changes, in lower case.
    pub allowed_origins: Vec<String>,
    /// The program that the leader runs for each notification.
    pub notify_program: Option<PathBuf>,
    /// File with the cluster's [`KeyRing`](super::KeyRing).
    pub secret_key_path: Option<PathBuf>,
    /// Authenticates members if TLS is not used.
    pub join_token: Option<JoinTokenConfig>,
    /// Certificates and access rules. `None` means that connections are not encrypted.
    pub tls: Option<TlsConfig>,
    /// DM keys that are set but have no effect.
    pub ignored_keys: Vec<&'static str>,
    /// `data-dir` is an empty string, often from an unset variable of a template, so the default directory is used.
    pub data_dir_is_empty: bool,
}

impl MasterConfig {
    /// Serialises the configuration as an equivalent TOML file.
    pub fn to_toml(&self) -> Result<String, Error> {
        let members: Vec<String> =
            self.initial_cluster.iter().map(|(n, a)| format!("{n}=http://{a}")).collect();
        let tls = self.tls.as_ref().map(TlsConfig::to_keys).unwrap_or_default();
        let text = |s: &str| Some(s.to_owned());
        let millis = |d: Duration| Some(format!("{}ms", d.as_millis()));

        let file = MasterFile {
            name: text(&self.name),
            master_addr: text(&self.master_addr),
            advertise_addr: text(&self.advertise_addr),
            peer_urls: Some(format!("http://{}", self.peer_addr)),
            advertise_peer_urls: Some(format!("http://{}", self.advertise_peer_addr)),
            initial_cluster: Some(members.join(",")),
            join: Some(self.join.join(",")),
            wait_for_name: self.wait_for_name.then_some(true),
            data_dir: Some(self.data_dir.display().to_string()),
            log_level: text(&self.log.level),
            log_file: self.log.file.as_ref().map(|f| f.display().to_string()),
            redact_info_log: self.log.redact.then_some(true),
            log_format: text(self.log.format()),
            rpc_timeout: millis(self.rpc_timeout),
            lease_ttl: self.lease_ttl.and_then(millis),
            heartbeat_interval: millis(self.heartbeat_interval),
            master_loss_grace: millis(self.master_loss_grace),
            balance_after: millis(self.balance_after),
            notify_program: self.notify_program.as_ref().map(|program| program.display().to_string()),
            secret_key_path: self.secret_key_path.as_ref().map(|f| f.display().to_string()),
            join_token_path: self.join_token.as_ref().map(|token| token.path.display().to_string()),
            join_token_optional: self.join_token.as_ref().map(|token| token.optional),
            ssl_ca: tls.ca,
            ssl_cert: tls.cert,
            ssl_key: tls.key,
            cert_allowed_cn: tls.nodes,
            roles: tls.roles,
            openapi: (self.openapi == self.gateway).then_some(self.openapi),
            allowed_origins: Some(self.allowed_origins.clone()).filter(|origins| !origins.is_empty()),
            ..MasterFile::default()
        };

        toml::to_string(&file).map_err(|e| {
            Code::MasterConfigToml
                .error("cannot convert the dm-master configuration to TOML")
                .with_cause(e)
                .with_workaround(Code::Internal.entry().workaround)
        })
    }
}

impl MasterFile {
    /// A commented sample file with every key that has an effect.
    pub const SAMPLE: &str = include_str!("sample-master.toml");

    /// Parses a TOML file. An unknown key is rejected with its name and line.
    pub fn parse(text: &str) -> Result<Self, Error> {
        decode(text, "dm-master configuration", Code::MasterConfigToml)
    }

    /// Overrides the file's values with those that are set in `flags`.
    pub fn overlay(&mut self, flags: &MasterFile) -> Result<(), Error> {
        overlay(self, flags, Code::MasterConfigToml)
    }

    /// Validates the settings and fills in defaults.
    pub fn validate(self) -> Result<MasterConfig, Error> {
        if non_empty(self.v1_sources_path).is_some() {
            return Err(unsupported_setting("dm-master configuration: `v1-sources-path`"));
        }
        let ignored_keys = present_keys([
            ("rpc-rate-limit", self.rpc_rate_limit.is_some()),
            ("rpc-rate-burst", self.rpc_rate_burst.is_some()),
            ("max-txn-ops", self.max_txn_ops.is_some()),
            ("max-request-bytes", self.max_request_bytes.is_some()),
            ("auto-compaction-mode", self.auto_compaction_mode.is_some()),
            ("auto-compaction-retention", self.auto_compaction_retention.is_some()),
            ("quota-backend-bytes", self.quota_backend_bytes.is_some()),
        ]);

        let tls = TlsConfig::from_keys(TlsKeys {
            ca: self.ssl_ca,
            cert: self.ssl_cert,
            key: self.ssl_key,
            nodes: self.cert_allowed_cn,
            roles: self.roles,
        })
        .map_err(|error| error.annotate("dm-master configuration"))?;

        if let Some(state) = non_empty(self.initial_cluster_state)
            && !["new", "existing"].contains(&state.as_str())
        {
            let message = format!("initial-cluster-state `{state}` is unknown; use `new` or `existing`");
            return Err(Code::MasterConfigToml
                .error(message)
                .with_workaround("Correct or remove `initial-cluster-state`."));
        }

        let bad = Code::MasterAddrInvalid;
        let listen = non_empty(self.master_addr).ok_or_else(|| bad.error("`master-addr` is missing"))?;
        let master_addr = parse_address(&listen, bad, "master-addr")?;
        let advertise = non_empty(self.advertise_addr).unwrap_or_else(|| master_addr.clone());
        let advertise_addr =
            parse_reachable_address(&advertise, Code::AdvertiseAddrInvalid, "advertise-addr")?;

        let peer = non_empty(self.peer_urls).unwrap_or_else(|| "http://127.0.0.1:8291".to_owned());
        let peer_addr = parse_address(&peer, bad, "peer-urls")?;
        let peer = non_empty(self.advertise_peer_urls).unwrap_or(peer);
        let advertise_peer_addr =
            parse_reachable_address(&peer, Code::AdvertiseAddrInvalid, "advertise-peer-urls")?;

        let name = non_empty(self.name).unwrap_or_else(|| format!("dm-master-{}", hostname()));
        let initial_cluster = parse_initial_cluster(self.initial_cluster, &name, &advertise_peer_addr)?;
        let join = split_list(self.join)
            .iter()
            .map(|a| parse_reachable_address(a, bad, "join"))
            .collect::<Result<_, _>>()?;

        let duration = |key, text, default| optional_duration(key, text).map(|set| set.unwrap_or(default));
        let lease_ttl = optional_duration("lease-ttl", self.lease_ttl)?;
        if lease_ttl.is_some_and(|lease| lease < Duration::from_millis(500)) {
            return Err(Code::MasterDurationInvalid.error("`lease-ttl` is below 500ms"));
        }
        let heartbeat_interval =
            duration("heartbeat-interval", self.heartbeat_interval, DEFAULT_HEARTBEAT_INTERVAL)?;
        if !HEARTBEAT_INTERVAL_RANGE.contains(&heartbeat_interval) {
            return Err(Code::MasterDurationInvalid
                .error("`heartbeat-interval` is not between 20ms and 300ms")
                .with_workaround("Set a value in that range, or remove the key to use the default."));
        }

        let openapi = self.openapi.or(self.experimental.and_then(|e| e.openapi));
        Ok(MasterConfig {
            wait_for_name: self.wait_for_name.unwrap_or(false),
            data_dir_is_empty: self.data_dir.as_deref() == Some(""),
            data_dir: non_empty(self.data_dir).unwrap_or_else(|| format!("default.{name}")).into(),
            log: log_config(
                self.log_level,
                self.log_file,
                self.log_format,
                self.redact_info_log,
                Code::MasterConfigToml,
            )?,
            rpc_timeout: duration("rpc-timeout", self.rpc_timeout, Duration::from_secs(30))?,
            lease_ttl,
            heartbeat_interval,
            master_loss_grace: duration(
                "master-loss-grace",
                self.master_loss_grace,
                Duration::from_secs(600),
            )?,
            balance_after: duration("balance-after", self.balance_after, Duration::from_secs(60))?,
            notify_program: non_empty(self.notify_program).map(PathBuf::from),
            secret_key_path: non_empty(self.secret_key_path).map(PathBuf::from),
            join_token: JoinTokenConfig::from_keys(self.join_token_path, self.join_token_optional)?,
            tls,
            allowed_origins: parse_origins(self.allowed_origins, Code::MasterConfigToml)?,
            openapi: openapi.unwrap_or(false),
            gateway: openapi.unwrap_or(true),
            name,
            master_addr,
            advertise_addr,
            peer_addr,
            advertise_peer_addr,
            initial_cluster,
            join,
            ignored_keys,
        })
    }
}

/// Parses the value of the duration `key`. An empty value counts as not set.
fn optional_duration(key: &str, text: Option<String>) -> Result<Option<Duration>, Error> {
    let Some(text) = non_empty(text) else { return Ok(None) };
    let invalid = || Code::MasterDurationInvalid.error(format!("`{key}` `{text}` is not a duration"));
    parse_duration(&text).map(Some).ok_or_else(invalid)
}

/// Parses `initial-cluster` into names and peer addresses. An empty list means only this master, `name` at
/// `peer`.
fn parse_initial_cluster(
    text: Option<String>,
    name: &str,
    peer: &str,
) -> Result<Vec<(String, String)>, Error> {
    let bad = Code::MasterAddrInvalid;

    let mut members: Vec<(String, String)> = Vec::new();
    for item in split_list(text) {
        let pair = item.split_once('=').filter(|(name, _)| !name.is_empty());
        let (member, url) = pair.ok_or_else(|| {
            bad.error(format!("initial-cluster: `{item}` is not name=url"))
                .with_workaround("Write each member as `NAME=http://HOST:PORT`, separated by commas.")
        })?;
        if members.iter().any(|(known, _)| known == member) {
            return Err(bad
                .error(format!("initial-cluster: member `{member}` is listed twice"))
                .with_workaround("List each master once, under its own name."));
        }
        members.push((member.to_owned(), parse_reachable_address(url, bad, "initial-cluster")?));
    }

    if members.is_empty() {
        members.push((name.to_owned(), peer.to_owned()));
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_file_and_defaults_apply() {
        let mut file = MasterFile::parse(
            "name = \"m1\"\nmaster-addr = \":8261\"\nlog-level = \"debug\"\nquota-backend-bytes = 5\n\
             initial-cluster = \"m1=http://127.0.0.1:8291, m2=http://127.0.0.1:8292\"\n",
        )
        .unwrap();
        let flags = MasterFile {
            advertise_addr: Some("10.0.0.1:8261".into()),
            log_level: Some("warn".into()),
            ..Default::default()
        };
        file.overlay(&flags).unwrap();
        let config = file.validate().unwrap();
        assert_eq!((config.name.as_str(), config.master_addr.as_str()), ("m1", ":8261"));
        assert_eq!((config.advertise_addr.as_str(), config.log.level.as_str()), ("10.0.0.1:8261", "warn"));
        assert_eq!(config.initial_cluster[1], ("m2".to_owned(), "127.0.0.1:8292".to_owned()));
        assert_eq!(config.data_dir, PathBuf::from("default.m1"));
        assert_eq!(config.lease_ttl, None);
    }

    #[test]
    fn to_toml_preserves_the_openapi_setting() {
        for (line, served) in [
            ("", (false, true)),
            ("openapi = true", (true, true)),
            ("openapi = false", (false, false)),
            ("experimental.openapi = false", (false, false)),
        ] {
            let read = |text: &str| MasterFile::parse(text).unwrap().validate().unwrap();
            let config = read(&read(&format!("master-addr = \"a:1\"\n{line}")).to_toml().unwrap());
            assert_eq!((config.openapi, config.gateway), served, "{line}");
        }
    }

    #[test]
    fn bad_files_give_one_clear_error() {
        for (text, code, expected) in [
            ("nmae = \"x\"", 38011, "line 1: unknown field `nmae`"),
            ("name = \"a\"\nmax-txn-ops = \"hunter2\"", 38011, "line 2: the value should be u64"),
            ("name = \"a\"", 38035, "`master-addr` is missing"),
            ("master-addr = \"8261\"", 38035, "is not `host:port`"),
            ("master-addr = \":8261\"", 38042, "no host"),
            ("master-addr = \"a:1\"\nrpc-timeout = \"5\"", 38014, "rpc-timeout"),
            ("master-addr = \"a:1\"\nheartbeat-interval = \"1s\"", 38014, "between 20ms and 300ms"),
            ("master-addr = \"a:1\"\nbalance-after = \"soon\"", 38014, "balance-after"),
            (
                "master-addr = \"a:1\"\nallowed-origins = [\"dm.example\"]",
                38011,
                "`dm.example` is not an origin",
            ),
            ("master-addr = \"a:1\"\nallowed-origins = [\"http://*\"]", 38011, "allowed-origins"),
            ("master-addr = \"a:1\"\nssl-ca = \"x\"", 11112, "ssl-cert"),
            ("master-addr = \"a:1\"\n[roles]\nvewer = [\"x\"]", 38011, "vewer"),
            ("master-addr = \"a:1\"\ninitial-cluster = \"b\"", 38035, "name=url"),
            ("master-addr = \"a:1\"\nlog-format = \"xml\"", 38011, "log-format"),
        ] {
            let error = MasterFile::parse(text).and_then(MasterFile::validate).unwrap_err();
            assert_eq!(error.code, code, "{text}: {error}");
            assert!(
                error.message.contains(expected) && !error.message.contains("hunter2"),
                "{text}: {error}"
            );
        }
    }
}
