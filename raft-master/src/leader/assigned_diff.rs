//! The part of an assignment that describes a task's diff.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{error::Error, worker::Assignment};
use dm_state::{Diff, State, Task};

use crate::vault::Vault;

/// A diff with the source files that it needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AssignedDiff {
    diff: Diff,
    /// The stored files of all sources of the task while the diff is active.
    source_files: BTreeMap<String, Arc<str>>,
}

impl AssignedDiff {
    /// Returns `None` if the task has no diff.
    pub(super) fn new(state: &State, task: &Task) -> Option<Self> {
        let diff = task.diff.clone()?;
        if !diff.is_active() {
            return Some(Self { diff, source_files: BTreeMap::new() });
        }

        let files =
            task.subtasks.keys().filter_map(|id| Some((id.clone(), state.sources.get(id)?.config.clone())));
        Some(Self { diff, source_files: files.collect() })
    }

    /// Adds the diff and the decrypted files of the other sources to each subtask of `task` that takes part.
    pub(super) fn add_to_message(
        &self,
        task: &str,
        message: &mut Assignment,
        vault: &Vault,
    ) -> Result<(), Error> {
        let files =
            self.source_files.iter().map(|(id, file)| Ok((id.clone(), vault.open(file)?.into_owned())));
        let files = files.collect::<Result<BTreeMap<_, _>, Error>>()?;

        for source in message.sources.iter_mut().filter(|source| self.diff.includes(&source.source_id)) {
            if let Some(subtask) = source.subtasks.iter_mut().find(|subtask| subtask.task == task) {
                subtask.diff = Some(self.diff.desired.clone());
                subtask.other_sources.clone_from(&files);
                subtask.other_sources.remove(&source.source_id);
            }
        }
        Ok(())
    }
}
