//! Commands about sources: their configuration, their binding to a worker, their relay log.
use dm_proto::{
    raft::{self, Outcome},
    worker::{DesiredRelay, Stage},
};

use crate::{
    incompatible::Incompatible,
    outcome::{code, done, refused},
    state::{Binding, Source, State},
};

/// Creates a source. A different configuration for an existing source is rejected unless the command sets
/// `replaces`, which also discards the relay log state set by commands.
pub(super) fn put_source(state: &mut State, c: &raft::PutSource, proposed_at_ms: u64) -> Outcome {
    match state.sources.get_mut(&c.source_id) {
        Some(source) if *source.config == c.config => done(false, 0),
        Some(source) if c.replaces => {
            source.config = c.config.as_str().into();
            // The new file decides whether there is a relay log, so the state that commands have set is discarded.
            source.relay = None;
            done(true, 0)
        }
        Some(_) => {
            refused(code::SOURCE_EXISTS, format!("source config with ID {} already exists", c.source_id))
        }
        None => {
            let source = Source {
                config: c.config.as_str().into(),
                binding: None,
                created_at_ms: proposed_at_ms,
                relay: None,
            };
            state.sources.insert(c.source_id.clone(), source);
            done(true, 0)
        }
    }
}

/// Removes a source, unless it still has tasks.
pub(super) fn remove_source(state: &mut State, c: &raft::RemoveSource) -> Outcome {
    if !state.sources.contains_key(&c.source_id) {
        return done(false, 0);
    }

    let tasks: Vec<&str> = state.tasks_of(&c.source_id).map(|(name, _)| name.as_str()).collect();
    if !tasks.is_empty() {
        let message =
            format!("source with name {} need to operate has existing tasks {tasks:?}", c.source_id);
        return refused(code::SOURCE_HAS_TASKS, message);
    }

    state.sources.remove(&c.source_id);
    done(true, 0)
}

/// Binds a source to a worker process under a new epoch, provided that its current epoch is the expected one
/// and the worker supports its checkpoint format.
pub(super) fn bind(state: &mut State, c: &raft::Bind) -> Outcome {
    let Some(worker) = state.workers.get(&c.worker) else {
        return refused(code::WORKER_NOT_EXIST, format!("dm-worker with name {} not exists", c.worker));
    };
    if worker.incarnation != c.incarnation || c.incarnation == 0 {
        return refused(code::INVALID_TRANSITION, format!("dm-worker {} is another process now", c.worker));
    }

    let format = state.checkpoint_format(&c.source_id);
    if worker.checkpoint_format < format {
        let message = format!(
            "dm-worker {} can't read the checkpoints of source {}, which may have format {format}",
            c.worker, c.source_id
        );
        return refused(code::WORKER_TOO_OLD, message);
    }

    let Some(source) = state.sources.get_mut(&c.source_id) else {
        return refused(code::SOURCE_NOT_EXIST, format!("source config with ID {} not exists", c.source_id));
    };
    let current_epoch = source.binding.as_ref().map_or(0, |b| b.epoch);
    if current_epoch != c.expected_epoch {
        // A retried command finds the binding that its first attempt created.
        if let Some(b) = &source.binding
            && b.worker == c.worker
            && b.incarnation == c.incarnation
            && b.epoch > c.epoch_floor
        {
            return done(false, b.epoch);
        }
        let message = format!("source {} has epoch {current_epoch}, not {}", c.source_id, c.expected_epoch);
        return refused(code::INVALID_TRANSITION, message);
    }

    let Some(epoch) = state.epoch_counter.max(c.epoch_floor).checked_add(1) else {
        return refused(code::INVALID_TRANSITION, "no epoch is left above the one found in a target");
    };
    state.epoch_counter = epoch;
    source.binding = Some(Binding { worker: c.worker.clone(), incarnation: c.incarnation, epoch });
    state.record_bound_worker_format(&c.source_id);
    done(true, epoch)
}

/// Removes a source's binding if it still has the expected epoch.
pub(super) fn unbind(state: &mut State, c: &raft::Unbind) -> Outcome {
    let Some(source) = state.sources.get_mut(&c.source_id) else { return done(false, 0) };
    match &source.binding {
        Some(b) if b.epoch == c.expected_epoch => {
            source.binding = None;
            done(true, 0)
        }
        _ => done(false, 0),
    }
}

/// Sets the desired state of a relay log. Starting a relay log that should already be running counts as a resume,
/// because the relay log may have stopped with an error.
pub(super) fn set_relay(state: &mut State, c: &raft::SetRelay) -> Result<Outcome, Incompatible> {
    let unknown = Incompatible::UnknownValue { field: "stage", value: c.stage };
    let stage = Stage::try_from(c.stage).map_err(|_| unknown)?;
    if !matches!(stage, Stage::Running | Stage::Paused | Stage::Stopped) {
        let message = format!("a relay log can't be asked to be {}", stage.as_str_name());
        return Ok(refused(code::STAGE_INVALID, message));
    }
    let Some(source) = state.sources.get_mut(&c.source_id) else {
        let message = format!("source config with ID {} not exists", c.source_id);
        return Ok(refused(code::SOURCE_NOT_EXIST, message));
    };

    let previous = source.relay.unwrap_or_default();
    let resume_serial = previous.resume_serial + u64::from(stage == Stage::Running);
    let desired = DesiredRelay { desired: stage.into(), resume_serial };
    let changed = source.relay != Some(desired);
    source.relay = Some(desired);
    Ok(done(changed, 0))
}
