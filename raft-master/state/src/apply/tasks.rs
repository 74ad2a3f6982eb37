//! Commands about tasks and their subtasks.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    raft::{self, Outcome},
    worker::{MetaStage, Stage},
};

use super::shards::grant_turns;
use crate::{
    incompatible::Incompatible,
    operators::Operators,
    outcome::{code, done, refused},
    state::{State, Subtask},
};

/// Creates a subtask on each of the command's sources, under a new revision, unless all exist already as
/// requested. Existing subtasks cause a rejection unless the command sets `replaces`. With both `replaces`
/// and `stopped`, the task is also removed from all other sources.
pub(super) fn start_task(state: &mut State, c: &raft::StartTask, proposed_at_ms: u64) -> Outcome {
    if c.task.is_empty() || c.sources.is_empty() {
        return refused(code::TASK_NOT_EXIST, "a task needs a name and at least one source");
    }
    if let Some(unknown) = c.sources.iter().find(|s| !state.sources.contains_key(*s)) {
        return refused(code::SOURCE_NOT_EXIST, format!("source config with ID {unknown} not exists"));
    }

    let empty = BTreeMap::new();
    let existing = state.tasks.get(&c.task).map_or(&empty, |t| &t.subtasks);
    let is_as_requested = |source: &String| {
        existing.get(source).is_some_and(|subtask| {
            *subtask.config == c.config
                && subtask.has_same_start_point(c)
                && (subtask.desired == Stage::Stopped) == (initial_stage(c, source) == Stage::Stopped)
                // With `replaces`, the command also restarts a paused subtask, so it is not in effect until the
                // subtask is running.
                && (!c.replaces || c.stopped || subtask.desired == Stage::Running)
        })
    };
    let replaces_task = c.stopped && c.replaces;
    let keeps_sources = !replaces_task || existing.keys().all(|s| c.sources.contains(s));
    if c.sources.iter().all(is_as_requested) && keeps_sources {
        return done(false, 0);
    }

    let taken: Vec<&String> = c.sources.iter().filter(|s| existing.contains_key(*s)).collect();
    if !taken.is_empty() && !c.replaces {
        let message = format!("subtasks with name {} for sources {taken:?} already exist", c.task);
        return refused(code::SUBTASK_EXISTS, message);
    }

    // An undone or finished cutover describes a previous run of the task, so its record is removed.
    state.cutovers.retain(|task, cutover| *task != c.task || cutover.is_active());
    state.revision_counter += 1;
    let revision = state.revision_counter;
    let task = state.tasks.entry(c.task.clone()).or_default();
    // The diff describes the previous tables and rules, so it is discarded.
    task.diff = None;
    task.had_full_diff = false;

    let mut previous = if replaces_task {
        std::mem::take(&mut task.subtasks)
    } else {
        c.sources.iter().filter_map(|s| task.subtasks.remove_entry(s)).collect()
    };
    let config: Arc<str> = c.config.as_str().into();
    for source in &c.sources {
        let mut subtask = Subtask {
            config: config.clone(),
            revision,
            desired: initial_stage(c, source),
            meta: MetaStage::MetaNone,
            adopt_meta: c.adopt_meta,
            adopts: String::new(),
            remove_meta: c.remove_meta,
            start_time: c.start_time.clone(),
            start_position: None,
            safe_mode_until: c.safe_mode_until,
            resume_serial: 0,
            created_at_ms: proposed_at_ms,
            operators: Operators::default(),
            load_limit: None,
            shards: None,
            validation: None,
            checkpoint_format: 0,
            hold: raft::Hold::None,
        };
        if let Some(previous) = previous.remove(source) {
            subtask.inherit_from(previous);
        }
        task.subtasks.insert(source.clone(), subtask);
    }

    grant_turns(task);
    done(true, 0)
}

/// Returns the stage in which the command creates the subtask on `source`.
pub fn initial_stage(c: &raft::StartTask, source: &str) -> Stage {
    match c.stages.get(source).map(|stage| Stage::try_from(*stage)) {
        Some(Ok(stage @ (Stage::Running | Stage::Paused))) => stage,
        _ if c.stopped => Stage::Stopped,
        _ => Stage::Running,
    }
}

/// Pauses or resumes a task on the listed sources, or on all sources if the list is empty.
pub(super) fn set_stage(state: &mut State, c: &raft::SetStage) -> Result<Outcome, Incompatible> {
    let unknown = Incompatible::UnknownValue { field: "stage", value: c.stage };
    let stage = Stage::try_from(c.stage).map_err(|_| unknown)?;
    if !matches!(stage, Stage::Running | Stage::Paused) {
        return Ok(refused(
            code::STAGE_INVALID,
            format!("a subtask can't be asked to be {}", stage.as_str_name()),
        ));
    }
    let task = match state.subtasks_mut(&c.task, &c.sources) {
        Ok(task) => task,
        Err(outcome) => return Ok(outcome),
    };

    let mut changed = false;
    for (source, subtask) in task {
        if !c.sources.is_empty() && !c.sources.contains(source) {
            continue;
        }
        // A subtask that was never started cannot be paused.
        if stage == Stage::Paused && subtask.desired == Stage::Stopped {
            continue;
        }

        // A running subtask is resumed too: it may have stopped with an error.
        changed |= subtask.desired != stage || stage == Stage::Running || subtask.hold != raft::Hold::None;
        subtask.set_desired(stage);
        if stage == Stage::Running {
            subtask.resume_serial += 1;
            subtask.safe_mode_until = subtask.safe_mode_until.max(c.safe_mode_until);
        }
    }
    Ok(done(changed, 0))
}

/// Sets or clears the load throttle on the listed sources, or on all sources if the list is empty.
pub(super) fn set_load_limit(state: &mut State, c: &raft::SetLoadLimit) -> Outcome {
    let task = match state.subtasks_mut(&c.task, &c.sources) {
        Ok(task) => task,
        Err(outcome) => return outcome,
    };

    let mut changed = false;
    for (_, subtask) in task.iter_mut().filter(|(id, _)| c.sources.is_empty() || c.sources.contains(id)) {
        changed |= subtask.load_limit != c.limit;
        subtask.load_limit = c.limit;
    }
    done(changed, 0)
}

/// Removes a task from the listed sources, or from all sources if the list is empty. With `forget`, the next
/// start deletes the meta rows on the target.
pub(super) fn remove_subtasks(state: &mut State, c: &raft::RemoveSubtasks) -> Outcome {
    let Some(task) = state.tasks.get_mut(&c.task) else { return done(false, 0) };

    let before = task.subtasks.len();
    let meta_to_remove = &mut state.meta_to_remove;
    task.subtasks.retain(|source, subtask| {
        let stays = !c.sources.is_empty() && !c.sources.contains(source);
        // Without meta rows on the target there is nothing to remove.
        if c.forget && !stays && subtask.meta != MetaStage::MetaNone {
            meta_to_remove.insert((c.task.clone(), source.clone()));
        }
        stays
    });
    let changed = task.subtasks.len() != before;
    if changed {
        // The remaining sources alone could report equal for a table that the removed source found different, so the
        // diff is discarded.
        task.diff = None;
    }

    grant_turns(task);
    if task.subtasks.is_empty() {
        state.tasks.remove(&c.task);
        // The record of a completed switch outlives the task, so that the task cannot be started again by accident.
        state.cutovers.retain(|task, cutover| *task != c.task || cutover.record.ever_switched);
        if !state.cutovers.contains_key(&c.task) {
            state.unconfirmed_cutovers.remove(&c.task);
        }
    }
    done(changed, 0)
}

/// Records the next step in creating a subtask's meta rows on the target: none, creating, created. Ignores a
/// step already reached. Rejects a skipped step, and a command from an outdated epoch or task revision.
pub(super) fn set_meta(state: &mut State, c: &raft::SetMeta) -> Result<Outcome, Incompatible> {
    let unknown = Incompatible::UnknownValue { field: "meta", value: c.meta };
    let meta = MetaStage::try_from(c.meta).map_err(|_| unknown)?;

    let epoch = state.binding(&c.source_id).map_or(0, |binding| binding.epoch);
    if epoch != c.epoch || epoch == 0 {
        let message = format!("source {} has epoch {epoch}, not {}", c.source_id, c.epoch);
        return Ok(refused(code::INVALID_TRANSITION, message));
    }
    let subtask = state.tasks.get_mut(&c.task).and_then(|t| t.subtasks.get_mut(&c.source_id));
    let Some(subtask) = subtask.filter(|s| s.revision == c.task_revision) else {
        let message =
            format!("task {} with revision {} is not on source {}", c.task, c.task_revision, c.source_id);
        return Ok(refused(code::TASK_NOT_EXIST, message));
    };

    if subtask.meta as i32 >= meta as i32 {
        return Ok(done(false, 0));
    }
    if meta as i32 != subtask.meta as i32 + 1 {
        return Ok(refused(code::INVALID_TRANSITION, "meta rows are created before they exist"));
    }

    subtask.meta = meta;
    if meta == MetaStage::MetaCreating {
        subtask.adopts.clone_from(&c.adopts);
    }
    if meta == MetaStage::MetaCreated {
        // The worker has removed the previous meta rows by this stage, so the request to remove them is fulfilled.
        state.meta_to_remove.remove(&(c.task.clone(), c.source_id.clone()));
    }
    state.record_bound_worker_format(&c.source_id);
    Ok(done(true, 0))
}
