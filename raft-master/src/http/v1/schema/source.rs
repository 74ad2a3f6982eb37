//! Sources.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Security;

/// A database server to migrate from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Source {
    /// The unique name of the source in the cluster.
    #[schemars(length(min = 1, max = 32))]
    pub source_name: String,
    /// The host name or IP address.
    #[schemars(length(min = 1))]
    pub host: String,
    /// TCP port.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// The database user.
    #[schemars(length(min = 1))]
    pub user: String,
    /// Responses show `******`. Send that value to keep the stored password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// The name of a credential on the workers, which replaces `password` and `security`. If it is omitted, the stored
    /// name is kept. An empty name removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    /// Whether binlog positions are tracked as GTID sets.
    pub enable_gtid: bool,
    /// If false, the tasks on the source are paused.
    pub enable: bool,
    /// The server type. If omitted or empty, it is detected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flavor: Option<Flavor>,
    /// Read-only: the tasks that use the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_name_list: Option<Vec<String>>,
    /// The TLS settings for connections to the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    /// The retention of relay log files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purge: Option<Purge>,
    /// Read-only: the status of the source, if `with_status` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_list: Option<Vec<SourceStatus>>,
    /// The relay log settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay_config: Option<RelayConfig>,
}

/// The server type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Flavor {
    Mysql,
    Mariadb,
    #[serde(rename = "")]
    Unknown,
}

/// The retention of relay log files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Purge {
    /// Seconds between two checks.
    pub interval: Option<i64>,
    /// The number of hours for which a file is kept. 0 means no limit.
    pub expires: Option<i64>,
    /// The disk space to keep free, in GiB.
    pub remain_space: Option<i64>,
}

/// The start position and directory of the relay log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct RelayConfig {
    /// The value of `enable-relay` in the source configuration.
    pub enable_relay: Option<bool>,
    /// First binlog file.
    pub relay_binlog_name: Option<String>,
    /// First GTID set.
    pub relay_binlog_gtid: Option<String>,
    /// The relay log directory.
    pub relay_dir: Option<String>,
}

/// Status of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SourceStatus {
    /// The source.
    pub source_name: String,
    /// The worker that serves the source, or empty if there is none.
    pub worker_name: String,
    /// Present if the source has a relay log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay_status: Option<RelayStatus>,
    /// The current error, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_msg: Option<String>,
}

/// Status of a relay log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RelayStatus {
    pub master_binlog: String,
    pub master_binlog_gtid: String,
    pub relay_dir: String,
    pub relay_binlog_gtid: String,
    pub relay_catch_up_master: bool,
    pub stage: String,
}

/// A source to create.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct CreateSourceRequest {
    pub source: Source,
    /// The worker that checks the source. If omitted, any worker does.
    #[serde(default)]
    pub worker_name: Option<String>,
}

/// The new configuration of a source.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct UpdateSourceRequest {
    pub source: Source,
}

/// Names a worker.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct WorkerNameRequest {
    pub worker_name: String,
}

/// A request to enable the relay log.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct EnableRelayRequest {
    pub worker_name_list: Option<Vec<String>>,
    pub relay_binlog_name: Option<String>,
    pub relay_binlog_gtid: Option<String>,
    pub relay_dir: Option<String>,
}

/// A request to disable the relay log.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct DisableRelayRequest {
    pub worker_name_list: Option<Vec<String>>,
}

/// A request to delete the relay log files before the named file.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct PurgeRelayRequest {
    pub relay_binlog_name: String,
    #[serde(default)]
    pub relay_dir: Option<String>,
}
