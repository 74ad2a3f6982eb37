//! Checkpoint formats: a source is bound only to a worker that can read the checkpoints of its tasks.
//!
//! A worker writes to a target only for a subtask whose meta stage is committed, and only under a binding.
//! The commands that commit either one therefore also record the worker's format for the subtask, before the
//! worker learns of them.
use std::collections::BTreeMap;

use dm_proto::{
    raft::{SetWorkerFormat, command::Body},
    worker::MetaStage,
};

use crate::state::State;

/// The first cluster version that records checkpoint formats. Before it, any worker may be assigned any
/// source.
pub const FORMATS_SINCE: u64 = 8;

impl State {
    /// Returns the newest format that a checkpoint of the source may have, or 0 if none is recorded.
    pub fn checkpoint_format(&self, source_id: &str) -> u32 {
        self.tasks_of(source_id).map(|(_, subtask)| subtask.checkpoint_format).max().unwrap_or(0)
    }

    /// Returns [`Self::checkpoint_format`] for every source that has tasks, in one pass.
    pub fn checkpoint_formats(&self) -> BTreeMap<&String, u32> {
        let mut formats = BTreeMap::new();
        for (source_id, subtask) in self.tasks.values().flat_map(|task| &task.subtasks) {
            let format = formats.entry(source_id).or_default();
            *format = subtask.checkpoint_format.max(*format);
        }
        formats
    }

    /// Returns whether the worker's registered process can read checkpoints of this format.
    pub fn worker_supports_format(&self, worker: &str, format: u32) -> bool {
        self.workers.get(worker).is_some_and(|w| w.checkpoint_format >= format)
    }

    /// Returns the command that records the checkpoint format reported by a worker process. Returns `None` if
    /// the format is already recorded or cannot be recorded yet.
    pub fn format_to_record(&self, worker: &str, incarnation: u64, reported: u32) -> Option<Body> {
        let registered =
            self.workers.get(worker).filter(|w| w.incarnation == incarnation && incarnation != 0)?;
        if self.cluster_version < FORMATS_SINCE || registered.checkpoint_format >= reported {
            return None;
        }

        Some(Body::SetWorkerFormat(SetWorkerFormat {
            name: worker.to_owned(),
            incarnation,
            checkpoint_format: reported,
        }))
    }

    /// Raises the checkpoint format of the source's subtasks that have meta rows to that of the bound worker,
    /// which may write it from then on.
    pub(crate) fn record_bound_worker_format(&mut self, source_id: &str) {
        let binding = self.binding(source_id).filter(|b| self.binding_is_current(b));
        let Some(format) = binding.and_then(|b| self.workers.get(&b.worker)).map(|w| w.checkpoint_format)
        else {
            return;
        };

        let subtasks = self.tasks.values_mut().filter_map(|task| task.subtasks.get_mut(source_id));
        for subtask in subtasks.filter(|subtask| subtask.meta != MetaStage::MetaNone) {
            subtask.checkpoint_format = subtask.checkpoint_format.max(format);
        }
    }
}
