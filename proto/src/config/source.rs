//! The source file, which describes one database server to replicate from.

use super::endpoint::DatabaseYaml;
use super::filters::FilterYaml;
use super::{Endpoint, FilterConfig, non_empty, parse_duration};
use crate::error::{Code, Error};
use schemars::{JsonSchema, Schema};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flavor {
    /// MySQL and servers that identify as MySQL.
    MySql,
    /// MariaDB.
    MariaDb,
}

impl Flavor {
    /// Returns the value of `flavor` in the source file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }
}

/// A validated source file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceConfig {
    /// The name of the source in the cluster.
    pub source_id: String,
    /// Whether tasks may start on the source.
    pub enable: bool,
    /// Whether the user requires GTIDs. A server that enforces GTIDs is tracked by them in any case.
    pub enable_gtid: bool,
    /// `None` means that the flavor is detected from the server.
    pub flavor: Option<Flavor>,
    /// The configured replica server ID. It is unused, because each connection has its own.
    pub server_id: Option<u32>,
    /// The address and account.
    pub from: Endpoint,
    /// The configured session variables, with lower-case names.
    pub session: BTreeMap<String, String>,
    /// Whether rules match names case-sensitively.
    pub case_sensitive: bool,
    /// Whether a server without a binlog is rejected.
    pub require_binlog: bool,
    /// Filters that apply to every task, after the task's own. Each is named after its index in the file.
    pub filters: Vec<FilterConfig>,
    pub checker: CheckerConfig,
    pub relay: RelayConfig,
    /// Warnings for the user, for example about keys that have no effect.
    pub warnings: Vec<String>,
}

/// The relay log of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayConfig {
    /// Whether a relay log is written. `stop-relay` overrides this.
    pub enable: bool,
    /// The parent of the relay log's directory on the worker. `None` uses the worker's data directory.
    pub dir: Option<PathBuf>,
    /// The binlog file to start from, unless a task needs an earlier one. `None` means the newest file.
    pub file: Option<String>,
    /// The start position as a GTID set.
    pub gtids: Option<String>,
    /// The interval between checks for files to purge. Zero disables purging.
    pub purge_interval: Duration,
    /// The age at which files are purged. `None` means no age limit.
    pub purge_expires: Option<Duration>,
    /// The disk space to keep free.
    pub purge_remain_bytes: u64,
}

/// The settings for resuming a task automatically after a transient error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckerConfig {
    /// If false, the task waits for the operator after a few failed retries.
    pub enable: bool,
    /// DM's minimum retry delay. raft-dm uses shorter delays.
    pub backoff_min: Duration,
    /// DM's maximum retry delay.
    pub backoff_max: Duration,
    /// The error-free time after which DM halves the delay.
    pub backoff_rollback: Duration,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct SourceYaml {
    /// If `false`, tasks cannot be started or resumed on the source. Default: `true`.
    enable: Option<bool>,
    /// Name of the source, unique in the cluster, at most 32 characters. Required.
    source_id: Option<String>,
    /// On MariaDB, track the binlog by GTID even without `gtid_strict_mode`. MySQL with `gtid_mode=ON` is
    /// always tracked by GTID, and this key makes the pre-check require that mode. On both, `binlog-gtid` then
    /// takes precedence over `binlog-name`. Default: `false`.
    enable_gtid: Option<bool>,
    /// No effect: a task resumes from its checkpoint on the target.
    auto_fix_gtid: Option<bool>,
    /// Keep a relay log: a copy of the source's binlog on the worker's disk, which all tasks read. Default:
    /// `false`.
    enable_relay: Option<bool>,
    /// Directory for relay logs on the worker. The worker's own `relay-dir` takes precedence. Default:
    /// `relay` in the worker's `data-dir`.
    relay_dir: Option<String>,
    /// Binlog file at which the relay log starts, unless a task needs an earlier one. Default: the newest
    /// file.
    relay_binlog_name: Option<String>,
    /// GTID set after which the relay log starts, unless a task needs an earlier position.
    relay_binlog_gtid: Option<String>,
    /// No effect: a setting of older versions of DM.
    meta_dir: Option<String>,
    /// No effect: strings are transferred in the character set of their column.
    charset: Option<String>,
    /// No effect: a setting of older versions of DM.
    #[schemars(with = "Option<BTreeMap<String, String>>")]
    tracer: Option<BTreeMap<String, serde::de::IgnoredAny>>,
    /// `mysql` or `mariadb`. Default: detected from the server.
    flavor: Option<String>,
    /// No effect: each connection to the source has a server id of its own.
    server_id: Option<u32>,
    /// The database server. Required.
    from: Option<DatabaseYaml>,
    /// When relay log files are purged. Files that a task needs are never purged.
    purge: Option<PurgeYaml>,
    /// Automatic retry after errors.
    checker: Option<CheckerYaml>,
    /// Match names case-sensitively in the rules of every task. Default: `false`.
    case_sensitive: Option<bool>,
    /// Reject a server without a binlog. With `false`, such a source can serve tasks with `task-mode: full`. Default:
    /// `true`.
    require_binlog: Option<bool>,
    /// Binlog event filters for every task, applied after the task's own filters.
    filters: Option<Vec<FilterYaml>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct PurgeYaml {
    /// Seconds between checks for files older than `expires`; `0` disables purging. Default: `3600`.
    interval: Option<i64>,
    /// Age in hours at which a file is purged; `0` means no age limit. Default: `0`.
    expires: Option<i64>,
    /// Disk space in GiB to keep free. The oldest files are purged while less is free. Default: `15`.
    remain_space: Option<i64>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct CheckerYaml {
    /// Retry transient errors indefinitely. If `false`, the task waits for `dmctl resume-task` after five
    /// attempts. Default: `true`.
    check_enable: Option<bool>,
    /// No effect: retry delays are not configurable.
    backoff_rollback: Option<String>,
    /// No effect: retry delays are not configurable.
    backoff_max: Option<String>,
    /// No effect: retry delays are not configurable.
    check_interval: Option<String>,
    /// No effect: retry delays are not configurable.
    backoff_min: Option<String>,
    /// No effect: retry delays are not configurable.
    backoff_jitter: Option<bool>,
    /// No effect: retry delays are not configurable.
    backoff_factor: Option<f64>,
}

impl SourceConfig {
    /// Reads and validates a source file.
    pub fn parse(yaml: &str) -> Result<Self, Error> {
        Self::decode(yaml)?.validate()
    }

    /// Checks only key names and value types, as dmctl does before it sends the file. Returns the source ID.
    pub fn check_yaml(yaml: &str) -> Result<Option<String>, Error> {
        Self::decode(yaml).map(|source| non_empty(source.source_id))
    }

    /// Returns the JSON schema of a source file.
    pub fn schema() -> Schema {
        schemars::schema_for!(SourceYaml)
    }

    fn decode(yaml: &str) -> Result<SourceYaml, Error> {
        super::yaml::decode(yaml, "source")
    }
}

impl SourceYaml {
    fn validate(self) -> Result<SourceConfig, Error> {
        let source_id = non_empty(self.source_id)
            .ok_or_else(|| Code::SourceConfigIdMissing.error("source: `source-id` is missing or empty"))?;
        if source_id.chars().count() > 32 {
            let message = format!("source: `source-id` `{source_id}` is longer than 32 characters");
            return Err(Code::SourceConfigIdTooLong.error(message));
        }

        let flavor = match non_empty(self.flavor).map(|f| f.to_ascii_lowercase()).as_deref() {
            None => None,
            Some("mysql") => Some(Flavor::MySql),
            Some("mariadb") => Some(Flavor::MariaDb),
            Some(other) => {
                let message = format!("source `{source_id}`: flavor `{other}` is unknown");
                return Err(Code::FlavorInvalid.error(message));
            }
        };

        let relay_file = non_empty(self.relay_binlog_name);
        if let Some(name) = &relay_file
            && !is_binlog_file_name(name)
        {
            let message =
                format!("source `{source_id}`: `relay-binlog-name: {name}` is not a binlog file name");
            return Err(Code::RelayNameInvalid.error(message));
        }

        let mut warnings = Vec::new();
        let mut filters = Vec::new();
        for (index, filter) in self.filters.unwrap_or_default().into_iter().enumerate() {
            let filter = filter.validate(&format!("{source_id}.filters[{index}]"))?;
            warnings.extend(filter.misconfiguration_warning());
            filters.push(filter);
        }

        let from = self.from.ok_or_else(|| {
            Code::ConfigYaml
                .error(format!("source `{source_id}`: `from` is missing"))
                .with_workaround("Add `from` with the `host`, `port`, `user` and `password` of the source.")
        })?;
        let (from, session) = from.validate("from", &mut warnings)?;

        let checker = self.checker.unwrap_or_default().validate(&source_id)?;
        let defaults = CheckerYaml::default().validate(&source_id)?;
        let unused = [
            ("server-id", self.server_id.is_some_and(|id| id != 0)),
            ("from.session", !session.is_empty()),
            ("checker.backoff-max", checker.backoff_max != defaults.backoff_max),
            ("checker.backoff-rollback", checker.backoff_rollback != defaults.backoff_rollback),
            ("auto-fix-gtid", self.auto_fix_gtid == Some(true)),
            ("meta-dir", non_empty(self.meta_dir).is_some()),
            ("charset", non_empty(self.charset).is_some()),
            ("tracer", self.tracer.is_some_and(|t| !t.is_empty())),
        ];
        for (key, _) in unused.iter().filter(|(_, set)| *set) {
            warnings.push(format!("`{key}` has no effect"));
        }

        let purge = self.purge.unwrap_or_default();
        let non_negative = |key: &str, value: Option<i64>, default: u64| match value {
            None => Ok(default),
            Some(value) => u64::try_from(value).map_err(|_| {
                Code::ConfigYaml
                    .error(format!("source `{source_id}`: `purge.{key}: {value}` must not be negative"))
                    .with_workaround("Specify 0 or a positive number, or remove the key.")
            }),
        };
        let expires = non_negative("expires", purge.expires, 0)?;
        let relay = RelayConfig {
            enable: self.enable_relay.unwrap_or(false),
            dir: non_empty(self.relay_dir).map(PathBuf::from),
            file: relay_file,
            gtids: non_empty(self.relay_binlog_gtid).map(|set| strip_empty_gtid_ranges(&set)),
            purge_interval: Duration::from_secs(non_negative("interval", purge.interval, 3600)?),
            purge_expires: (expires > 0).then(|| Duration::from_secs(expires.saturating_mul(3600))),
            purge_remain_bytes: non_negative("remain-space", purge.remain_space, 15)?.saturating_mul(1 << 30),
        };

        Ok(SourceConfig {
            enable: self.enable.unwrap_or(true),
            enable_gtid: self.enable_gtid.unwrap_or(false),
            flavor,
            server_id: self.server_id.filter(|id| *id != 0),
            from,
            session,
            case_sensitive: self.case_sensitive.unwrap_or(false),
            require_binlog: self.require_binlog.unwrap_or(true),
            filters,
            checker,
            relay,
            source_id,
            warnings,
        })
    }
}

fn is_binlog_file_name(name: &str) -> bool {
    let Some((base, number)) = name.rsplit_once('.') else { return false };
    !base.is_empty() && number.len() >= 6 && number.parse::<u64>().is_ok()
}

impl CheckerYaml {
    fn validate(self, source: &str) -> Result<CheckerConfig, Error> {
        let duration = |key: &str, text: Option<String>, default: u64| match non_empty(text) {
            None => Ok(Duration::from_secs(default)),
            Some(text) => parse_duration(&text).ok_or_else(|| {
                Code::ConfigYaml
                    .error(format!("source `{source}`: `{key}: {text}` is not a duration"))
                    .with_workaround("Specify a duration with a unit, such as `30s`, or remove the key.")
            }),
        };

        // DM parses these keys and then overrides them, so they are only validated.
        duration("check-interval", self.check_interval, 5)?;
        duration("backoff-min", self.backoff_min, 1)?;
        let _ = (self.backoff_jitter, self.backoff_factor);

        let backoff_min = Duration::from_secs(1);
        let backoff_max = duration("backoff-max", self.backoff_max, 300)?;
        if backoff_max < backoff_min {
            let message = format!("source `{source}`: `backoff-max` is below one second");
            return Err(Code::BackoffInvalid.error(message));
        }
        let backoff_rollback = duration("backoff-rollback", self.backoff_rollback, 300)?;
        Ok(CheckerConfig {
            enable: self.check_enable.unwrap_or(true),
            backoff_min,
            backoff_max,
            backoff_rollback,
        })
    }
}

/// Removes `UUID:0` and `UUID:0-0` from a GTID set. DM writes them for a server without transactions, but
/// MySQL rejects them.
pub(crate) fn strip_empty_gtid_ranges(set: &str) -> String {
    let parts = set.split(',').map(str::trim);
    let is_empty =
        |part: &&str| part.split_once(':').is_some_and(|(_, rest)| matches!(rest.trim(), "0" | "0-0"));
    parts.filter(|part| !is_empty(part)).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "source-id: mysql-replica-01\nenable-gtid: true\nflavor: mysql\nserver-id: 101\n\
                        from:\n  host: 127.0.0.1\n  port: 3306\n  user: root\n  password: '123456'\n\
                        purge: {interval: 3600, expires: 0, remain-space: 15}\n\
                        checker: {check-enable: true, backoff-rollback: 5m0s, backoff-max: 5m0s}\n";

    #[test]
    fn valid_file_is_parsed() {
        let source = SourceConfig::parse(GOOD).unwrap();
        assert_eq!(source.from.to_string(), "root@127.0.0.1:3306");
        assert_eq!((source.flavor, source.server_id), (Some(Flavor::MySql), Some(101)));
        assert!(source.enable && source.enable_gtid && source.checker.enable);
        assert_eq!(source.warnings, ["`server-id` has no effect"]);
        assert!(!format!("{source:?}").contains("123456"));
        let relay = SourceConfig::parse(&format!("{GOOD}enable-relay: true\nrelay-dir: x\n")).unwrap();
        assert!(relay.warnings.len() == 1 && relay.relay.enable && !source.relay.enable);
        assert_eq!((relay.relay.purge_expires, relay.relay.purge_remain_bytes), (None, 15 << 30));
        let idle =
            GOOD.replace("backoff-max: 5m0s", "backoff-max: 1m").replace("host", "session: {a: 1}\n  host");
        assert_eq!(SourceConfig::parse(&idle).unwrap().warnings.len(), 3);
    }

    #[test]
    fn filters_of_a_source_come_after_those_of_a_task() {
        let source = SourceConfig::parse(&format!(
            "{GOOD}case-sensitive: true\nfilters:\n- {{schema-pattern: a, table-pattern: t, events: [delete], action: Ignore}}\n\
             - {{schema-pattern: 'b*', events: [drop table], action: Ignore}}\n"
        ));
        let task = crate::config::TaskConfig::parse(
            "name: t\ntask-mode: all\ntarget-database: {host: h, port: 1, user: u}\nmysql-instances:\n\
             - {source-id: mysql-replica-01, filter-rules: [f]}\n\
             filters:\n  f: {schema-pattern: a, table-pattern: t, events: [update], action: Ignore}\n",
        );
        let subtask = task.unwrap().subtasks[0].clone().with_source(&source.unwrap());
        let names: Vec<&str> = subtask.filters.iter().map(|f| f.name.as_str()).collect();
        assert_eq!(names, ["f", "mysql-replica-01.filters[1]"]);
        assert!(subtask.case_sensitive);
    }

    #[test]
    fn bad_files_give_one_clear_error() {
        for (from, to, code, expected) in [
            ("flavor: mysql", "flavour: mysql", 20003, "line 3: unknown key `flavour`"),
            ("flavor: mysql", "flavor: oracle", 11010, "flavor `oracle`"),
            ("server-id: 101", "server-id: -1", 20003, "key `server-id`"),
            ("source-id: mysql-replica-01", "", 40005, "`source-id` is missing"),
            ("mysql-replica-01", "a12345678901234567890123456789012", 40006, "longer than 32"),
            ("host: 127.0.0.1", "", 20003, "`host` is missing"),
            ("flavor: mysql", "relay-binlog-name: x", 40007, "relay-binlog-name"),
            ("flavor: mysql", "filters: [{action: Ignore}]", 20037, "filter `mysql-replica-01.filters[0]`"),
            ("expires: 0", "expires: -1", 20003, "purge.expires"),
            ("backoff-max: 5m0s", "backoff-max: 1ms", 20043, "backoff-max"),
            ("backoff-max: 5m0s", "backoff-max: soon", 20003, "backoff-max: soon"),
        ] {
            let error = SourceConfig::parse(&GOOD.replace(from, to)).unwrap_err();
            assert_eq!(error.code, code, "{to}: {error}");
            assert!(error.message.contains(expected), "{to}: {error}");
        }
    }
}
