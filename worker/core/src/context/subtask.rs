//! The context that a subtask passes to its units.
use std::sync::Arc;

use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    pb::CutoverPosition,
};
use dm_schema::TableName;
use dm_table_state::{OtherOrigins, TargetHistory};
use dm_target::Profile;
use dm_worker_db::{connection::SharedConnection, failure::Failure, server::ServerInfo};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Process, RetryHints};
use crate::{desired::DesiredSubtask, status::SubtaskStatus};

type ReadOtherOrigins = for<'a> fn(
    &'a SubtaskContext,
    Option<&'a [&'a TableName]>,
) -> BoxFuture<'a, Result<OtherOrigins, Failure>>;

/// The configuration and shared handles of one attempt. They are fixed while its units run.
#[derive(Clone)]
pub struct SubtaskContext {
    pub process: Arc<Process>,
    pub cluster_id: String,
    /// The clusters that this one was recovered from. Their meta rows count as this cluster's.
    pub former_clusters: Vec<String>,
    /// Epoch of the binding.
    pub epoch: u64,
    pub source_id: String,
    pub task: String,
    pub source: Arc<SourceConfig>,
    pub subtask: Arc<SubtaskConfig>,
    /// The server behind the source's address, as seen at the beginning of the attempt.
    pub identity: ServerInfo,
    /// The target's features, as detected at the start of the attempt.
    pub profile: Arc<Profile>,
    /// The shared connection for queries on the target.
    pub target_connection: SharedConnection,
    /// The subtasks of the task's other sources, which may write to the same target tables.
    pub other_subtasks: Vec<SubtaskConfig>,
    pub status: Arc<SubtaskStatus>,
    pub retry_hints: Arc<RetryHints>,
    /// Reads who else has written to the target tables. Only the load knows the format of its records.
    pub read_target_history: fn(&Self) -> BoxFuture<'_, Result<TargetHistory, Failure>>,
    /// Finds which of the given target tables (all for `None`) hold rows that were copied from other source tables.
    pub read_other_origins: ReadOtherOrigins,
    pub apply_gate: Arc<super::ApplyGate>,
    /// The leader's desired state as it changes while the attempt runs.
    pub desired: watch::Receiver<Option<DesiredSubtask>>,
    /// Cancelled when the unit has to drain, checkpoint and end.
    pub drain: CancellationToken,
}

impl SubtaskContext {
    /// Returns the position at which a switch has started the subtask, if one has.
    pub fn switch_position(&self) -> Option<CutoverPosition> {
        self.desired.borrow().as_ref()?.start_position.clone()
    }

    /// Returns whether the application may have to return to the target. The reverse task of a transformed migration
    /// always counts, because the original tables cannot be created again from the transformed ones.
    pub fn writes_to_idle_side(&self) -> bool {
        self.switch_position().is_some() || self.subtask.transform.is_reversed
    }

    /// Returns a copy that does not share `target_connection`, and so does not keep that connection open.
    pub fn with_own_connection(&self) -> Self {
        Self { target_connection: SharedConnection::new(self.subtask.target.clone()), ..self.clone() }
    }

    /// Returns whether transactions are identified by GTID, which is the default if the source has GTIDs.
    pub fn gtid_mode(&self) -> bool {
        self.identity.uses_gtids(&self.source)
    }
}
