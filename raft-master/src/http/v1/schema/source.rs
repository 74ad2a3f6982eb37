//! Sources.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Security;

/// A database whose binlog is followed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Source {
    /// Its name in the cluster.
    #[schemars(length(min = 1, max = 32))]
    pub source_name: String,
    /// Name or address.
    #[schemars(length(min = 1))]
    pub host: String,
    /// TCP port.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// Account.
    #[schemars(length(min = 1))]
    pub user: String,
    /// Shown as `******`, which, sent back, keeps the stored one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Positions are GTID sets.
    pub enable_gtid: bool,
    /// False: its tasks are paused.
    pub enable: bool,
    /// Kind of server; not given, or empty: the server is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flavor: Option<Flavor>,
    /// Only given, never taken: tasks on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_name_list: Option<Vec<String>>,
    /// For the connection to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    /// When files of the relay log are removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purge: Option<Purge>,
    /// Only given, never taken: its state, where it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_list: Option<Vec<SourceStatus>>,
    /// The relay log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay_config: Option<RelayConfig>,
}

/// Kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Flavor {
    Mysql,
    Mariadb,
    #[serde(rename = "")]
    Unknown,
}

/// When relay logs are removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Purge {
    /// Seconds between two checks.
    pub interval: Option<i64>,
    /// Hours that a log is kept; 0: for ever.
    pub expires: Option<i64>,
    /// GiB of the disk that stay free.
    pub remain_space: Option<i64>,
}

/// Where relay logs begin and are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RelayConfig {
    /// Given as false always.
    pub enable_relay: Option<bool>,
    /// First binlog file.
    pub relay_binlog_name: Option<String>,
    /// First GTID set.
    pub relay_binlog_gtid: Option<String>,
    /// Folder.
    pub relay_dir: Option<String>,
}

/// Status of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceStatus {
    /// The source.
    pub source_name: String,
    /// The worker that serves it; empty for none.
    pub worker_name: String,
    /// Given where a relay log is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay_status: Option<RelayStatus>,
    /// What is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_msg: Option<String>,
}

/// Status of a relay log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RelayStatus {
    pub master_binlog: String,
    pub master_binlog_gtid: String,
    pub relay_dir: String,
    pub relay_binlog_gtid: String,
    pub relay_catch_up_master: bool,
    pub stage: String,
}

/// A source to create.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct CreateSourceRequest {
    pub source: Source,
    /// The worker that checks it; not given: any.
    #[serde(default)]
    pub worker_name: Option<String>,
}

/// A source as it is to be.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct UpdateSourceRequest {
    pub source: Source,
}

/// Names a worker.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct WorkerNameRequest {
    pub worker_name: String,
}

/// Relay logs to keep.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EnableRelayRequest {
    pub worker_name_list: Option<Vec<String>>,
    pub relay_binlog_name: Option<String>,
    pub relay_binlog_gtid: Option<String>,
    pub relay_dir: Option<String>,
}

/// Workers whose relay logs are stopped.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DisableRelayRequest {
    pub worker_name_list: Option<Vec<String>>,
}

/// Relay logs to remove: those before this one.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct PurgeRelayRequest {
    pub relay_binlog_name: String,
    #[serde(default)]
    pub relay_dir: Option<String>,
}
