//! The part of an assignment that describes a cutover to its coordinator.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    error::Error,
    worker::{AssignedCutover, CutoverRecord, SubtaskFiles},
};
use dm_state::{Channel, Cutover, State};

use crate::vault::Vault;

/// The stored source file and task file of each channel.
type StoredFiles = BTreeMap<String, (Arc<str>, Arc<str>)>;

/// A cutover with the stored, possibly encrypted, files of both directions.
#[derive(Clone, Debug, PartialEq)]
pub struct CutoverAssignment {
    record: CutoverRecord,
    forward: StoredFiles,
    reverse: StoredFiles,
}

impl CutoverAssignment {
    /// Collects the files. A subtask's own file takes precedence, because the operator may have updated it.
    pub fn new(state: &State, cutover: &Cutover) -> Self {
        let files = |reverse: bool| {
            let of_channel = |Channel { key, task, source_id }| {
                let saved = if reverse { None } else { cutover.task_configs.get(&key) };
                let task = state.subtask(&task, &source_id).map(|subtask| &subtask.config).or(saved)?;
                Some((key, (state.sources.get(&source_id)?.config.clone(), task.clone())))
            };
            cutover.channels(reverse).into_iter().filter_map(of_channel).collect()
        };
        Self { record: cutover.to_record(), forward: files(false), reverse: files(true) }
    }

    /// Returns the total size of the files.
    pub fn file_bytes(&self) -> usize {
        self.forward
            .values()
            .chain(self.reverse.values())
            .map(|(source, task)| source.len() + task.len())
            .sum()
    }

    /// Builds the message for the worker, with decrypted files.
    pub fn to_message(&self, vault: &Vault) -> Result<AssignedCutover, Error> {
        let open = |files: &StoredFiles| {
            let opened = files.iter().map(|(key, (source, task))| {
                let files = SubtaskFiles {
                    source_config: vault.open(source)?.into(),
                    task_config: vault.open(task)?.into(),
                };
                Ok((key.clone(), files))
            });
            opened.collect::<Result<_, Error>>()
        };
        let record = Some(self.record.clone());
        Ok(AssignedCutover {
            record,
            forward: open(&self.forward)?,
            reverse: open(&self.reverse)?,
            ..Default::default()
        })
    }
}
