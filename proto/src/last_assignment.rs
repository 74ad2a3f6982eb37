//! Summarises an assignment, so that a restored cluster can compare its state with what a worker was last told.

use sha2::{Digest as _, Sha256};

use crate::{
    pb::CutoverPosition,
    worker::{Assignment, BoundSource, LastSource, LastSubtask, MetaStage, Subtask},
};

/// Identifies the configuration of a subtask. The files must be decrypted, because a new key changes the ciphertexts.
/// Masters and workers of different releases compare the result, so it must never change.
pub fn subtask_digest(source_config: &str, task_config: &str, start: Option<&CutoverPosition>) -> Vec<u8> {
    let start = start.map(|start| format!("{}:{}:{}", start.file, start.pos, start.gtid)).unwrap_or_default();
    let mut hash = Sha256::new();
    for text in [source_config, task_config, &start] {
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    }
    hash.finalize().to_vec()
}

impl Assignment {
    /// Returns the sources and subtasks without their files, which contain passwords.
    pub fn summarise(&self) -> Vec<LastSource> {
        let summarise_source = |source: &BoundSource| LastSource {
            source_id: source.source_id.clone(),
            epoch: source.epoch,
            subtasks: source.subtasks.iter().map(|subtask| summarise_subtask(source, subtask)).collect(),
        };
        self.sources.iter().map(summarise_source).collect()
    }
}

fn summarise_subtask(source: &BoundSource, subtask: &Subtask) -> LastSubtask {
    let ignores_checkpoint = subtask.remove_meta || !subtask.start_time.is_empty();
    LastSubtask {
        task: subtask.task.clone(),
        desired: subtask.desired,
        digest: subtask_digest(&source.config, &subtask.config, subtask.start_position.as_ref()),
        in_cutover: subtask.switched || subtask.switching || subtask.drain.is_some(),
        restarts: ignores_checkpoint && subtask.meta() != MetaStage::MetaCreated,
    }
}
