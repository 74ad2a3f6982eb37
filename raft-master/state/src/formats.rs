//! Checkpoint formats: a source goes only to a worker that reads what its tasks have stored at their targets.
//!
//! A worker writes to a target only for a subtask whose meta stage is committed, and only under a binding. So the commands that
//! commit either also record the worker's format for the subtask, before the worker hears of them.
use std::collections::BTreeMap;

use dm_proto::{
    raft::{SetWorkerFormat, command::Body},
    worker::MetaStage,
};

use crate::state::State;

/// Cluster version from which on formats are recorded. Before it none is, and every worker may get every source.
pub const FORMATS_SINCE: u64 = 8;

impl State {
    /// The latest format that a checkpoint of the source may have; 0 where none is known.
    pub fn checkpoint_format(&self, source_id: &str) -> u32 {
        self.tasks_of(source_id).map(|(_, subtask)| subtask.checkpoint_format).max().unwrap_or(0)
    }

    /// The same of all sources that have tasks, in one pass.
    pub(crate) fn checkpoint_formats(&self) -> BTreeMap<&String, u32> {
        let mut formats = BTreeMap::new();
        for (source_id, subtask) in self.tasks.values().flat_map(|task| &task.subtasks) {
            let format = formats.entry(source_id).or_default();
            *format = subtask.checkpoint_format.max(*format);
        }
        formats
    }

    /// Whether the worker's registered process reads checkpoints of this format.
    pub fn reads(&self, worker: &str, format: u32) -> bool {
        self.workers.get(worker).is_some_and(|w| w.checkpoint_format >= format)
    }

    /// The command that records the format which a worker's process has told, unless it is recorded or can't be yet.
    pub fn format_to_record(&self, worker: &str, incarnation: u64, told: u32) -> Option<Body> {
        let registered =
            self.workers.get(worker).filter(|w| w.incarnation == incarnation && incarnation != 0)?;
        (self.cluster_version >= FORMATS_SINCE && registered.checkpoint_format < told).then(|| {
            Body::SetWorkerFormat(SetWorkerFormat {
                name: worker.to_owned(),
                incarnation,
                checkpoint_format: told,
            })
        })
    }

    /// From now on the source's owner may write its format for each subtask that has meta rows.
    pub(crate) fn record_owners_format(&mut self, source_id: &str) {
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
