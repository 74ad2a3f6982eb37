//! Settings of the units: dump (`mydumpers`), load (`loaders`), sync (`syncers`).

use super::dump_arguments::DumpArguments;
use super::{Consistency, CopiedTables, filled, not_yet, parse_duration, parse_size};
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::Deserialize;
use std::time::Duration;

/// Where dumped files go unless the task says so, as in DM.
const DUMP_DIR: &str = "./dumped_data";
/// DM's own values, which files repeat; any other one asks for something.
const MYDUMPER_PATH: &str = "./bin/mydumper";
const QUEUE_SIZE: u32 = 1024;
const FLUSH_INTERVAL: u64 = 30;

/// How the source's tables are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MydumperConfig {
    /// Connections that read at once.
    pub threads: u32,
    /// Rows of one chunk, as asked for; the unit chooses by itself.
    pub rows: u64,
    /// Length in bytes at which a statement of a dumped file gets no more rows.
    pub statement_size_bytes: u64,
    /// Length in bytes at which a dumped file gets no more statements.
    pub file_bytes: u64,
    pub consistency: Consistency,
    /// SQL that holds for the rows that are copied, of every table.
    pub condition: Option<String>,
    /// Which tables are copied.
    pub tables: CopiedTables,
}

/// How loaded rows are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoaderConfig {
    /// Connections that write at once.
    pub pool_size: u32,
    /// What happens to a row whose key the target already has.
    pub on_duplicate: OnDuplicate,
    /// Most rows that the load writes in a second; 0 = no bound. `dmctl limit-load` changes it while a load runs.
    pub max_rows_per_second: u64,
    /// The same in bytes of values.
    pub max_bytes_per_second: u64,
    /// The load waits while the target takes longer for a trivial query.
    pub max_target_latency: Option<Duration>,
    /// The load takes a new snapshot when the source keeps more old versions of rows (InnoDB's history list); 0 = no bound.
    pub max_history_length: u64,
    /// Folder of dumped files; relative to the worker's working directory.
    pub dir: String,
}

/// What the load does with a row whose key the target already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDuplicate {
    /// The loaded row replaces it.
    Replace,
    /// The task stops.
    #[default]
    Error,
    /// Asked for, and treated as an error.
    Ignore,
}

/// How binlog events are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncerConfig {
    /// Lanes, each with a connection of its own.
    pub worker_count: u32,
    /// Row changes of one target transaction while behind.
    pub batch: u32,
    /// DM's capacity of a job queue; ours are bounded in bytes.
    pub queue_size: u32,
    /// How often DM writes its checkpoint; ours advances every second.
    pub checkpoint_flush_interval: Duration,
    /// Merging the changes of one row is asked for.
    pub compact: bool,
    /// Statements over several rows are asked for.
    pub multiple_rows: bool,
    /// INSERT as REPLACE, UPDATE as DELETE and REPLACE is asked for.
    pub safe_mode: bool,
    /// An UPDATE or DELETE that matches no row stops the task, whatever keys the table has.
    pub strict: bool,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct MydumperYaml {
    /// No effect: no other program is needed.
    mydumper_path: Option<String>,
    /// Connections that read the source's tables at once. Default: `4`.
    threads: Option<u32>,
    /// With `task-mode: dump`, the size at which a file ends, in MiB or with a unit; `0`: each table is one file. Default: `64`.
    chunk_filesize: Option<String>,
    /// With `task-mode: dump`, the length in bytes at which an INSERT statement ends. Default: `1000000`.
    statement_size: Option<u64>,
    /// No effect: the size of chunks follows from the tables.
    rows: Option<u64>,
    /// SQL condition: only rows for which it is true are copied, of every table. Changes that the binlog brings are not looked at.
    #[serde(rename = "where")]
    condition: Option<String>,
    /// No effect: TIMESTAMP values always travel in UTC.
    skip_tz_utc: Option<bool>,
    /// Arguments of mydumper and dumpling. `--consistency` (`auto`, `flush`, `lock` or `none`) and `--no-locks` say how the source is locked
    /// for the moment in which the copy begins. `--where` is as `where`. `-B` names the databases that are copied, `-T` the tables; `-f` has
    /// rules for them, such as `*.*,!shop.tmp_*`. The binlog is followed for all tables of the block-allow-list.
    extra_args: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct LoaderYaml {
    /// Connections that write to the target at once. Default: `16`.
    pool_size: Option<u32>,
    /// With `task-mode` `dump`, `load` or `load&sync`, the folder of the files on the worker; where the task has several sources `.` and the
    /// `source-id` are added to it. Default: `./dumped_data`.
    dir: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    sorting_dir_physical: Option<String>,
    /// `logical`. `physical` and `import-into` are refused. Default: `logical`.
    import_mode: Option<String>,
    /// No effect: use `on-duplicate-logical`.
    on_duplicate: Option<String>,
    /// What happens to a copied row whose key the target has already. `error`: the task stops. `replace`: the copied row takes the place of
    /// the other one. `ignore` does as `error`. Default: `error`.
    on_duplicate_logical: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    on_duplicate_physical: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    checksum_physical: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    analyze: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    disk_quota_physical: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    range_concurrency: Option<i64>,
    /// No effect: it belongs to the import mode `physical`.
    compress_kv_pairs: Option<String>,
    /// No effect: it belongs to the import mode `physical`.
    pd_addr: Option<String>,
    /// Most rows that the copy writes in a second; `0`: no limit. `dmctl limit-load` changes it while the copy runs. Default: `0`.
    max_rows_per_second: Option<u64>,
    /// Most bytes that the copy writes in a second, such as `10MiB`; `0`: no limit. `dmctl limit-load` changes it while the copy runs.
    /// Default: `0`.
    max_bytes_per_second: Option<String>,
    /// The copy waits while the target takes longer than this for a trivial query, such as `50ms`; `0`: it never waits. Default: `0`.
    max_target_latency: Option<String>,
    /// The copy takes a new snapshot when the source keeps more old row versions than this for it (InnoDB's history list length); `0`: no
    /// limit. Default: `0`.
    max_history_length: Option<u64>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct SyncerYaml {
    /// No effect: progress is kept at the target.
    meta_file: Option<String>,
    /// Connections that write to the target at once. Default: `16`.
    worker_count: Option<u32>,
    /// Row changes in one transaction at the target while the task is behind. Default: `100`.
    batch: Option<u32>,
    /// No effect: queues are limited in bytes.
    queue_size: Option<u32>,
    /// No effect: progress is written with the rows.
    checkpoint_flush_interval: Option<u64>,
    /// No effect: changes of one row are merged wherever that gives the same result.
    compact: Option<bool>,
    /// No effect: rows share a statement wherever that gives the same result.
    #[serde(alias = "multipleRows")]
    multiple_rows: Option<bool>,
    /// No effect: a task tries again as long as that can help.
    max_retry: Option<i64>,
    /// No effect: a task finds its place by what is applied at the target.
    auto_fix_gtid: Option<bool>,
    /// No effect: `enable-gtid` of the source decides.
    enable_gtid: Option<bool>,
    /// No effect: a setting of older versions of DM.
    disable_detect: Option<bool>,
    /// Stop the task at an UPDATE or DELETE that hits no row at the target. Tables without a key always do. Default: `false`.
    strict: Option<bool>,
    /// Write each INSERT as REPLACE, and each UPDATE as DELETE and REPLACE. Default: `false`.
    safe_mode: Option<bool>,
    /// No effect: what may have been applied before is known for each transaction.
    safe_mode_duration: Option<String>,
    /// No effect: the binlog says in which `sql_mode` a statement was executed.
    enable_ansi_quotes: Option<bool>,
}

impl MydumperYaml {
    pub(crate) fn validate(self, thread: u32, warnings: &mut Vec<String>) -> Result<MydumperConfig, Error> {
        let size = filled(self.chunk_filesize).unwrap_or_else(|| "64".to_owned());
        // A bare number counts MiB.
        let mebibytes = size.trim().parse::<u64>().ok().and_then(|n| n.checked_mul(1 << 20));
        let Some(file_bytes) = mebibytes.or_else(|| parse_size(&size)) else {
            return Err(Code::ChunkSizeInvalid.error(format!("`chunk-filesize: {size}` is not a size")));
        };
        let file_bytes = if file_bytes == 0 { u64::MAX } else { file_bytes };
        let DumpArguments { consistency, condition, tables } =
            DumpArguments::parse(&filled(self.extra_args).unwrap_or_default(), warnings)?;
        let condition = condition.or(self.condition.filter(|c| !c.trim().is_empty()));
        let unused = [
            ("mydumper-path", self.mydumper_path.is_some_and(|path| path != MYDUMPER_PATH)),
            ("rows", self.rows.is_some_and(|n| n != 0)),
            ("skip-tz-utc", self.skip_tz_utc.is_some_and(|on| !on)),
        ];
        deprecated("mydumpers", &unused, warnings);
        let threads = Some(thread).filter(|n| *n > 0).or(self.threads).filter(|n| *n > 0).unwrap_or(4);
        let statement_size_bytes = self.statement_size.filter(|n| *n > 0).unwrap_or(1_000_000);
        let rows = self.rows.unwrap_or(0);
        Ok(MydumperConfig { threads, rows, statement_size_bytes, file_bytes, consistency, condition, tables })
    }
}

impl LoaderYaml {
    /// `dumps`: the task writes files, so the folder counts.
    pub(crate) fn validate(
        self,
        thread: u32,
        dumps: bool,
        warnings: &mut Vec<String>,
    ) -> Result<LoaderConfig, Error> {
        let one_of = |key: &str, value: &Option<String>, allowed: &[&str], code: Code| match value.as_deref()
        {
            Some(v) if !v.is_empty() && !allowed.contains(&v.to_ascii_lowercase().as_str()) => {
                Err(code.error(format!("`{key}: {v}` is not one of {}", allowed.join(", "))))
            }
            _ => Ok(()),
        };
        let modes = ["logical", "sql", "loader", "physical", "import-into"];
        one_of("import-mode", &self.import_mode, &modes, Code::ImportModeInvalid)?;
        if matches!(self.import_mode.as_deref(), Some("physical" | "import-into")) {
            return Err(not_yet("`import-mode` other than `logical`"));
        }
        let duplicate = ["replace", "error", "ignore"];
        one_of("on-duplicate-logical", &self.on_duplicate_logical, &duplicate, Code::OnDuplicateInvalid)?;
        let physical = ["none", "manual"];
        one_of(
            "on-duplicate-physical",
            &self.on_duplicate_physical,
            &physical,
            Code::OnDuplicatePhysicalInvalid,
        )?;
        let degree = ["required", "optional", "off"];
        one_of("checksum-physical", &self.checksum_physical, &degree, Code::ChecksumPhysicalInvalid)?;
        one_of("analyze", &self.analyze, &degree, Code::AnalyzeInvalid)?;
        let dir = filled(self.dir).unwrap_or_else(|| DUMP_DIR.to_owned());
        if dumps && dir.contains("://") {
            return Err(not_yet(format!("`dir: {dir}` of a loader block, which is no folder,")));
        }
        let unused = [
            ("dir", !dumps && dir != DUMP_DIR),
            ("on-duplicate", filled(self.on_duplicate).is_some()),
            ("sorting-dir-physical", filled(self.sorting_dir_physical).is_some()),
            ("disk-quota-physical", filled(self.disk_quota_physical).is_some_and(|q| q != "0")),
            ("range-concurrency", self.range_concurrency.is_some_and(|n| n != 0)),
            ("compress-kv-pairs", filled(self.compress_kv_pairs).is_some()),
            ("pd-addr", filled(self.pd_addr).is_some()),
        ];
        deprecated("loaders", &unused, warnings);
        let on_duplicate = match self.on_duplicate_logical.unwrap_or_default().to_ascii_lowercase().as_str() {
            "replace" => OnDuplicate::Replace,
            "ignore" => OnDuplicate::Ignore,
            _ => OnDuplicate::Error,
        };
        if on_duplicate == OnDuplicate::Ignore {
            warnings.push(
                "`on-duplicate-logical: ignore` has no effect: the load stops at a row whose key the target already has"
                    .to_owned(),
            );
        }
        let bytes = filled(self.max_bytes_per_second);
        let max_bytes_per_second = bytes.as_deref().map_or(Some(0), parse_size).ok_or_else(|| {
            Code::ConfigYaml
                .error(format!("`max-bytes-per-second: {}` is not a size", bytes.unwrap_or_default()))
        })?;
        let latency = filled(self.max_target_latency);
        let max_target_latency =
            latency.as_deref().map_or(Some(Duration::ZERO), parse_duration).ok_or_else(|| {
                Code::ConfigYaml
                    .error(format!("`max-target-latency: {}` is not a duration", latency.unwrap_or_default()))
            })?;
        let pool_size = Some(thread).filter(|n| *n > 0).or(self.pool_size).filter(|n| *n > 0).unwrap_or(16);
        Ok(LoaderConfig {
            pool_size,
            on_duplicate,
            dir,
            max_rows_per_second: self.max_rows_per_second.unwrap_or(0),
            max_bytes_per_second,
            max_target_latency: Some(max_target_latency).filter(|d| !d.is_zero()),
            max_history_length: self.max_history_length.unwrap_or(0),
        })
    }
}

impl SyncerYaml {
    pub(crate) fn validate(self, thread: u32, warnings: &mut Vec<String>) -> Result<SyncerConfig, Error> {
        let safe_mode = self.safe_mode.unwrap_or(false);
        if let Some(text) = filled(self.safe_mode_duration) {
            let Some(duration) = parse_duration(&text) else {
                let message = format!("`safe-mode-duration: {text}` is not a duration");
                return Err(Code::SafeModeDurationInvalid.error(message));
            };
            if safe_mode && duration.is_zero() {
                let message = "`safe-mode: true` contradicts `safe-mode-duration: 0s`";
                return Err(Code::SafeModeContradiction.error(message));
            }
        }
        let unused = [
            ("meta-file", filled(self.meta_file).is_some()),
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
        deprecated("syncers", &unused, warnings);
        let positive = |value: Option<u32>, default| value.filter(|n| *n > 0).unwrap_or(default);
        let interval = self.checkpoint_flush_interval.filter(|n| *n > 0).unwrap_or(FLUSH_INTERVAL);
        Ok(SyncerConfig {
            worker_count: positive(Some(thread).filter(|n| *n > 0).or(self.worker_count), 16),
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

fn deprecated(section: &str, keys: &[(&str, bool)], warnings: &mut Vec<String>) {
    for (key, _) in keys.iter().filter(|(_, set)| *set) {
        warnings.push(format!("`{key}` in `{section}` has no effect"));
    }
}
