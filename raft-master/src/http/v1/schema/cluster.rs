//! Masters and workers.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A master.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ClusterMaster {
    pub name: String,
    /// Whether the master responds to the leader.
    pub alive: bool,
    pub leader: bool,
    /// The address for clients.
    pub addr: String,
}

/// A worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ClusterWorker {
    pub name: String,
    pub addr: String,
    /// `free`, `bound` or `offline`.
    pub bound_stage: String,
    /// The sources of the worker, separated by `, `.
    pub bound_source_name: String,
}

/// The cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct GetClusterInfoResponse {
    pub cluster_id: u64,
    /// The topology that was stored last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<ClusterTopology>,
}

/// The hosts of the cluster, as stored by a deployment tool. It is for information only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct ClusterTopology {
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

/// The address of a master or worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct NamedPlace {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// The address of a monitoring service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Place {
    pub host: String,
    pub port: u16,
}
