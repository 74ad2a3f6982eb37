//! What a unit may know and use of its subtask.
use std::sync::Arc;

use dm_proto::config::{SourceConfig, SubtaskConfig};
use dm_target::Profile;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Lessons, Process};
use crate::{catalog::Reading, desired::Desired, source::SourceIdentity, status::SubtaskStatus};

/// One attempt's surroundings; everything in it stays the same while the attempt lives.
#[derive(Clone)]
pub struct SubtaskContext {
    pub process: Arc<Process>,
    pub cluster_id: String,
    /// Whose rows at the target are ours as well.
    pub former_clusters: Vec<String>,
    /// Epoch of the binding.
    pub epoch: u64,
    pub source_id: String,
    pub task: String,
    pub source: Arc<SourceConfig>,
    pub subtask: Arc<SubtaskConfig>,
    /// The server behind the source's address, as seen at the beginning of the attempt.
    pub identity: SourceIdentity,
    /// What the target can do, as found at the beginning of the attempt.
    pub profile: Arc<Profile>,
    /// For questions to the target.
    pub reading: Reading,
    /// The task's parts for its other sources, which may feed the same target tables.
    pub others: Vec<SubtaskConfig>,
    pub status: Arc<SubtaskStatus>,
    pub lessons: Arc<Lessons>,
    /// The leader's desired state as it changes while the attempt runs.
    pub desired: watch::Receiver<Option<Desired>>,
    /// Cancelled when the unit has to drain, checkpoint and end.
    pub drain: CancellationToken,
}

impl SubtaskContext {
    /// Whether transactions are named by GTID: the default wherever the source has them.
    pub fn gtid_mode(&self) -> bool {
        self.identity.names_by_gtid(&self.source)
    }
}
