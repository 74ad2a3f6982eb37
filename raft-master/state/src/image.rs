//! Converts the state to and from its image, the protobuf message stored in a Raft snapshot.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    raft::{
        BindingImage, ForgottenImage, Hold, SourceImage, StateImage, SubtaskImage, TaskImage, WorkerImage,
    },
    worker::{LogHistory, MetaStage, Stage},
};
use prost::Message;

use crate::audit::AuditLog;
use crate::cutover::Cutover;
use crate::diff::Diff;
use crate::documents::Documents;
use crate::operators::Operators;
use crate::requests::Requests;
use crate::shards::Shards;
use crate::state::{Binding, Source, State, Subtask, Task, Worker};
use crate::versions::known_version;

/// Layout of [`StateImage`] that this program writes.
pub const FORMAT: u64 = 1;
/// The first cluster version whose snapshots store a task's configuration once instead of once per subtask.
const CONFIGS_ONCE_SINCE: u64 = 6;

/// Why a snapshot cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The bytes are not a snapshot.
    #[error("the snapshot cannot be decoded: {0}")]
    Undecodable(String),
    /// A later version wrote the snapshot.
    #[error(
        "the snapshot has format {format} and cluster version {cluster_version}; this program reads up to {FORMAT} and {}; \
         run the version that the other masters run",
        known_version()
    )]
    Later {
        /// Format found.
        format: u64,
        /// Cluster version found.
        cluster_version: u64,
    },
    /// A field with a value that no version of this format writes.
    #[error("the snapshot has an unsupported value: {field} = {value}")]
    BadValue {
        /// Name of the field.
        field: &'static str,
        /// Number found.
        value: i32,
    },
}

/// Serialises the state. Equal states produce equal bytes.
pub fn encode(state: &State) -> Vec<u8> {
    state_image(state).encode_to_vec()
}

/// Deserialises a state written by [`encode`].
pub fn decode(bytes: &[u8]) -> Result<State, RestoreError> {
    restore(StateImage::decode(bytes).map_err(|e| RestoreError::Undecodable(e.to_string()))?)
}

fn state_image(state: &State) -> StateImage {
    StateImage {
        format: FORMAT,
        cluster_id: state.cluster_id.clone(),
        former_clusters: state.former_clusters.clone(),
        epoch_counter: state.epoch_counter,
        cluster_version: state.cluster_version,
        revision_counter: state.revision_counter,
        last_diff_id: state.last_diff_id,
        history: Some(state.history.clone()).filter(|history| *history != LogHistory::default()),
        lost_entry: state.lost_entry.clone(),
        retirement: state.retirement.clone(),
        restored_epoch: state.restored_epoch,
        unconfirmed_cutovers: state.unconfirmed_cutovers.iter().cloned().collect(),
        revoked_keys: state.revoked_keys.clone(),
        cutovers: state.cutovers.values().map(Cutover::to_image).collect(),
        requests: state.requests.iter().cloned().collect(),
        audit: state.audit.iter().cloned().collect(),
        documents: state.documents.to_image(),
        forgotten: state
            .meta_to_remove
            .iter()
            .map(|(task, source_id)| ForgottenImage { task: task.clone(), source_id: source_id.clone() })
            .collect(),
        workers: state.workers.iter().map(|(name, w)| worker_image(name, w)).collect(),
        sources: state.sources.iter().map(|(id, s)| source_image(id, s)).collect(),
        tasks: state
            .tasks
            .iter()
            .map(|(name, t)| task_image(name, t, state.cluster_version >= CONFIGS_ONCE_SINCE))
            .collect(),
    }
}

fn worker_image(name: &str, worker: &Worker) -> WorkerImage {
    WorkerImage {
        name: name.to_owned(),
        address: worker.address.clone(),
        incarnation: worker.incarnation,
        checkpoint_format: worker.checkpoint_format,
    }
}

fn source_image(id: &str, source: &Source) -> SourceImage {
    let binding = source.binding.as_ref().map(|b| BindingImage {
        worker: b.worker.clone(),
        incarnation: b.incarnation,
        epoch: b.epoch,
    });
    SourceImage {
        source_id: id.to_owned(),
        config: source.config.to_string(),
        binding,
        created_at_ms: source.created_at_ms,
        relay: source.relay,
    }
}

/// Converts a task for a snapshot. With `configs_once`, a configuration equal to that of the previous subtask
/// is omitted.
fn task_image(name: &str, task: &Task, configs_once: bool) -> TaskImage {
    let mut previous_config: Option<&Arc<str>> = None;
    let mut subtasks = Vec::with_capacity(task.subtasks.len());
    for (source_id, subtask) in &task.subtasks {
        let config_as_before = configs_once && previous_config == Some(&subtask.config);
        subtasks.push(subtask_image(source_id, subtask, config_as_before));
        previous_config = Some(&subtask.config);
    }

    TaskImage {
        name: name.to_owned(),
        subtasks,
        diff: task.diff.as_ref().map(Diff::to_image),
        had_full_diff: task.had_full_diff,
    }
}

fn subtask_image(source_id: &str, subtask: &Subtask, config_as_before: bool) -> SubtaskImage {
    SubtaskImage {
        source_id: source_id.to_owned(),
        desired: subtask.desired.into(),
        meta: subtask.meta.into(),
        adopt_meta: subtask.adopt_meta,
        resume_serial: subtask.resume_serial,
        config: if config_as_before { String::new() } else { subtask.config.to_string() },
        config_as_before,
        revision: subtask.revision,
        remove_meta: subtask.remove_meta,
        start_time: subtask.start_time.clone(),
        safe_mode_until: subtask.safe_mode_until,
        start_position: subtask.start_position.clone(),
        created_at_ms: subtask.created_at_ms,
        operators: subtask.operators.iter().cloned().collect(),
        load_limit: subtask.load_limit,
        shards: subtask.shards.as_ref().map(Shards::to_image),
        validation: subtask.validation.clone(),
        adopts: subtask.adopts.clone(),
        checkpoint_format: subtask.checkpoint_format,
        hold: subtask.hold.into(),
    }
}

/// Rebuilds the state from a snapshot image. Rejects an image written by a later version.
pub fn restore(image: StateImage) -> Result<State, RestoreError> {
    if image.format != FORMAT || image.cluster_version > known_version() {
        return Err(RestoreError::Later { format: image.format, cluster_version: image.cluster_version });
    }

    let mut state = State {
        cluster_id: image.cluster_id,
        former_clusters: image.former_clusters,
        cluster_version: image.cluster_version,
        epoch_counter: image.epoch_counter,
        revision_counter: image.revision_counter,
        last_diff_id: image.last_diff_id,
        history: image.history.unwrap_or_default(),
        lost_entry: image.lost_entry,
        retirement: image.retirement,
        restored_epoch: image.restored_epoch,
        unconfirmed_cutovers: image.unconfirmed_cutovers.into_iter().collect(),
        revoked_keys: image.revoked_keys,
        cutovers: image.cutovers.into_iter().map(Cutover::restore).collect(),
        requests: Requests::restore(image.requests),
        audit: AuditLog::restore(image.audit),
        documents: Documents::restore(image.documents),
        meta_to_remove: image.forgotten.into_iter().map(|f| (f.task, f.source_id)).collect(),
        ..State::default()
    };

    for WorkerImage { name, address, incarnation, checkpoint_format } in image.workers {
        state.workers.insert(name, Worker { address, incarnation, checkpoint_format });
    }

    for s in image.sources {
        let binding =
            s.binding.map(|b| Binding { worker: b.worker, incarnation: b.incarnation, epoch: b.epoch });
        let source =
            Source { config: s.config.into(), binding, created_at_ms: s.created_at_ms, relay: s.relay };
        state.sources.insert(s.source_id, source);
    }

    for t in image.tasks {
        let mut previous_config = Arc::default();
        let subtasks = t.subtasks.into_iter().map(|s| restore_subtask(s, &mut previous_config));
        let subtasks: Result<BTreeMap<_, _>, _> = subtasks.collect();
        let diff = t.diff.map(Diff::restore).transpose();
        let diff = diff.map_err(|value| RestoreError::BadValue { field: "diff mode", value })?;
        state.tasks.insert(t.name, Task { subtasks: subtasks?, diff, had_full_diff: t.had_full_diff });
    }
    Ok(state)
}

/// Rebuilds a subtask and its source id from a snapshot. It shares `previous_config`, the configuration of
/// the previous subtask, or else replaces it.
fn restore_subtask(
    s: SubtaskImage,
    previous_config: &mut Arc<str>,
) -> Result<(String, Subtask), RestoreError> {
    if !s.config_as_before && **previous_config != *s.config {
        *previous_config = s.config.into();
    }

    let desired = Stage::try_from(s.desired)
        .map_err(|_| RestoreError::BadValue { field: "desired", value: s.desired })?;
    let meta =
        MetaStage::try_from(s.meta).map_err(|_| RestoreError::BadValue { field: "meta", value: s.meta })?;
    let hold = Hold::try_from(s.hold).map_err(|_| RestoreError::BadValue { field: "hold", value: s.hold })?;
    let operators = Operators::restore(s.operators)
        .map_err(|value| RestoreError::BadValue { field: "operator kind", value })?;

    let subtask = Subtask {
        config: previous_config.clone(),
        revision: s.revision,
        desired,
        meta,
        adopt_meta: s.adopt_meta,
        remove_meta: s.remove_meta,
        start_time: s.start_time,
        safe_mode_until: s.safe_mode_until,
        start_position: s.start_position,
        resume_serial: s.resume_serial,
        created_at_ms: s.created_at_ms,
        operators,
        load_limit: s.load_limit,
        shards: s
            .shards
            .map(Shards::restore)
            .transpose()
            .map_err(|value| RestoreError::BadValue { field: "shard verdict", value })?,
        validation: s.validation,
        adopts: s.adopts,
        checkpoint_format: s.checkpoint_format,
        hold,
    };
    Ok((s.source_id, subtask))
}

#[cfg(test)]
mod tests {
    use dm_proto::raft::{PutSource, StartTask, command::Body};

    use super::*;
    use crate::{apply, command};

    #[test]
    fn a_task_configuration_is_stored_once_if_every_master_supports_it() {
        let config = "x".repeat(1000);
        let size = |cluster_version| {
            let mut state = State { cluster_version, ..State::default() };
            let sources: Vec<String> = (0..9).map(|n| format!("s{n}")).collect();
            for source_id in &sources {
                let put = PutSource { source_id: source_id.clone(), ..PutSource::default() };
                apply(&mut state, &command(0, Body::PutSource(put))).unwrap();
            }
            for (task, sources) in [("a", &sources[..8]), ("a", &sources[8..]), ("b", &sources[..])] {
                let (task, sources) = (task.to_owned(), sources.to_vec());
                let config = format!("{task}{}{config}", sources.len());
                let start = StartTask { task, config, sources, ..StartTask::default() };
                apply(&mut state, &command(0, Body::StartTask(start))).unwrap();
            }
            let restored = decode(&encode(&state)).unwrap();
            assert_eq!(restored, state);
            let of = |source: &str| &restored.tasks["b"].subtasks[source].config;
            assert!(Arc::ptr_eq(of("s0"), of("s8")), "the configuration is shared in memory too");
            encode(&state).len()
        };
        assert!(size(CONFIGS_ONCE_SINCE - 1) > 18_000);
        assert!(size(CONFIGS_ONCE_SINCE) < 5_000);
    }
}
