//! Hashes a canonical image of the state, which masters compare at equal log indexes.
//!
//! The snapshot's bytes are unsuitable. A master drops the fields that its version does not know, such as those of a
//! shard report, so a rolling upgrade can leave harmless differences. The image lists its fields instead.

use dm_proto::{peer::StateDigest, raft::Hold};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    history::HISTORY_SINCE,
    state::{State, Subtask},
};

/// Any change of the image requires a new version. The exception is a new kind of record that appears only under a new
/// cluster version.
const IMAGE_VERSION: u32 = 1;

/// Returns the digest of the state at `index`, or `None` until all masters run a version that compares states.
pub fn state_digest(state: &State, index: u64) -> Option<StateDigest> {
    if state.cluster_version < HISTORY_SINCE {
        return None;
    }

    let mut image = CanonicalImage(Xxh3::new());
    let counters = [state.cluster_version, state.epoch_counter, state.revision_counter, state.last_diff_id];
    image.add(&["cluster", &state.cluster_id, &state.retirement], &counters);
    image.add(&["history"], &[state.history.generation, state.lost_entry.is_some().into()]);

    for (name, worker) in &state.workers {
        image.add(&["worker", name, &worker.address], &[worker.incarnation, worker.checkpoint_format.into()]);
    }
    for (id, source) in &state.sources {
        image.add(&["source", id, &source.config], &[source.relay.unwrap_or_default().desired as u64]);
        if let Some(binding) = &source.binding {
            image.add(&["binding", &binding.worker], &[binding.incarnation, binding.epoch]);
        }
    }

    for (name, task) in &state.tasks {
        image.add(&["task", name], &[task.diff.as_ref().map_or(0, |diff| diff.desired.id)]);
        let mut previous_config = None;
        for (source, subtask) in &task.subtasks {
            // Subtasks that were started together share their file, which is hashed once.
            if previous_config != Some(&subtask.config) {
                image.add(&["config", &subtask.config], &[]);
            }
            previous_config = Some(&subtask.config);
            image.add_subtask(source, subtask);
        }
    }

    for (task, cutover) in &state.cutovers {
        image.add(
            &["cutover", task, &cutover.record.plan],
            &[cutover.stage() as u64, cutover.record.last_step],
        );
    }

    for task in &state.unconfirmed_cutovers {
        image.add(&["unconfirmed cutover", task], &[]);
    }
    for key in state.revoked_keys.keys() {
        image.add(&["revoked key", key], &[]);
    }
    for (task, source) in &state.meta_to_remove {
        image.add(&["forgotten", task, source], &[]);
    }
    for document in state.documents.to_image() {
        image.add(&["document", &document.kind, &document.name, &document.text], &[]);
    }

    Some(StateDigest { version: IMAGE_VERSION, index, hash: image.0.digest() })
}

struct CanonicalImage(Xxh3);

impl CanonicalImage {
    /// Appends a record. Its first text names the kind, which determines the other fields.
    fn add(&mut self, texts: &[&str], numbers: &[u64]) {
        for text in texts {
            self.0.update(&(text.len() as u64).to_le_bytes());
            self.0.update(text.as_bytes());
        }
        for number in numbers {
            self.0.update(&number.to_le_bytes());
        }
    }

    fn add_subtask(&mut self, source: &str, subtask: &Subtask) {
        let limit = subtask.load_limit.unwrap_or_default();
        let numbers = [
            subtask.revision,
            subtask.desired as u64,
            subtask.meta as u64,
            subtask.resume_serial,
            subtask.remove_meta.into(),
            subtask.checkpoint_format.into(),
            limit.rows_per_second,
            limit.bytes_per_second,
        ];
        self.add(&["subtask", source, &subtask.start_time], &numbers);

        if subtask.hold != Hold::None {
            self.add(&["hold"], &[subtask.hold as u64]);
        }
        for operator in subtask.operators.iter() {
            self.add(&["operator"], &[operator.id]);
        }
    }
}
