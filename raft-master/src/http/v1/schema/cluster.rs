//! Masters and workers.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A master.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterMaster {
    pub name: String,
    /// It answers the leader.
    pub alive: bool,
    pub leader: bool,
    /// Where clients reach it.
    pub addr: String,
}

/// A worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterWorker {
    pub name: String,
    pub addr: String,
    /// `free`, `bound` or `offline`.
    pub bound_stage: String,
    /// Several are separated by `, `.
    pub bound_source_name: String,
}

/// The cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetClusterInfoResponse {
    pub cluster_id: u64,
    /// As it was noted last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<ClusterTopology>,
}

/// Where everything runs, as a deployment tool notes it. Nothing acts on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterTopology {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_topology_list: Option<Vec<NamedPlace>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_topology_list: Option<Vec<NamedPlace>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grafana_topology: Option<Place>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prometheus_topology: Option<Place>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert_manager_topology: Option<Place>,
}

/// A master or worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamedPlace {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// Another program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Place {
    pub host: String,
    pub port: u16,
}
