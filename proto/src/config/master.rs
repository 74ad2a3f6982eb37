//! dm-master's own settings: TOML file and flags as written, then as meant.

use super::toml_text::{address, advertised, decode, hostname, list, origins};
use super::{
    JoinTokenConfig, LogConfig, Roles, TlsConfig, TlsKeys, filled, given, log_config, not_yet, parse_duration,
};
use crate::error::{Code, Error};
use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// Where nothing is said: for masters up to 300 ms apart, there and back.
const HEARTBEAT: Duration = Duration::from_millis(150);
/// A failover takes seven of them, and should be over before the lease of a worker.
const HEARTBEATS: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_millis(300);

/// The keys of `dm-master.toml`. Those that are flags as well take their help from here; a flag wins over the file.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema, Args)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct MasterFile {
    /// Name of this master, unique among the masters. Default: `dm-master-` and the name of the host.
    #[arg(long)]
    pub name: Option<String>,
    /// Address, `host:port`, at which this master serves dmctl, workers and HTTP. Required.
    #[arg(long, value_name = "ADDR")]
    pub master_addr: Option<String>,
    /// The same address as others reach it. Default: the value of `master-addr`.
    #[arg(long, value_name = "ADDR")]
    pub advertise_addr: Option<String>,
    /// Address at which this master serves the other masters. Default: `http://127.0.0.1:8291`.
    #[arg(long, value_name = "URL")]
    pub peer_urls: Option<String>,
    /// The same address as the other masters reach it. Default: the value of `peer-urls`.
    #[arg(long, value_name = "URL")]
    pub advertise_peer_urls: Option<String>,
    /// The masters of a new cluster, the same list on each of them: `name=http://host:port`, separated by commas. Default: this master
    /// alone.
    #[arg(long, value_name = "LIST")]
    pub initial_cluster: Option<String>,
    /// Addresses (`master-addr`) of a running cluster that this master joins, separated by commas.
    #[arg(long, value_name = "ADDRS")]
    pub join: Option<String>,
    /// Folder of the replicated log and state. Default: `default.` and the name of this master.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Log file. Default: standard error.
    #[arg(long, value_name = "FILE")]
    pub log_file: Option<String>,
    /// Form of the log: `text`, or `json` with one object a line. Default: `text`.
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// Least level that is logged: `debug`, `info`, `warn`, `error` or `fatal`. Default: `info`.
    #[arg(short = 'L', long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// File with the cluster's secret key, 64 hexadecimal digits, the same for every master. Stored configurations are encrypted with it,
    /// and passwords that `dmctl encrypt` gave are decrypted.
    #[arg(long, value_name = "FILE")]
    pub secret_key_path: Option<String>,
    /// File with the cluster's join token, the same for every master and worker. Without TLS only those who have it can act as a member or
    /// change something; with neither, everybody can.
    #[arg(long, value_name = "FILE")]
    pub join_token_path: Option<String>,
    /// Also let in, and call, those who have no join token: while a running cluster is given one. Default: `false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub join_token_optional: Option<bool>,
    /// File with the certificates of the CAs that sign those of masters, workers and users. Switches TLS on.
    #[arg(long, value_name = "FILE")]
    pub ssl_ca: Option<String>,
    /// File with the certificate of this master.
    #[arg(long, value_name = "FILE")]
    pub ssl_cert: Option<String>,
    /// File with the private key of that certificate.
    #[arg(long, value_name = "FILE")]
    pub ssl_key: Option<String>,
    /// Common names of the certificates of masters and workers. Default: every certificate of the CA, each with all rights.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub cert_allowed_cn: Option<Vec<String>>,
    /// What users may do, by the common names of their certificates. Default: everything.
    #[arg(skip)]
    pub roles: Option<Roles>,
    /// `true` serves the HTTP API under `/api/v1`; `false` switches `/apis/v1alpha1` off too. Default: only `/apis/v1alpha1` is served.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub openapi: Option<bool>,
    /// Names beside the masters' own addresses under which a browser may read, and pages may change something, as a browser writes them:
    /// `https://dm.example`. For a proxy in front of the masters, or another name in DNS.
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',')]
    pub allowed_origins: Option<Vec<String>>,
    /// Older place of `openapi`.
    #[arg(skip)]
    pub experimental: Option<Experimental>,
    /// How long a worker may be silent before its sources move to other workers, at least `500ms`. Default: `3s`.
    #[arg(skip)]
    pub lease_ttl: Option<String>,
    /// Time between heartbeats of the leading master, `20ms` to `300ms`. A message has to reach the other masters and come back within
    /// two of them; a lost leader is replaced after about seven. The same on every master. Default: `150ms`.
    #[arg(skip)]
    pub heartbeat_interval: Option<String>,
    /// How long workers go on with their tasks while they hear from no master; `0`: for ever. Default: `10m`.
    #[arg(skip)]
    pub master_loss_grace: Option<String>,
    /// How long everything has to run undisturbed before a source moves by itself to a worker that has fewer; `0`: never. The same on
    /// every master. Default: `1m`.
    #[arg(long, value_name = "DURATION")]
    pub balance_after: Option<String>,
    /// How long a master waits for the answer of a worker. Default: `30s`.
    #[arg(skip)]
    pub rpc_timeout: Option<String>,
    /// Refused: sources of DM 1.0 are not imported.
    #[arg(skip)]
    pub v1_sources_path: Option<String>,
    /// No effect: `new` or `existing`. A master joins a cluster where `join` is set.
    #[arg(skip)]
    pub initial_cluster_state: Option<String>,
    /// No effect: a log file ends at 512 MiB, and seven former ones are kept.
    #[arg(skip)]
    pub log_rotate: Option<String>,
    /// No effect: calls to workers need no limit.
    #[arg(skip)]
    pub rpc_rate_limit: Option<f64>,
    /// No effect: calls to workers need no limit.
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

/// DM's table of settings that were experiments.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Experimental {
    /// As `openapi` beside it, which wins.
    pub openapi: Option<bool>,
}

/// dm-master's settings as meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterConfig {
    /// Member name, unique in the cluster.
    pub name: String,
    /// `host:port` to listen on for clients; the host may be empty.
    pub master_addr: String,
    /// `host:port` by which clients and members reach it.
    pub advertise_addr: String,
    /// `host:port` to listen on for members.
    pub peer_addr: String,
    /// `host:port` by which members reach it.
    pub advertise_peer_addr: String,
    /// First members: name and peer `host:port`, itself included.
    pub initial_cluster: Vec<(String, String)>,
    /// Client `host:port`s of the cluster to join; empty = bootstrap or restart.
    pub join: Vec<String>,
    /// Where log and state are kept.
    pub data_dir: PathBuf,
    /// How the log is written.
    pub log: LogConfig,
    /// Longest call to a worker.
    pub rpc_timeout: Duration,
    /// Silence of a worker after which its sources move.
    pub lease_ttl: Duration,
    /// Time between heartbeats of the leading master.
    pub heartbeat_interval: Duration,
    /// Silence of all masters after which a worker stops; zero = never.
    pub master_loss_grace: Duration,
    /// Quiet time after which a source moves to a worker that has fewer; zero = never.
    pub balance_after: Duration,
    /// `/api/v1` is served.
    pub openapi: bool,
    /// `/apis/v1alpha1` is served: unless `openapi` is given as `false`.
    pub gateway: bool,
    /// Origins of pages that may change something, in lower case.
    pub allowed_origins: Vec<String>,
    /// File with the cluster's [`SecretKey`](super::SecretKey).
    pub secret_key_path: Option<PathBuf>,
    /// What members show each other where there is no TLS.
    pub join_token: Option<JoinTokenConfig>,
    /// Certificates, and who is let in; `None`: no connection is encrypted.
    pub tls: Option<TlsConfig>,
    /// Settings of DM that were given and change nothing here.
    pub without_effect: Vec<&'static str>,
    /// `data-dir` is an empty string, often from an unset variable of a template, so the default directory is used.
    pub data_dir_is_empty: bool,
}

impl MasterConfig {
    /// As a file that would give it.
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
            data_dir: Some(self.data_dir.display().to_string()),
            log_level: text(&self.log.level),
            log_file: self.log.file.as_ref().map(|f| f.display().to_string()),
            log_format: text(self.log.format()),
            rpc_timeout: millis(self.rpc_timeout),
            lease_ttl: millis(self.lease_ttl),
            heartbeat_interval: millis(self.heartbeat_interval),
            master_loss_grace: millis(self.master_loss_grace),
            balance_after: millis(self.balance_after),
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
        toml::to_string(&file).map_err(|e| Code::MasterConfigToml.error(e.to_string()))
    }
}

impl MasterFile {
    /// A file to begin with: every key that has an effect, with comments.
    pub const SAMPLE: &str = include_str!("sample-master.toml");

    /// Reads a TOML file; unknown keys are refused by name and line.
    pub fn parse(text: &str) -> Result<Self, Error> {
        decode(text, "dm-master configuration", Code::MasterConfigToml)
    }

    /// Lets what `flags` say win over the file.
    pub fn overlay(&mut self, flags: &MasterFile) -> Result<(), Error> {
        super::worker::overlay(self, flags, Code::MasterConfigToml)
    }

    /// What the file and flags mean, defaults filled in.
    pub fn validate(self) -> Result<MasterConfig, Error> {
        if filled(self.v1_sources_path).is_some() {
            return Err(not_yet("dm-master configuration: `v1-sources-path`"));
        }
        let without_effect = given([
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
        if let Some(state) = filled(self.initial_cluster_state)
            && !["new", "existing"].contains(&state.as_str())
        {
            let message = format!("initial-cluster-state `{state}` is not known");
            return Err(Code::MasterConfigToml.error(message));
        }
        let bad = Code::MasterAddrInvalid;
        let listen = filled(self.master_addr).ok_or_else(|| bad.error("`master-addr` is missing"))?;
        let master_addr = address(&listen, bad, "master-addr")?;
        let advertise = filled(self.advertise_addr).unwrap_or_else(|| master_addr.clone());
        let advertise_addr = advertised(&advertise, Code::AdvertiseAddrInvalid, "advertise-addr")?;
        let peer = filled(self.peer_urls).unwrap_or_else(|| "http://127.0.0.1:8291".to_owned());
        let peer_addr = address(&peer, bad, "peer-urls")?;
        let peer = filled(self.advertise_peer_urls).unwrap_or(peer);
        let advertise_peer_addr = advertised(&peer, Code::AdvertiseAddrInvalid, "advertise-peer-urls")?;
        let name = filled(self.name).unwrap_or_else(|| format!("dm-master-{}", hostname()));
        let initial_cluster = members(self.initial_cluster, &name, &advertise_peer_addr)?;
        let join = list(self.join).iter().map(|a| advertised(a, bad, "join")).collect::<Result<_, _>>()?;
        let duration = |key: &str, text: Option<String>, default: Duration| match filled(text) {
            None => Ok(default),
            Some(text) => parse_duration(&text).ok_or_else(|| {
                Code::MasterDurationInvalid.error(format!("`{key}` `{text}` is not a duration"))
            }),
        };
        let lease_ttl = duration("lease-ttl", self.lease_ttl, Duration::from_secs(3))?;
        if lease_ttl < Duration::from_millis(500) {
            return Err(Code::MasterDurationInvalid.error("`lease-ttl` is below 500ms"));
        }
        let heartbeat_interval = duration("heartbeat-interval", self.heartbeat_interval, HEARTBEAT)?;
        if !HEARTBEATS.contains(&heartbeat_interval) {
            return Err(
                Code::MasterDurationInvalid.error("`heartbeat-interval` is not between 20ms and 300ms")
            );
        }
        let openapi = self.openapi.or(self.experimental.and_then(|e| e.openapi));
        Ok(MasterConfig {
            data_dir_is_empty: self.data_dir.as_deref() == Some(""),
            data_dir: filled(self.data_dir).unwrap_or_else(|| format!("default.{name}")).into(),
            log: log_config(self.log_level, self.log_file, self.log_format, Code::MasterConfigToml)?,
            rpc_timeout: duration("rpc-timeout", self.rpc_timeout, Duration::from_secs(30))?,
            lease_ttl,
            heartbeat_interval,
            master_loss_grace: duration(
                "master-loss-grace",
                self.master_loss_grace,
                Duration::from_secs(600),
            )?,
            balance_after: duration("balance-after", self.balance_after, Duration::from_secs(60))?,
            secret_key_path: filled(self.secret_key_path).map(PathBuf::from),
            join_token: JoinTokenConfig::from_keys(self.join_token_path, self.join_token_optional)?,
            tls,
            allowed_origins: origins(self.allowed_origins, Code::MasterConfigToml)?,
            openapi: openapi.unwrap_or(false),
            gateway: openapi.unwrap_or(true),
            name,
            master_addr,
            advertise_addr,
            peer_addr,
            advertise_peer_addr,
            initial_cluster,
            join,
            without_effect,
        })
    }
}

/// `name=url` pairs; an absent list means this member alone.
fn members(text: Option<String>, name: &str, peer: &str) -> Result<Vec<(String, String)>, Error> {
    let bad = Code::MasterAddrInvalid;
    let mut members: Vec<(String, String)> = Vec::new();
    for item in list(text) {
        let pair = item.split_once('=').filter(|(name, _)| !name.is_empty());
        let (member, url) =
            pair.ok_or_else(|| bad.error(format!("initial-cluster: `{item}` is not name=url")))?;
        if members.iter().any(|(known, _)| known == member) {
            return Err(bad.error(format!("initial-cluster: member `{member}` is named twice")));
        }
        members.push((member.to_owned(), advertised(url, bad, "initial-cluster")?));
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
    fn flags_win_over_the_file_and_defaults_fill_in() {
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
        assert_eq!(config.lease_ttl, Duration::from_secs(3));
    }

    #[test]
    fn the_printed_file_keeps_what_was_said_of_the_api() {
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
        for (text, code, says) in [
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
            assert!(error.message.contains(says) && !error.message.contains("hunter2"), "{text}: {error}");
        }
    }
}
