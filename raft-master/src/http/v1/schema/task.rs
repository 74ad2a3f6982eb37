//! Tasks.
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Security, SubTaskStatus};

/// What is replicated from which sources to which target.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Task {
    /// Unique in the cluster.
    #[schemars(regex(pattern = r"^[^\x00-\x1f\x7f-\x9f]{1,53}$"))]
    pub name: String,
    pub task_mode: TaskMode,
    /// Tables that become one at the target follow each other's DDL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard_mode: Option<ShardMode>,
    /// What can't be merged at once stops the task; only with `optimistic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict_optimistic_shard_mode: Option<bool>,
    /// Schema at the target with the task's own tables; `dm_meta` where none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_schema: Option<String>,
    /// Without effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// Tables of gh-ost and pt-online-schema-change are known as such.
    pub enhance_online_schema_change: bool,
    /// The same as `on_duplicate_logical`, which wins where it is given.
    pub on_duplicate: OnDuplicate,
    pub target_config: TaskTargetDataBase,
    /// By the names that `table_migrate_rule` uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_filter_rule: Option<BTreeMap<String, TaskBinLogFilterRule>>,
    /// A source without any is replicated whole.
    pub table_migrate_rule: Vec<TaskTableMigrateRule>,
    pub source_config: TaskSourceConfig,
    /// Only given, never taken: its state, where it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_list: Option<Vec<SubTaskStatus>>,
    /// Pre-checks that only warn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_checking_items: Option<Vec<String>>,
}

/// Units that a task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TaskMode {
    Full,
    Incremental,
    #[default]
    All,
    Dump,
    Load,
    #[serde(rename = "load&sync")]
    LoadSync,
}

/// How shards of one table are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ShardMode {
    Pessimistic,
    Optimistic,
    /// As if it were not given.
    None,
}

/// What happens to a row whose key the target already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnDuplicate {
    #[default]
    Replace,
    Error,
    Ignore,
}

/// The database that is written to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskTargetDataBase {
    /// Name or address.
    #[schemars(length(min = 1))]
    pub host: String,
    #[schemars(range(min = 1))]
    pub port: u16,
    #[schemars(length(min = 1))]
    pub user: String,
    /// Shown as `******`, which, sent back, keeps the stored one.
    pub password: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<TaskTargetSession>,
}

/// Variables of the sessions at the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskTargetSession {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_key_checks: Option<Switch>,
}

/// Off or on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Switch {
    #[serde(rename = "0")]
    Off,
    #[serde(rename = "1")]
    On,
}

/// Events that are skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskBinLogFilterRule {
    /// Types such as `truncate table`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_event: Option<Vec<String>>,
    /// Regular expressions for the text of DDL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_sql: Option<Vec<String>>,
}

/// Tables that are replicated, and where to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskTableMigrateRule {
    pub source: RuleSource,
    /// Not given: they keep their names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<RuleTarget>,
    /// Names in `binlog_filter_rule`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_filter_rule: Option<Vec<String>>,
}

/// Patterns: `*` at the end, `?`, `[a-z]`, or a regular expression after `~`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleSource {
    /// One of `source_conf`.
    pub source_name: String,
    #[schemars(length(min = 1))]
    pub schema: String,
    /// Empty: all tables.
    pub table: String,
}

/// Names at the target; one that is not given stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleTarget {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
}

/// The sources, and how they are read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskSourceConfig {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_migrate_conf: Option<TaskFullMigrateConf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incr_migrate_conf: Option<TaskIncrMigrateConf>,
    #[schemars(length(min = 1))]
    pub source_conf: Vec<TaskSourceConf>,
}

/// How tables are copied. Everything for an import past SQL is taken and has no effect; an `import_mode` that asks for one is refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskFullMigrateConf {
    /// Connections that read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export_threads: Option<u32>,
    /// Connections that write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import_threads: Option<u32>,
    /// Folder of files, for the modes `dump` and `load`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import_mode: Option<ImportMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sorting_dir: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_quota: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<Degree>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub analyze: Option<Degree>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range_concurrency: Option<i64>,
    #[serde(rename = "compress-kv-pairs", skip_serializing_if = "Option::is_none")]
    pub compress_kv_pairs: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pd_addr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_duplicate_logical: Option<OnDuplicate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_duplicate_physical: Option<OnDuplicatePhysical>,
}

/// How rows get into the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ImportMode {
    Logical,
    /// Refused.
    Physical,
    /// Refused.
    ImportInto,
}

/// How much a step matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Degree {
    Required,
    Optional,
    Off,
}

/// What an import past SQL does with a key that comes twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnDuplicatePhysical {
    None,
    Manual,
}

/// How events are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskIncrMigrateConf {
    /// Connections that write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repl_threads: Option<u32>,
    /// Row changes of one transaction while behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repl_batch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safe_mode: Option<bool>,
}

/// A source of a task, and where an incremental task begins there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskSourceConf {
    #[schemars(length(min = 1, max = 32))]
    pub source_name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_pos: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_gtid: Option<String>,
}

/// A task to create, or as it is to be.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct TaskRequest {
    pub task: Task,
}

/// A task, and what the pre-checks say.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OperateTaskResponse {
    pub task: Task,
    pub check_result: String,
}

/// How a task begins.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StartTaskRequest {
    /// What the target remembers of the task is removed first: it begins anew.
    pub remove_meta: Option<bool>,
    /// None: all of the task.
    pub source_name_list: Option<Vec<String>>,
    /// An incremental task begins with what was committed then.
    pub start_time: Option<String>,
    /// Without effect: safe mode lasts as long as it has to.
    pub safe_mode_time_duration: Option<String>,
}

/// How a task is paused.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StopTaskRequest {
    /// Without effect: what is on its way is written, or dropped after 10 s.
    pub timeout_duration: Option<String>,
    /// None: all of the task.
    pub source_name_list: Option<Vec<String>>,
}

/// A table, and where it is written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskMigrateTarget {
    pub source_schema: String,
    pub source_table: String,
    pub target_schema: String,
    pub target_table: String,
}

/// What a task knows of a table.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TaskTableStructure {
    pub schema_name: String,
    pub table_name: String,
    /// CREATE TABLE, and what altered it since.
    pub schema_create_sql: String,
}

/// What a task is to know of a table.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OperateTaskTableStructureRequest {
    /// `sql` where none is given.
    pub schema_source: Option<SchemaSource>,
    /// CREATE TABLE, for `sql`.
    pub sql_content: Option<String>,
    /// Without effect: it is stored at once.
    pub flush: Option<bool>,
    /// Without effect.
    pub sync: Option<bool>,
}

/// Where a definition is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SchemaSource {
    #[default]
    Sql,
    Upstream,
    Downstream,
}
