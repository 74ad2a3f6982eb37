//! The task file: what is replicated from which sources to which target.

mod checks;
mod definers;
mod extracts;
mod instance;
mod objects;
mod raw;
mod session;
mod validate;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_bad;
#[cfg(test)]
mod tests_keys;

pub use definers::{DefinerMap, parse_definers};
pub use objects::ObjectGroup;
pub use session::{EXCLUDED_SQL_MODES, foreign_key_checks};

use super::units::{LoaderConfig, MydumperConfig, SyncerConfig};
use super::validator::ValidatorConfig;
use super::{BlockAllowConfig, Endpoint, ExpressionFilterConfig, FilterConfig, RouteConfig, SourceConfig};
use crate::error::{Code, Error};
use std::collections::{BTreeMap, BTreeSet};

/// A validated task file, with the rules of every source resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskConfig {
    /// The task name. It is unique in the cluster and prefixes the task's tables in the meta schema.
    pub name: String,
    pub mode: TaskMode,
    /// The pre-checks whose failures are ignored. `all` means every check except `added_tables`, `text_cascades` and `transform`.
    pub ignore_checks: BTreeSet<String>,
    /// One subtask per source, in file order.
    pub subtasks: Vec<SubtaskConfig>,
    /// Warnings for the user, for example about deprecated keys and keys that have no effect.
    pub warnings: Vec<String>,
}

/// The configuration of a task for one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubtaskConfig {
    /// The task's name.
    pub task: String,
    pub source_id: String,
    pub task_mode: TaskMode,
    /// The schema on the target that contains the task's checkpoint tables.
    pub meta_schema: String,
    /// Whether rules match names case-sensitively. [`Self::with_source`] adds the source's setting.
    pub case_sensitive: bool,
    pub target: Endpoint,
    /// Session variables for the target, with lower-case names.
    pub session: BTreeMap<String, String>,
    /// The task's `timezone`, if set.
    pub timezone: Option<String>,
    /// Selects the tables to replicate.
    pub block_allow: BlockAllowConfig,
    /// Identifies the tables of online schema change tools. `None` replicates them as ordinary tables.
    pub online_ddl: Option<OnlineDdlConfig>,
    /// If set, the DDL of tables that are routed to the same target table is merged.
    pub shard_mode: Option<ShardMode>,
    /// The routes, in the order of `route-rules`.
    pub routes: Vec<RouteConfig>,
    /// The binlog event filters, in the order of `filter-rules`.
    pub filters: Vec<FilterConfig>,
    /// The row filters, in the order of `expression-filters`.
    pub expressions: Vec<ExpressionFilterConfig>,
    /// How the target's tables differ from the source's.
    pub transform: super::TransformConfig,
    /// A copy of [`TaskConfig::ignore_checks`].
    pub ignore_checks: BTreeSet<String>,
    /// The start position of an incremental task. `None` means the source's position when the task starts.
    pub start: Option<StartPosition>,
    /// How tables are read.
    pub mydumper: MydumperConfig,
    /// How loaded rows are written.
    pub loader: LoaderConfig,
    /// How events are applied.
    pub syncer: SyncerConfig,
    /// How changed rows are compared.
    pub validator: ValidatorConfig,
    /// The settings of `dmctl diff`, which are the same for all sources.
    pub diff: super::DiffConfig,
    /// What is migrated in addition to tables.
    pub objects: BTreeSet<ObjectGroup>,
    /// The definers that views and stored programs get on the target.
    pub definers: DefinerMap,
    /// The views and stored programs that are not migrated, as `DATABASE.NAME` on the source.
    pub exclude_objects: Vec<String>,
    /// `dmctl migrate` has generated the task, so advice names its flags instead of keys.
    pub is_from_migrate: bool,
    /// The load and the diff add readers while that makes them faster. Only `dmctl migrate` without `--threads` does so.
    pub adapts_readers: bool,
    /// The target's tables were restored from a backup of the position `start`.
    pub is_restored: bool,
}

/// The name of the blocks that `dmctl migrate` generates in `block-allow-list` and in `loaders`.
pub const MIGRATE_BLOCK: &str = "migrate";

const MAX_ADAPTED_READERS: u32 = 16;

impl SubtaskConfig {
    /// Returns the highest number of connections that may read rows for the load.
    pub fn max_readers(&self) -> u32 {
        if self.adapts_readers { MAX_ADAPTED_READERS } else { self.mydumper.threads }
    }

    /// Adds `case-sensitive` and the filters of the source file. The source's filters follow the task's, and
    /// are omitted if a task filter has the same patterns.
    pub fn with_source(mut self, source: &SourceConfig) -> Self {
        self.case_sensitive |= source.case_sensitive;

        let task_filter_count = self.filters.len();
        for filter in &source.filters {
            let has_same_patterns = |other: &FilterConfig| {
                other.schema_pattern == filter.schema_pattern && other.table_pattern == filter.table_pattern
            };
            if !self.filters[..task_filter_count].iter().any(has_same_patterns) {
                self.filters.push(filter.clone());
            }
        }
        self
    }
}

/// Identifies the tables of gh-ost and pt-online-schema-change. Each rule is an anchored regular expression
/// whose one group captures the name of the table being altered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnlineDdlConfig {
    /// Rules for tables that replace the original table.
    pub shadow: Vec<String>,
    /// Rules for tables that the target does not need: the tool's changelog, and the original table after the
    /// swap.
    pub trash: Vec<String>,
}

/// How shard DDL is merged. Both modes have the same result on the target; the names are DM's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ShardMode {
    /// `pessimistic`.
    Pessimistic,
    /// `optimistic`.
    Optimistic {
        /// Whether a DDL statement that cannot be merged immediately stops the task.
        strict: bool,
    },
}

impl ShardMode {
    /// Returns the value of `shard-mode` in the task file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pessimistic => "pessimistic",
            Self::Optimistic { .. } => "optimistic",
        }
    }
}

/// Units that a task runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TaskMode {
    /// Dump and load.
    Full,
    /// Follow the binlog from `start`.
    Incremental,
    /// Dump, load, then follow the binlog from the snapshot.
    All,
    /// Write the tables to dump files without touching the target.
    Dump,
    /// Load dump files.
    Load,
    /// Load dump files, then follow the binlog from the position of the dump.
    LoadSync,
}

impl TaskMode {
    /// Returns the value of `task-mode` in the task file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Incremental => "incremental",
            Self::All => "all",
            Self::Dump => "dump",
            Self::Load => "load",
            Self::LoadSync => "load&sync",
        }
    }

    /// Returns whether the task starts with a dump or a load.
    pub const fn loads(self) -> bool {
        !matches!(self, Self::Incremental)
    }

    /// Returns whether the task loads from dump files.
    pub const fn reads_files(self) -> bool {
        matches!(self, Self::Load | Self::LoadSync)
    }

    /// Returns whether the task replicates the binlog.
    pub const fn syncs(self) -> bool {
        matches!(self, Self::Incremental | Self::All | Self::LoadSync)
    }
}

/// The start position of an incremental task. The GTID set is used if the source has `enable-gtid` or if
/// there is no file. With neither a file nor a GTID set, `--start-time` is required.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartPosition {
    /// Binlog file.
    pub file: Option<String>,
    /// The byte offset in the file, at least 4.
    pub pos: u64,
    /// The GTID set in the server's text format.
    pub gtid: Option<String>,
}

impl StartPosition {
    /// Fails if the position has neither a binlog file nor a GTID set.
    pub fn ensure_specified(&self, source_id: &str) -> Result<(), Error> {
        if self.file.is_some() || self.gtid.is_some() {
            return Ok(());
        }
        let message = format!("source `{source_id}`: `meta` needs `binlog-name` or `binlog-gtid`");
        Err(Code::MetaIncomplete.error(message))
    }
}

impl TaskConfig {
    /// Returns the subtask for a source, or `None` if the task does not use the source.
    pub fn subtask(&self, source_id: &str) -> Option<SubtaskConfig> {
        self.subtasks.iter().find(|s| s.source_id == source_id).cloned()
    }

    /// Returns the source IDs in file order.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        self.subtasks.iter().map(|s| s.source_id.as_str())
    }
}
