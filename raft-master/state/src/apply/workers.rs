//! Commands about workers.
use dm_proto::raft::{self, Outcome};

use crate::{
    outcome::{code, done, refused},
    state::{State, Worker},
};

/// Registers a worker process, replacing a previous process with the same name.
pub(super) fn register_worker(state: &mut State, c: &raft::RegisterWorker) -> Outcome {
    if c.name.is_empty() || c.address.is_empty() || c.incarnation == 0 {
        return refused(
            code::INVALID_TRANSITION,
            "a worker registers with a name, an address and an incarnation",
        );
    }

    // A new process may run a different version, so it does not inherit the format.
    let same_process = state.workers.get(&c.name).filter(|w| w.incarnation == c.incarnation);
    let checkpoint_format = same_process.map_or(0, |w| w.checkpoint_format);
    let worker = Worker { address: c.address.clone(), incarnation: c.incarnation, checkpoint_format };
    if state.workers.get(&c.name) == Some(&worker) {
        return done(false, 0);
    }

    if let Some((other, _)) =
        state.workers.iter().find(|(n, w)| **n != c.name && w.incarnation == c.incarnation)
    {
        return refused(code::WORKER_EXISTS, format!("this process has registered as dm-worker {other}"));
    }
    state.workers.insert(c.name.clone(), worker);
    done(true, 0)
}

/// Raises the recorded checkpoint format of a worker process, and of its subtasks that have meta rows.
/// Ignores a lower format, and a process that is no longer registered.
pub(super) fn set_worker_format(state: &mut State, c: &raft::SetWorkerFormat) -> Outcome {
    let process =
        state.workers.get_mut(&c.name).filter(|w| w.incarnation == c.incarnation && c.incarnation != 0);
    let Some(worker) = process.filter(|w| w.checkpoint_format < c.checkpoint_format) else {
        return done(false, 0);
    };

    worker.checkpoint_format = c.checkpoint_format;
    // The worker may already have sources that were bound before the cluster recorded formats, so the format is also
    // recorded for their subtasks.
    let sources: Vec<String> = state.sources_of(&c.name).map(|(id, _)| id.clone()).collect();
    for source_id in &sources {
        state.record_bound_worker_format(source_id);
    }
    done(true, 0)
}

/// Records that a worker process has left, and unbinds its sources. The worker stays registered.
pub(super) fn worker_gone(state: &mut State, c: &raft::WorkerGone) -> Outcome {
    let Some(worker) = state.workers.get_mut(&c.name) else { return done(false, 0) };
    if worker.incarnation != c.incarnation || c.incarnation == 0 {
        return done(false, 0);
    }

    worker.incarnation = 0;
    for source in state.sources.values_mut() {
        if source.binding.as_ref().is_some_and(|b| b.worker == c.name && b.incarnation == c.incarnation) {
            source.binding = None;
        }
    }
    done(true, 0)
}

/// Unregisters a worker and unbinds its sources. The proposer must check that it is offline; the command is
/// rejected only if it names a process and another has registered since.
pub(super) fn remove_worker(state: &mut State, c: &raft::RemoveWorker) -> Outcome {
    let Some(worker) = state.workers.get(&c.name) else { return done(false, 0) };
    // A worker that has left since the command was proposed is still offline. A restarted worker is not.
    if c.incarnation != 0 && ![0, c.incarnation].contains(&worker.incarnation) {
        let message = format!("dm-worker with name {} is online again", c.name);
        return refused(code::WORKER_ONLINE, message);
    }

    for source in state.sources.values_mut() {
        if source.binding.as_ref().is_some_and(|b| b.worker == c.name) {
            source.binding = None;
        }
    }
    state.workers.remove(&c.name);
    done(true, 0)
}
