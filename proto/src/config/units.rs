//! Settings of the units: dump (`mydumpers`), load (`loaders`), sync (`syncers`).

use super::dump_arguments::DumpArguments;
use super::{Consistency, CopiedTables, non_empty, parse_duration, parse_size, unsupported_setting};
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::Deserialize;
use std::time::Duration;

/// The same default as in DM.
const DEFAULT_DUMP_DIR: &str = "./dumped_data";
/// DM's defaults for keys that have no effect. Files often repeat them, so only other values cause a warning.
const MYDUMPER_PATH: &str = "./bin/mydumper";
const QUEUE_SIZE: u32 = 1024;
const FLUSH_INTERVAL: u64 = 30;

/// How the source's tables are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MydumperConfig {
    /// The number of concurrent source connections.
    pub threads: u32,
    /// The configured rows per chunk. It is unused, because chunks are sized automatically.
    pub rows: u64,
    /// The size at which a dump starts a new INSERT statement.
    pub statement_size_bytes: u64,
    /// The size at which a dump starts a new file.
    pub file_bytes: u64,
    pub consistency: Consistency,
    /// An SQL condition that selects the rows to copy from every table.
    pub condition: Option<String>,
    /// Which tables are copied.
    pub tables: CopiedTables,
}

/// How loaded rows are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoaderConfig {
    /// The number of concurrent target connections.
    pub pool_size: u32,
    /// What happens to a row whose key the target already has.
    pub on_duplicate: OnDuplicate,
    /// The load's row rate limit, or 0 for none. `dmctl limit-load` changes it at runtime.
    pub max_rows_per_second: u64,
    /// The load's rate limit in bytes of values, or 0 for none.
    pub max_bytes_per_second: u64,
    /// The load is throttled while a trivial query on the target takes longer than this.
    pub max_target_latency: Option<Duration>,
    /// The source's InnoDB history list length above which the load is throttled, or 0 for no limit.
    pub max_history_length: u64,
    /// The source's `Threads_running` above which the load is throttled, or 0 for no limit.
    pub max_source_threads_running: u64,
    /// The load is throttled while a replica of the target lags by more than this.
    pub max_replica_lag: Option<Duration>,
    /// The hosts and ports of the target's replicas. If the list is empty, they are discovered.
    pub target_replicas: Vec<(String, u16)>,
    /// Whether the rows of the first copy bypass the target's binlog.
    pub no_target_binlog: bool,
    /// The directory for dump files, relative to the worker's working directory.
    pub dir: String,
    /// Whether `import-mode` requests a physical import, which only a stored task may do.
    pub requests_physical_import: bool,
}

/// What the load does with a row whose key the target already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDuplicate {
    /// The loaded row replaces the existing row.
    Replace,
    /// The task stops.
    #[default]
    Error,
    /// The existing row is kept.
    Ignore,
}

/// How binlog events are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncerConfig {
    /// The number of lanes, each with its own target connection.
    pub worker_count: u32,
    /// The number of row changes per target transaction while the task is catching up.
    pub batch: u32,
    /// DM's job queue capacity. It is unused, because queues are bounded in bytes.
    pub queue_size: u32,
    /// DM's checkpoint flush interval. raft-dm's own checkpoint advances every second.
    pub checkpoint_flush_interval: Duration,
    /// DM's option to merge changes to the same row.
    pub compact: bool,
    /// DM's option to write multi-row statements.
    pub multiple_rows: bool,
    /// Whether INSERT is written as REPLACE, and UPDATE as DELETE and REPLACE.
    pub safe_mode: bool,
    /// Whether an UPDATE or DELETE that matches no row stops the task even if the table has a key.
    pub strict: bool,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct MydumperYaml {
    /// No effect: no external dump program is used.
    mydumper_path: Option<String>,
    /// Number of concurrent connections that read the source's tables. Default: `4`.
    threads: Option<u32>,
    /// With `task-mode: dump`, the size at which a new file is started, in MiB or with a unit; `0` writes one
    /// file per table. Default: `64`.
    chunk_filesize: Option<String>,
    /// With `task-mode: dump`, the size in bytes at which a new INSERT statement is started. Default:
    /// `1000000`.
    statement_size: Option<u64>,
    /// No effect: chunks are sized automatically.
    rows: Option<u64>,
    /// SQL condition that selects the rows to copy from every table. It does not apply to binlog changes.
    #[serde(rename = "where")]
    condition: Option<String>,
    /// No effect: TIMESTAMP values are always transferred in UTC.
    skip_tz_utc: Option<bool>,
    /// Mydumper and Dumpling arguments. `--consistency` (`auto`, `flush`, `lock` or `none`) and `--no-locks`
    /// control how the source is locked while the snapshot is opened. `--where` is the same as `where`. `-B`
    /// lists the databases to copy, `-T` lists the tables, and `-f` takes table filter rules such as
    /// `*.*,!shop.tmp_*`. The binlog is still replicated for all tables in `block-allow-list`.
    extra_args: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct LoaderYaml {
    /// Number of concurrent connections that write to the target. Default: `16`.
    pool_size: Option<u32>,
    /// Directory for dump files on the worker, with `task-mode` `dump`, `load` or `load&sync`. If the task
    /// has several sources, `.` and the `source-id` are appended. Default: `./dumped_data`.
    dir: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    sorting_dir_physical: Option<String>,
    /// Only `logical` is supported; `physical` and `import-into` are rejected. Default: `logical`.
    import_mode: Option<String>,
    /// No effect: use `on-duplicate-logical`.
    on_duplicate: Option<String>,
    /// What to do if a loaded row has a duplicate key on the target. `error` stops the task. `replace`
    /// overwrites the existing row. `ignore` keeps it. Default: `error`.
    on_duplicate_logical: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    on_duplicate_physical: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    checksum_physical: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    analyze: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    disk_quota_physical: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    range_concurrency: Option<i64>,
    /// No effect: only DM's `physical` import mode uses this key.
    compress_kv_pairs: Option<String>,
    /// No effect: only DM's `physical` import mode uses this key.
    pd_addr: Option<String>,
    /// Maximum rows per second that the load writes; `0` means no limit. `dmctl limit-load` changes the limit
    /// of a running load. Default: `0`.
    max_rows_per_second: Option<u64>,
    /// Maximum bytes per second that the load writes, such as `10MiB`; `0` means no limit. `dmctl limit-load`
    /// changes the limit of a running load. Default: `0`.
    max_bytes_per_second: Option<String>,
    /// Throttle the load while a trivial query on the target takes longer than this, such as `50ms`; `0`
    /// disables the check. Default: `0`.
    max_target_latency: Option<String>,
    /// Throttle the load while the source's InnoDB history list length exceeds this value; `0` means no
    /// limit. Default: `0`.
    max_history_length: Option<u64>,
    /// Throttle the load and the diff while the source's `Threads_running`, without the task's readers, exceeds this
    /// value; `0` means no limit. Default: `0`.
    max_source_threads_running: Option<u64>,
    /// Throttle the load and the diff while a replica of the target lags by more than this, such as `10s`; `0`
    /// disables the check. Default: `0`, or `10s` if `target-replicas` is set.
    max_replica_lag: Option<String>,
    /// The replicas for `max-replica-lag`, each as `host:port`. They must accept the target's account. Default: the
    /// replicas that the target reports.
    target_replicas: Option<Vec<String>>,
    /// Keep the rows of the first copy out of the target's binlog. The target must have no replicas and belong to no
    /// cluster, and its earlier backups cannot be rolled forward. Default: `false`.
    no_target_binlog: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct SyncerYaml {
    /// No effect: the checkpoint is stored on the target.
    meta_file: Option<String>,
    /// Number of concurrent connections that write to the target. Default: `16`.
    worker_count: Option<u32>,
    /// Number of row changes per target transaction while the task is catching up. Default: `100`.
    batch: Option<u32>,
    /// No effect: queues are limited in bytes.
    queue_size: Option<u32>,
    /// No effect: the checkpoint is committed together with the rows.
    checkpoint_flush_interval: Option<u64>,
    /// No effect: changes to the same row are merged whenever the result is the same.
    compact: Option<bool>,
    /// No effect: multi-row statements are used whenever the result is the same.
    #[serde(alias = "multipleRows")]
    multiple_rows: Option<bool>,
    /// No effect: transient errors are retried indefinitely.
    max_retry: Option<i64>,
    /// No effect: a task resumes from its checkpoint on the target.
    auto_fix_gtid: Option<bool>,
    /// No effect: use `enable-gtid` in the source file.
    enable_gtid: Option<bool>,
    /// No effect: a setting of older versions of DM.
    disable_detect: Option<bool>,
    /// Stop the task if an UPDATE or DELETE matches no row on the target. This always applies to tables
    /// without a key. Default: `false`.
    strict: Option<bool>,
    /// Write each INSERT as REPLACE, and each UPDATE as DELETE and REPLACE. Default: `false`.
    safe_mode: Option<bool>,
    /// No effect: the task knows for each transaction whether it may already have been applied.
    safe_mode_duration: Option<String>,
    /// No effect: the binlog records the `sql_mode` of each statement.
    enable_ansi_quotes: Option<bool>,
}

impl MydumperYaml {
    /// Validates the block and fills in defaults. A non-zero `legacy_threads` overrides `threads`.
    pub(crate) fn validate(
        self,
        legacy_threads: u32,
        warnings: &mut Vec<String>,
    ) -> Result<MydumperConfig, Error> {
        let size = non_empty(self.chunk_filesize).unwrap_or_else(|| "64".to_owned());
        // A number without a unit means MiB.
        let mebibytes = size.trim().parse::<u64>().ok().and_then(|n| n.checked_mul(1 << 20));
        let Some(file_bytes) = mebibytes.or_else(|| parse_size(&size)) else {
            return Err(Code::ChunkSizeInvalid.error(format!("`chunk-filesize: {size}` is not a size")));
        };
        let file_bytes = if file_bytes == 0 { u64::MAX } else { file_bytes };

        let DumpArguments { consistency, condition, tables } =
            DumpArguments::parse(&non_empty(self.extra_args).unwrap_or_default(), warnings)?;
        let condition = condition.or(self.condition.filter(|c| !c.trim().is_empty()));

        let unused = [
            ("mydumper-path", self.mydumper_path.is_some_and(|path| path != MYDUMPER_PATH)),
            ("rows", self.rows.is_some_and(|n| n != 0)),
            ("skip-tz-utc", self.skip_tz_utc.is_some_and(|on| !on)),
        ];
        warn_about_ignored_keys("mydumpers", &unused, warnings);

        let threads = thread_count(legacy_threads, self.threads, 4);
        let statement_size_bytes = self.statement_size.filter(|n| *n > 0).unwrap_or(1_000_000);
        let rows = self.rows.unwrap_or(0);
        Ok(MydumperConfig { threads, rows, statement_size_bytes, file_bytes, consistency, condition, tables })
    }
}

impl LoaderYaml {
    /// Validates the block and fills in defaults. A non-zero `legacy_threads` overrides `pool-size`. `dir`
    /// only has an effect if `uses_dump_files` is set.
    pub(crate) fn validate(
        self,
        legacy_threads: u32,
        uses_dump_files: bool,
        warnings: &mut Vec<String>,
    ) -> Result<LoaderConfig, Error> {
        let modes = ["logical", "sql", "loader", "physical", "import-into"];
        check_choice("import-mode", &self.import_mode, &modes, Code::ImportModeInvalid)?;
        let import_mode = self.import_mode.unwrap_or_default().to_ascii_lowercase();
        let duplicate = ["replace", "error", "ignore"];
        check_choice(
            "on-duplicate-logical",
            &self.on_duplicate_logical,
            &duplicate,
            Code::OnDuplicateInvalid,
        )?;
        let physical = ["none", "manual"];
        check_choice(
            "on-duplicate-physical",
            &self.on_duplicate_physical,
            &physical,
            Code::OnDuplicatePhysicalInvalid,
        )?;
        let degree = ["required", "optional", "off"];
        check_choice("checksum-physical", &self.checksum_physical, &degree, Code::ChecksumPhysicalInvalid)?;
        check_choice("analyze", &self.analyze, &degree, Code::AnalyzeInvalid)?;

        let dir = non_empty(self.dir).unwrap_or_else(|| DEFAULT_DUMP_DIR.to_owned());
        if uses_dump_files && dir.contains("://") {
            return Err(unsupported_setting(format!("a URL as the loader's directory (`dir: {dir}`)")));
        }

        let unused = [
            ("dir", !uses_dump_files && dir != DEFAULT_DUMP_DIR),
            ("sorting-dir-physical", non_empty(self.sorting_dir_physical).is_some()),
            ("disk-quota-physical", non_empty(self.disk_quota_physical).is_some_and(|q| q != "0")),
            ("range-concurrency", self.range_concurrency.is_some_and(|n| n != 0)),
            ("compress-kv-pairs", non_empty(self.compress_kv_pairs).is_some()),
            ("pd-addr", non_empty(self.pd_addr).is_some()),
        ];
        warn_about_ignored_keys("loaders", &unused, warnings);

        let on_duplicate = match self.on_duplicate_logical.unwrap_or_default().to_ascii_lowercase().as_str() {
            "replace" => OnDuplicate::Replace,
            "ignore" => OnDuplicate::Ignore,
            _ => OnDuplicate::Error,
        };
        if non_empty(self.on_duplicate).is_some() {
            warnings.push("`on-duplicate` in `loaders` has no effect: use `on-duplicate-logical`".to_owned());
        }

        let bytes = non_empty(self.max_bytes_per_second);
        let max_bytes_per_second = bytes.as_deref().map_or(Some(0), parse_size).ok_or_else(|| {
            Code::ConfigYaml
                .error(format!("`max-bytes-per-second: {}` is not a size", bytes.unwrap_or_default()))
                .with_workaround("Specify a size such as `64MiB`, or remove the key.")
        })?;

        let replicas = self.target_replicas.unwrap_or_default();
        let mut replica_lag = non_empty(self.max_replica_lag);
        if replica_lag.is_none() && !replicas.is_empty() {
            replica_lag = Some("10s".to_owned());
        }

        Ok(LoaderConfig {
            pool_size: thread_count(legacy_threads, self.pool_size, 16),
            on_duplicate,
            dir,
            requests_physical_import: matches!(import_mode.as_str(), "physical" | "import-into"),
            max_rows_per_second: self.max_rows_per_second.unwrap_or(0),
            max_bytes_per_second,
            max_target_latency: parse_time_limit("max-target-latency", non_empty(self.max_target_latency))?,
            max_source_threads_running: self.max_source_threads_running.unwrap_or(0),
            max_replica_lag: parse_time_limit("max-replica-lag", replica_lag)?,
            target_replicas: replicas
                .iter()
                .map(|address| parse_replica(address))
                .collect::<Result<_, _>>()?,
            max_history_length: self.max_history_length.unwrap_or(0),
            no_target_binlog: self.no_target_binlog.unwrap_or(false),
        })
    }
}

/// Returns the number of threads of a unit. As in DM, 0 counts as not set.
fn thread_count(legacy: u32, configured: Option<u32>, default: u32) -> u32 {
    if legacy > 0 {
        return legacy;
    }
    configured.filter(|count| *count > 0).unwrap_or(default)
}

/// Fails with `code` unless the value of `key` is unset, or is one of `allowed` in any letter case.
fn check_choice(key: &str, value: &Option<String>, allowed: &[&str], code: Code) -> Result<(), Error> {
    let value = value.as_deref().unwrap_or_default();
    if value.is_empty() || allowed.contains(&value.to_ascii_lowercase().as_str()) {
        return Ok(());
    }
    Err(code.error(format!("`{key}: {value}` is not one of {}", allowed.join(", "))))
}

/// Parses the duration of `key`. Zero means no limit.
fn parse_time_limit(key: &str, text: Option<String>) -> Result<Option<Duration>, Error> {
    let Some(text) = text else { return Ok(None) };
    let limit = parse_duration(&text).ok_or_else(|| {
        Code::ConfigYaml
            .error(format!("`{key}: {text}` is not a duration"))
            .with_workaround("Specify a duration with a unit, such as `200ms`, or remove the key.")
    })?;
    Ok(if limit.is_zero() { None } else { Some(limit) })
}

pub(super) fn parse_replica(address: &str) -> Result<(String, u16), Error> {
    match address.trim().rsplit_once(':').map(|(host, port)| (host.trim_matches(['[', ']']), port.parse())) {
        Some((host, Ok(port @ 1..))) if !host.is_empty() && !host.contains(['@', '/']) => {
            Ok((host.to_owned(), port))
        }
        // The entry may be a URL with a password, so the message does not repeat it.
        _ => Err(Code::ConfigYaml
            .error("an entry of `target-replicas` is not a host with a port")
            .with_workaround("Specify each replica as `host:port`, such as `db2.example.com:3306`.")),
    }
}

impl SyncerYaml {
    /// Validates the block and fills in defaults. A non-zero `legacy_threads` overrides `worker-count`.
    pub(crate) fn validate(
        self,
        legacy_threads: u32,
        warnings: &mut Vec<String>,
    ) -> Result<SyncerConfig, Error> {
        let safe_mode = self.safe_mode.unwrap_or(false);
        if let Some(text) = non_empty(self.safe_mode_duration) {
            let Some(duration) = parse_duration(&text) else {
                let message = format!("`safe-mode-duration: {text}` is not a duration");
                return Err(Code::SafeModeDurationInvalid.error(message));
            };
            if safe_mode && duration.is_zero() {
                let message = "`safe-mode: true` contradicts `safe-mode-duration: 0s`";
                return Err(Code::SafeModeContradiction.error(message));
            }

            // DM overwrites rows for this time after a start, where this task stops at a duplicate key.
            let matters = !safe_mode && ![0, 2 * FLUSH_INTERVAL].contains(&duration.as_secs());
            warn_about_ignored_keys("syncers", &[("safe-mode-duration", matters)], warnings);
        }

        let unused = [
            ("meta-file", non_empty(self.meta_file).is_some()),
            ("queue-size", self.queue_size.is_some_and(|n| ![0, QUEUE_SIZE].contains(&n))),
            (
                "checkpoint-flush-interval",
                self.checkpoint_flush_interval.is_some_and(|n| ![0, FLUSH_INTERVAL].contains(&n)),
            ),
            ("max-retry", self.max_retry.is_some_and(|n| n != 0)),
            ("auto-fix-gtid", self.auto_fix_gtid == Some(true)),
            ("enable-gtid", self.enable_gtid == Some(true)),
            ("disable-detect", self.disable_detect == Some(true)),
            ("enable-ansi-quotes", self.enable_ansi_quotes == Some(true)),
        ];
        warn_about_ignored_keys("syncers", &unused, warnings);

        let positive = |value: Option<u32>, default| value.filter(|n| *n > 0).unwrap_or(default);
        let interval = self.checkpoint_flush_interval.filter(|n| *n > 0).unwrap_or(FLUSH_INTERVAL);
        Ok(SyncerConfig {
            worker_count: thread_count(legacy_threads, self.worker_count, 16),
            batch: positive(self.batch, 100),
            queue_size: positive(self.queue_size, QUEUE_SIZE),
            checkpoint_flush_interval: Duration::from_secs(interval),
            compact: self.compact.unwrap_or(false),
            multiple_rows: self.multiple_rows.unwrap_or(false),
            safe_mode,
            strict: self.strict.unwrap_or(false),
        })
    }
}

/// Adds a "has no effect" warning for each of `keys` that is marked as set.
fn warn_about_ignored_keys(section: &str, keys: &[(&str, bool)], warnings: &mut Vec<String>) {
    for (key, _) in keys.iter().filter(|(_, set)| *set) {
        warnings.push(format!("`{key}` in `{section}` has no effect"));
    }
}
