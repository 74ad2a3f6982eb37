//! Tasks.
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Security, SubTaskStatus, TaskTransform};

/// A migration task: the sources, the tables to migrate and the target.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Task {
    /// Unique in the cluster.
    #[schemars(regex(pattern = r"^[^\x00-\x1f\x7f-\x9f]{1,53}$"))]
    pub name: String,
    pub task_mode: TaskMode,
    /// How DDL is coordinated between shards that are merged into one target table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard_mode: Option<ShardMode>,
    /// Stops the task at a DDL statement that cannot be merged immediately. Requires `optimistic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict_optimistic_shard_mode: Option<bool>,
    /// The database on the target that stores the task's checkpoints. The default is `dm_meta`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_schema: Option<String>,
    /// The `timezone` setting of the task file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// Recognises the temporary tables of gh-ost and pt-online-schema-change.
    pub enhance_online_schema_change: bool,
    /// The same as `on_duplicate_logical`, which takes precedence.
    pub on_duplicate: OnDuplicate,
    pub target_config: TaskTargetDataBase,
    /// The binlog filters, by the names that `table_migrate_rule` refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_filter_rule: Option<BTreeMap<String, TaskBinLogFilterRule>>,
    /// The tables to migrate. If a source has no rule, all of its tables are migrated.
    pub table_migrate_rule: Vec<TaskTableMigrateRule>,
    pub source_config: TaskSourceConfig,
    /// Read-only: the status of the task, if `with_status` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_list: Option<Vec<SubTaskStatus>>,
    /// The pre-checks whose failures are reported as warnings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_checking_items: Option<Vec<String>>,
    /// What to migrate in addition to tables: `views`, `routines`, `triggers`, `events` and `accounts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<Vec<String>>,
    /// The definer on the target for each definer of the source, both as `user@host`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definers: Option<BTreeMap<String, String>>,
    /// The views and stored programs that are not migrated, as `database.name` on the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_objects: Option<Vec<String>>,
    /// Rules by which the target's tables differ from the source's. If the field is omitted in an update, the stored rules
    /// are kept. An empty object removes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transform: Option<TaskTransform>,
}

/// Units that a task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TaskMode {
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
pub(crate) enum ShardMode {
    Pessimistic,
    Optimistic,
    /// The same as omitting the field.
    None,
}

/// What happens to a row whose key the target already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnDuplicate {
    #[default]
    Replace,
    Error,
    Ignore,
}

/// The target database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskTargetDataBase {
    /// The host name or IP address.
    #[schemars(length(min = 1))]
    pub host: String,
    #[schemars(range(min = 1))]
    pub port: u16,
    #[schemars(length(min = 1))]
    pub user: String,
    /// Responses show `******`. Send that value to keep the stored password.
    pub password: String,
    /// The name of a credential on the workers, which replaces `password` and `security`. If it is omitted, the stored
    /// name is kept. An empty name removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<TaskTargetSession>,
}

/// The session variables for connections to the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TaskTargetSession {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_key_checks: Option<Switch>,
}

/// Off or on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Switch {
    #[serde(rename = "0")]
    Off,
    #[serde(rename = "1")]
    On,
}

/// Events that are skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TaskBinLogFilterRule {
    /// Types such as `truncate table`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_event: Option<Vec<String>>,
    /// Regular expressions for the text of DDL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_sql: Option<Vec<String>>,
}

/// Selects source tables and routes them to the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskTableMigrateRule {
    pub source: RuleSource,
    /// If omitted, the tables keep their names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<RuleTarget>,
    /// Names in `binlog_filter_rule`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_filter_rule: Option<Vec<String>>,
}

/// Patterns: `*` at the end, `?`, `[a-z]`, or a regular expression after `~`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RuleSource {
    /// One of `source_conf`.
    pub source_name: String,
    #[schemars(length(min = 1))]
    pub schema: String,
    /// An empty value selects all tables.
    pub table: String,
}

/// The names on the target. An omitted name stays the same as on the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct RuleTarget {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
}

/// The sources, and how they are read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskSourceConfig {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_migrate_conf: Option<TaskFullMigrateConf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incr_migrate_conf: Option<TaskIncrMigrateConf>,
    #[schemars(length(min = 1))]
    pub source_conf: Vec<TaskSourceConf>,
}

/// The settings of the full load. Settings for physical import are accepted and ignored, but an `import_mode`
/// other than `logical` is rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TaskFullMigrateConf {
    /// The number of connections that read from the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export_threads: Option<u32>,
    /// The number of connections that write to the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import_threads: Option<u32>,
    /// The directory of the dump files, for the modes `dump` and `load`.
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

/// How rows are imported into the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ImportMode {
    Logical,
    /// Not supported.
    Physical,
    /// Not supported.
    ImportInto,
}

/// Whether a step is required, optional or skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Degree {
    Required,
    Optional,
    Off,
}

/// How a physical import handles duplicate keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnDuplicatePhysical {
    None,
    Manual,
}

/// The settings of binlog replication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TaskIncrMigrateConf {
    /// The number of connections that write to the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repl_threads: Option<u32>,
    /// The number of row changes per target transaction while the task is catching up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repl_batch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safe_mode: Option<bool>,
}

/// A source of a task, with the start position for an incremental task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskSourceConf {
    #[schemars(length(min = 1, max = 32))]
    pub source_name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_pos: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog_gtid: Option<String>,
}

/// The configuration of a task to create or update.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct TaskRequest {
    pub task: Task,
}

/// A task and the result of its pre-check.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct OperateTaskResponse {
    pub task: Task,
    pub check_result: String,
}

/// The options for starting a task.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct StartTaskRequest {
    /// Deletes the task's checkpoint on the target first, so that the task starts from scratch.
    pub remove_meta: Option<bool>,
    /// The sources to start. The default is all sources of the task.
    pub source_name_list: Option<Vec<String>>,
    /// The commit time from which an incremental task starts to replicate.
    pub start_time: Option<String>,
    /// Applies the backlog, and the transactions of this much more time, in safe mode. An example is `10s`.
    pub safe_mode_time_duration: Option<String>,
}

/// The options for pausing a task.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct StopTaskRequest {
    /// Ignored. Pending writes are completed, or abandoned after 10 s.
    pub timeout_duration: Option<String>,
    /// The sources to pause. The default is all sources of the task.
    pub source_name_list: Option<Vec<String>>,
}

/// A source table and the target table that it is routed to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskMigrateTarget {
    pub source_schema: String,
    pub source_table: String,
    pub target_schema: String,
    pub target_table: String,
}

/// The definition of a table as the task tracks it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TaskTableStructure {
    pub schema_name: String,
    pub table_name: String,
    /// The CREATE TABLE statement, followed by the statements that have altered the table.
    pub schema_create_sql: String,
}

/// A table definition for the task to use.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct OperateTaskTableStructureRequest {
    /// Where the definition comes from. The default is `sql`.
    pub schema_source: Option<SchemaSource>,
    /// The CREATE TABLE statement, if `schema_source` is `sql`.
    pub sql_content: Option<String>,
    /// Ignored. The definition is always stored immediately.
    pub flush: Option<bool>,
    /// Ignored.
    pub sync: Option<bool>,
}

/// Where a table definition comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SchemaSource {
    #[default]
    Sql,
    Upstream,
    Downstream,
}
