//! Status of subtasks.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{DiffStatus, Verification};

/// Stage of a subtask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum TaskStage {
    /// Not started.
    #[default]
    Stopped,
    /// Started, and its worker has not reported yet.
    New,
    Running,
    Finished,
    /// Paused by the operator or by an error.
    Paused,
    Pausing,
    Resuming,
    Stopping,
}

/// Status of a task on one source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SubTaskStatus {
    /// The task.
    pub name: String,
    /// The source.
    pub source_name: String,
    /// The worker that serves the source, or empty if there is none.
    pub worker_name: String,
    pub stage: TaskStage,
    /// `Dump`, `Load`, `Sync`, or empty.
    pub unit: String,
    /// The shard DDL lock at which the subtask is waiting. See `dmctl shard-ddl-lock`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unresolved_ddl_lock_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_status: Option<LoadStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_status: Option<SyncStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dump_status: Option<DumpStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff_status: Option<DiffStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// The current errors, one per line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_msg: Option<String>,
}

/// Status of a full load.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LoadStatus {
    pub finished_bytes: i64,
    pub total_bytes: i64,
    /// In percent.
    pub progress: String,
    pub meta_binlog: String,
    pub meta_binlog_gtid: String,
    /// Bytes per second.
    pub bps: i64,
}

/// Status of the replication.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SyncStatus {
    pub total_events: i64,
    pub total_tps: i64,
    pub recent_tps: i64,
    pub master_binlog: String,
    pub master_binlog_gtid: String,
    /// Position up to which everything is applied.
    pub syncer_binlog: String,
    pub syncer_binlog_gtid: String,
    pub blocking_ddls: Vec<String>,
    /// Always empty. Use `dmctl shard-ddl-lock` to see which shards have not reached a DDL statement.
    pub unresolved_groups: Vec<ShardingGroup>,
    pub synced: bool,
    pub binlog_type: String,
    pub seconds_behind_master: i64,
    pub io_total_bytes: u64,
    pub dump_io_total_bytes: u64,
}

/// Shards that wait for each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ShardingGroup {
    pub target: String,
    pub ddl_list: Vec<String>,
    pub first_location: String,
    pub synced: Vec<String>,
    pub unsynced: Vec<String>,
}

/// Status of a dump.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DumpStatus {
    pub total_tables: i64,
    pub completed_tables: f64,
    pub finished_bytes: f64,
    pub finished_rows: f64,
    pub estimate_total_rows: f64,
    /// Bytes per second.
    pub bps: i64,
    /// In percent.
    pub progress: String,
}
