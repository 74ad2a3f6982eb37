//! What a subtask publishes once its tables can be compared.
use std::sync::Arc;

use dm_proto::{
    config::{Endpoint, SourceConfig, SubtaskConfig},
    error::Error,
};
use dm_worker_core::{context::SubtaskContext, desired::DesiredSubtask};

/// A subtask whose load has finished and whose target this worker has taken over.
pub struct LoadedSubtask {
    /// The desired state for which `context` was built.
    pub desired: DesiredSubtask,
    pub context: SubtaskContext,
}

impl LoadedSubtask {
    /// Returns the same subtask with the passwords and TLS settings of `desired`.
    pub fn with_logins_of(&self, desired: &DesiredSubtask) -> Result<Self, Error> {
        let target = Endpoint::from_file(&desired.task_config)?;
        let context = SubtaskContext {
            source: Arc::new(SourceConfig::parse(&desired.source_config)?),
            subtask: Arc::new(SubtaskConfig { target, ..SubtaskConfig::clone(&self.context.subtask) }),
            ..self.context.clone()
        };
        Ok(Self { desired: desired.clone(), context: context.with_own_connection() })
    }

    /// Returns whether the context still applies. A change of the source's configuration is ignored, because a paused
    /// subtask starts no new attempt for such a change.
    pub(crate) fn is_valid_for(&self, desired: &DesiredSubtask) -> bool {
        self.desired.allows_same_attempt(&DesiredSubtask {
            source_config: Arc::clone(&self.desired.source_config),
            ..desired.clone()
        })
    }
}
