//! The scheduler: it binds sources to live workers.
use std::collections::BTreeMap;

use dm_proto::raft::{Bind, Unbind, WorkerGone, command::Body};

use crate::{
    liveness::{Condition, Liveness},
    state::{Source, State},
};

/// Returns the scheduling commands to propose, if any. Each source is bound to the live worker with the
/// fewest sources among those that support its checkpoint format and have its credentials. A bound source stays until its
/// worker dies, leaves, restarts or lacks a credential.
///
/// The caller adds its time to the commands, and calls again after they are applied.
pub fn plan(state: &State, liveness: &Liveness) -> Vec<Body> {
    let mut commands = Vec::new();
    for (name, worker) in &state.workers {
        if worker.incarnation != 0 && liveness.condition(name, worker.incarnation) == Condition::Released {
            let gone = WorkerGone { name: name.clone(), incarnation: worker.incarnation };
            commands.push(Body::WorkerGone(gone));
        } else {
            commands.extend(format_to_record(state, liveness, name));
        }
    }

    // A worker whose format is about to be recorded may be the least loaded, so assign sources only
    // afterwards.
    if commands.iter().any(|command| matches!(command, Body::SetWorkerFormat(_))) {
        return commands;
    }

    let mut load = live_load(state, liveness);
    for (source_id, source) in &state.sources {
        if liveness.not_movable.contains(source_id) {
            continue;
        }
        if let Some(command) = schedule_source(state, liveness, source_id, source, &mut load) {
            commands.push(command);
        }
    }
    commands
}

/// Returns the command that records the worker's reported checkpoint format, if one is needed.
fn format_to_record(state: &State, liveness: &Liveness, worker: &str) -> Option<Body> {
    let reported = liveness.workers.get(worker)?;
    state.format_to_record(worker, reported.incarnation, reported.checkpoint_format)
}

/// Returns a worker's condition for scheduling. A live process counts as unknown, and gets no source, until
/// its checkpoint format is recorded.
fn scheduling_condition(state: &State, liveness: &Liveness, worker: &str, incarnation: u64) -> Condition {
    match liveness.condition(worker, incarnation) {
        Condition::Live if format_to_record(state, liveness, worker).is_some() => Condition::Unknown,
        condition => condition,
    }
}

/// Returns the number of sources bound to each live worker.
fn live_load(state: &State, liveness: &Liveness) -> BTreeMap<String, usize> {
    let mut load: BTreeMap<String, usize> = state
        .workers
        .iter()
        .filter(|(name, w)| {
            w.incarnation != 0
                && scheduling_condition(state, liveness, name, w.incarnation) == Condition::Live
        })
        .map(|(name, _)| (name.clone(), 0))
        .collect();
    for binding in state.sources.values().filter_map(|s| s.binding.as_ref()) {
        if let Some(count) = load.get_mut(&binding.worker) {
            *count += 1;
        }
    }
    load
}

/// Returns the command that binds, rebinds or unbinds a source, if one is needed. Counts a new assignment in
/// `load`.
fn schedule_source(
    state: &State,
    liveness: &Liveness,
    source_id: &str,
    source: &Source,
    load: &mut BTreeMap<String, usize>,
) -> Option<Body> {
    let (expected_epoch, floor) = match &source.binding {
        // Even a paused subtask takes over its target, which a restore drill must never do. So a source stays unbound
        // while its subtasks are held.
        None if state.is_source_held(source_id) => return None,
        None => (0, 0),
        Some(b) => {
            // A worker that has found a newer epoch on a target needs a binding above it.
            let floor = match liveness.epochs_found.get(source_id) {
                Some(&(bound, found)) if bound == b.epoch && found >= b.epoch => found,
                _ => 0,
            };

            // The condition of the worker's registered process; 0 means that it has left.
            let registered = state.workers.get(&b.worker).map_or(0, |w| w.incarnation);
            let condition = match registered {
                0 => Condition::Dead,
                incarnation => scheduling_condition(state, liveness, &b.worker, incarnation),
            };
            match condition {
                // The worker either reports soon, or is declared dead when its lease expires. It keeps the source
                // until then.
                Condition::Unknown => return None,
                Condition::Released => return None, // WorkerGone unbinds first
                // The worker was restarted without a credential, or the source's file has changed.
                Condition::Live if liveness.lacks_credentials(source_id, &b.worker) => {
                    return Some(unbind_command(source_id, b.epoch));
                }
                Condition::Live | Condition::Leaving if registered == b.incarnation && floor == 0 => {
                    return None;
                }
                Condition::Leaving if registered == b.incarnation => return None,
                // The worker was restarted with an earlier version that cannot read the checkpoints. The source is
                // unbound, so that a later call can bind it to another worker.
                Condition::Live
                    if !state.worker_supports_format(&b.worker, state.checkpoint_format(source_id)) =>
                {
                    return Some(unbind_command(source_id, b.epoch));
                }
                // The source stays with its worker, which has restarted or needs a higher epoch.
                Condition::Live => return Some(bind_command(state, source_id, &b.worker, b.epoch, floor)),
                Condition::Leaving | Condition::Dead => (b.epoch, floor),
            }
        }
    };

    if load.is_empty() {
        return None;
    }

    let format = state.checkpoint_format(source_id);
    let readers = load.iter().filter(|(name, _)| {
        state.worker_supports_format(name, format) && !liveness.lacks_credentials(source_id, name)
    });
    // Workers without access rank last. They are not excluded, because their access may have been repaired since the
    // check.
    let lacks_access =
        |name: &String| liveness.without_access.get(source_id).is_some_and(|workers| workers.contains(name));
    let (worker, _) = readers.min_by_key(|(name, count)| (lacks_access(name), **count, (*name).clone()))?;

    let worker = worker.clone();
    *load.entry(worker.clone()).or_default() += 1;
    Some(bind_command(state, source_id, &worker, expected_epoch, floor))
}

fn unbind_command(source_id: &str, expected_epoch: u64) -> Body {
    Body::Unbind(Unbind { source_id: source_id.to_owned(), expected_epoch })
}

/// Returns the command that binds a source to the worker's registered process, with an epoch above
/// `epoch_floor`. `expected_epoch` is the epoch of the current binding, or 0 if there is none.
fn bind_command(state: &State, source_id: &str, worker: &str, expected_epoch: u64, epoch_floor: u64) -> Body {
    Body::Bind(Bind {
        source_id: source_id.to_owned(),
        worker: worker.to_owned(),
        incarnation: state.workers.get(worker).map_or(0, |w| w.incarnation),
        expected_epoch,
        epoch_floor,
    })
}
