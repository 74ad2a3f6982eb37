//! The source file: one database server whose binlog is followed.

use super::endpoint::DatabaseYaml;
use super::filters::FilterYaml;
use super::{Endpoint, FilterConfig, filled, parse_duration};
use crate::error::{Code, Error};
use schemars::{JsonSchema, Schema};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flavor {
    /// MySQL and what calls itself so.
    MySql,
    /// MariaDB.
    MariaDb,
}

impl Flavor {
    /// As the file spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }
}

/// A source as meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceConfig {
    /// Its name in the cluster.
    pub source_id: String,
    /// False: no task starts on it.
    pub enable: bool,
    /// Positions are GTID sets; else file and offset.
    pub enable_gtid: bool,
    /// `None` = ask the server.
    pub flavor: Option<Flavor>,
    /// Our id as a replica, as asked for; each connection has one of its own.
    pub server_id: Option<u32>,
    /// Where and as whom to connect.
    pub from: Endpoint,
    /// Session variables asked for, names in lower case.
    pub session: BTreeMap<String, String>,
    /// Names in rules are compared with their letter case.
    pub case_sensitive: bool,
    /// Events that are skipped in every task, after what the task's own filters say; named by their place in the file.
    pub filters: Vec<FilterConfig>,
    /// Whether a task resumes by itself after an error.
    pub checker: CheckerConfig,
    /// Its binlog on the worker's disk.
    pub relay: RelayConfig,
    /// What was accepted and has no effect.
    pub warnings: Vec<String>,
}

/// The relay log of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayConfig {
    /// It is kept, unless `stop-relay` says otherwise.
    pub enable: bool,
    /// Its folder on the worker, below which the worker makes its own; `None` = in the worker's data folder.
    pub dir: Option<PathBuf>,
    /// The file with which it begins where no task needs an earlier one; `None` = the newest.
    pub file: Option<String>,
    /// The same as the transactions before it.
    pub gtids: Option<String>,
    /// How often files are looked at that may go; zero = never.
    pub purge_interval: Duration,
    /// Age at which they go; `None` = at none.
    pub purge_expires: Option<Duration>,
    /// Bytes of the disk that should be free.
    pub purge_remain_bytes: u64,
}

/// When a task resumes by itself after an error that may pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckerConfig {
    /// False: an error that stays for some tries waits for a person.
    pub enable: bool,
    /// DM's least wait between two tries; ours are shorter.
    pub backoff_min: Duration,
    /// DM's longest wait between two tries.
    pub backoff_max: Duration,
    /// After so long without an error DM halves the wait.
    pub backoff_rollback: Duration,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct SourceYaml {
    /// `false`: no task starts on the source, and none is resumed. Default: `true`.
    enable: Option<bool>,
    /// Name of the source, unique in the cluster, at most 32 characters. Required.
    source_id: Option<String>,
    /// Follow the binlog by GTID, and not by file and position. Default: `false`.
    enable_gtid: Option<bool>,
    /// No effect: a task finds its place by what is applied at the target.
    auto_fix_gtid: Option<bool>,
    /// Keep a relay log of the source: its binlog on the disk of its worker, from which all tasks read. Default: `false`.
    enable_relay: Option<bool>,
    /// Folder of relay logs on the worker; `relay-dir` of the worker wins. Default: `relay` in the worker's `data-dir`.
    relay_dir: Option<String>,
    /// Binlog file with which the relay log begins, unless a task needs an earlier one. Default: the newest file.
    relay_binlog_name: Option<String>,
    /// GTID set before the place where the relay log begins, unless a task needs an earlier one.
    relay_binlog_gtid: Option<String>,
    /// No effect: a setting of older versions of DM.
    meta_dir: Option<String>,
    /// No effect: texts travel in the character set of their column.
    charset: Option<String>,
    /// No effect: a setting of older versions of DM.
    #[schemars(with = "Option<BTreeMap<String, String>>")]
    tracer: Option<BTreeMap<String, serde::de::IgnoredAny>>,
    /// `mysql` or `mariadb`. Default: as the server says.
    flavor: Option<String>,
    /// No effect: each connection to the source has a server id of its own.
    server_id: Option<u32>,
    /// The database server. Required.
    from: Option<DatabaseYaml>,
    /// When files of the relay log are removed. Files that a task needs always stay.
    purge: Option<PurgeYaml>,
    /// What happens after an error.
    checker: Option<CheckerYaml>,
    /// Compare the names in the rules of every task with their letter case. Default: `false`.
    case_sensitive: Option<bool>,
    /// Binlog event filters for every task. They come after those of the task.
    filters: Option<Vec<FilterYaml>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct PurgeYaml {
    /// Seconds between two looks for files that are older than `expires`; `0`: no file is removed. Default: `3600`.
    interval: Option<i64>,
    /// Age in hours at which a file is removed; `0`: at no age. Default: `0`.
    expires: Option<i64>,
    /// Disk space in GiB that should be free: the oldest files are removed while there is less. Default: `15`.
    remain_space: Option<i64>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct CheckerYaml {
    /// Try again after an error that may pass, for as long as it takes. `false`: after five tries the task waits for `dmctl resume-task`.
    /// Default: `true`.
    check_enable: Option<bool>,
    /// No effect: the pauses between tries are fixed.
    backoff_rollback: Option<String>,
    /// No effect: the pauses between tries are fixed.
    backoff_max: Option<String>,
    /// No effect: the pauses between tries are fixed.
    check_interval: Option<String>,
    /// No effect: the pauses between tries are fixed.
    backoff_min: Option<String>,
    /// No effect: the pauses between tries are fixed.
    backoff_jitter: Option<bool>,
    /// No effect: the pauses between tries are fixed.
    backoff_factor: Option<f64>,
}

impl SourceConfig {
    /// Reads and validates a source file.
    pub fn parse(yaml: &str) -> Result<Self, Error> {
        Self::decode(yaml)?.validate()
    }

    /// Only what dmctl checks before it sends the file: known keys of the right types. Gives the source's id.
    pub fn check_yaml(yaml: &str) -> Result<Option<String>, Error> {
        Self::decode(yaml).map(|source| filled(source.source_id))
    }

    /// Every key that a source file may have, with its meaning.
    pub fn schema() -> Schema {
        schemars::schema_for!(SourceYaml)
    }

    fn decode(yaml: &str) -> Result<SourceYaml, Error> {
        super::yaml::decode(yaml, "source")
    }
}

impl SourceYaml {
    fn validate(self) -> Result<SourceConfig, Error> {
        let source_id = filled(self.source_id)
            .ok_or_else(|| Code::SourceConfigIdMissing.error("source: `source-id` is missing or empty"))?;
        if source_id.chars().count() > 32 {
            let message = format!("source: `source-id` `{source_id}` is longer than 32 characters");
            return Err(Code::SourceConfigIdTooLong.error(message));
        }
        let flavor = match filled(self.flavor).map(|f| f.to_ascii_lowercase()).as_deref() {
            None => None,
            Some("mysql") => Some(Flavor::MySql),
            Some("mariadb") => Some(Flavor::MariaDb),
            Some(other) => {
                let message = format!("source `{source_id}`: flavor `{other}` is not known");
                return Err(Code::FlavorInvalid.error(message));
            }
        };
        let relay_file = filled(self.relay_binlog_name);
        if let Some(name) = &relay_file
            && !name
                .rsplit_once('.')
                .is_some_and(|(base, n)| !base.is_empty() && n.len() >= 6 && n.parse::<u64>().is_ok())
        {
            let message =
                format!("source `{source_id}`: `relay-binlog-name: {name}` is not a binlog file's name");
            return Err(Code::RelayNameInvalid.error(message));
        }
        let mut warnings = Vec::new();
        let mut filters = Vec::new();
        for (index, filter) in self.filters.unwrap_or_default().into_iter().enumerate() {
            let filter = filter.validate(&format!("{source_id}.filters[{index}]"))?;
            warnings.extend(filter.useless());
            filters.push(filter);
        }
        let from = self
            .from
            .ok_or_else(|| Code::ConfigYaml.error(format!("source `{source_id}`: `from` is missing")))?;
        let (from, session) = from.validate("from", &mut warnings)?;
        let checker = self.checker.unwrap_or_default().validate(&source_id)?;
        let usual = CheckerYaml::default().validate(&source_id)?;
        let unused = [
            ("server-id", self.server_id.is_some_and(|id| id != 0)),
            ("from.session", !session.is_empty()),
            ("checker.backoff-max", checker.backoff_max != usual.backoff_max),
            ("checker.backoff-rollback", checker.backoff_rollback != usual.backoff_rollback),
            ("auto-fix-gtid", self.auto_fix_gtid == Some(true)),
            ("meta-dir", filled(self.meta_dir).is_some()),
            ("charset", filled(self.charset).is_some()),
            ("tracer", self.tracer.is_some_and(|t| !t.is_empty())),
        ];
        for (key, _) in unused.iter().filter(|(_, set)| *set) {
            warnings.push(format!("`{key}` has no effect"));
        }
        let purge = self.purge.unwrap_or_default();
        let at_least_0 = |key: &str, value: Option<i64>, default: u64| match value {
            None => Ok(default),
            Some(value) => u64::try_from(value).map_err(|_| {
                Code::ConfigYaml.error(format!("source `{source_id}`: `purge.{key}: {value}` is below 0"))
            }),
        };
        let expires = at_least_0("expires", purge.expires, 0)?;
        let relay = RelayConfig {
            enable: self.enable_relay.unwrap_or(false),
            dir: filled(self.relay_dir).map(PathBuf::from),
            file: relay_file,
            gtids: filled(self.relay_binlog_gtid).map(|set| without_zeros(&set)),
            purge_interval: Duration::from_secs(at_least_0("interval", purge.interval, 3600)?),
            purge_expires: (expires > 0).then(|| Duration::from_secs(expires.saturating_mul(3600))),
            purge_remain_bytes: at_least_0("remain-space", purge.remain_space, 15)?.saturating_mul(1 << 30),
        };
        Ok(SourceConfig {
            enable: self.enable.unwrap_or(true),
            enable_gtid: self.enable_gtid.unwrap_or(false),
            flavor,
            server_id: self.server_id.filter(|id| *id != 0),
            from,
            session,
            case_sensitive: self.case_sensitive.unwrap_or(false),
            filters,
            checker,
            relay,
            source_id,
            warnings,
        })
    }
}

impl CheckerYaml {
    fn validate(self, source: &str) -> Result<CheckerConfig, Error> {
        let duration = |key: &str, text: Option<String>, default: u64| match filled(text) {
            None => Ok(Duration::from_secs(default)),
            Some(text) => parse_duration(&text).ok_or_else(|| {
                Code::ConfigYaml.error(format!("source `{source}`: `{key}: {text}` is not a duration"))
            }),
        };
        // DM reads these and forces its own values; so they are only checked.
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

/// DM writes `UUID:0` for a server of which nothing is meant, which no server takes for a part of a set.
pub(crate) fn without_zeros(set: &str) -> String {
    let parts = set.split(',').map(str::trim);
    let nothing =
        |part: &&str| part.split_once(':').is_some_and(|(_, rest)| matches!(rest.trim(), "0" | "0-0"));
    parts.filter(|part| !nothing(part)).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "source-id: mysql-replica-01\nenable-gtid: true\nflavor: mysql\nserver-id: 101\n\
                        from:\n  host: 127.0.0.1\n  port: 3306\n  user: root\n  password: '123456'\n\
                        purge: {interval: 3600, expires: 0, remain-space: 15}\n\
                        checker: {check-enable: true, backoff-rollback: 5m0s, backoff-max: 5m0s}\n";

    #[test]
    fn a_good_file() {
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
        for (from, to, code, says) in [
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
            assert!(error.message.contains(says), "{to}: {error}");
        }
    }
}
