//! Replaces the ciphertexts of the stored configurations when the secret key is rotated.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_proto::raft::{Outcome, ReencryptedConfig};
use xxhash_rust::xxh3::xxh3_128;

use crate::{documents::RESOLVED_WRITE_KIND, outcome::done, state::State};

/// The first cluster version that can rotate the key.
pub const REENCRYPTION_SINCE: u64 = 13;

/// Returns the hash by which a command names the stored configuration that it replaces. A command with both the old
/// and the new text of a large file would exceed the size limit.
pub fn config_hash(config: &str) -> Vec<u8> {
    xxh3_128(config.as_bytes()).to_be_bytes().to_vec()
}

impl State {
    /// Returns the stored files of the sources and subtasks.
    pub fn assigned_configs(&self) -> impl Iterator<Item = &Arc<str>> {
        let sources = self.sources.values().map(|source| &source.config);
        sources.chain(self.subtasks().map(|(_, _, subtask)| &subtask.config))
    }

    /// Returns every stored file that can contain passwords.
    pub fn all_configs(&self) -> BTreeSet<Arc<str>> {
        let switched = self.cutovers.values().flat_map(|cutover| cutover.task_configs.values());
        // The leader reads the times of resolved writes without decrypting them, so those documents are excluded.
        let documents =
            self.documents.to_image().into_iter().filter(|document| document.kind != RESOLVED_WRITE_KIND);
        self.assigned_configs()
            .chain(switched)
            .cloned()
            .chain(documents.map(|document| document.text.into()))
            .collect()
    }
}

/// Replaces every copy of the files that `configs` name.
pub(crate) fn replace_configs(state: &mut State, configs: &[ReencryptedConfig]) -> Outcome {
    let replacements: BTreeMap<_, Arc<str>> =
        configs.iter().map(|file| (&file.previous_hash, file.config.as_str().into())).collect();

    let sources = state.sources.values_mut().map(|source| &mut source.config);
    let subtasks = state.tasks.values_mut().flat_map(|task| task.subtasks.values_mut());
    let switched = state.cutovers.values_mut().flat_map(|cutover| cutover.task_configs.values_mut());

    let mut changed = false;
    for config in sources.chain(subtasks.map(|subtask| &mut subtask.config)).chain(switched) {
        if let Some(replacement) = replacements.get(&config_hash(config)) {
            *config = Arc::clone(replacement);
            changed = true;
        }
    }

    for text in state.documents.texts_mut() {
        if let Some(replacement) = replacements.get(&config_hash(text)) {
            *text = replacement.to_string();
            changed = true;
        }
    }
    done(changed, 0)
}
