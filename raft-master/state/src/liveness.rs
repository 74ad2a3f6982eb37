//! The condition of the workers, as the scheduler needs it.
use std::collections::{BTreeMap, BTreeSet};

/// The scheduler's input in addition to the state. It contains no times: the leader has already turned them
/// into conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    /// By worker name; a registered worker that is absent is [`Condition::Unknown`].
    pub workers: BTreeMap<String, WorkerLiveness>,
    /// By source id: the epoch of the binding, and the higher epoch that its worker found on a target.
    pub epochs_found: BTreeMap<String, (u64, u64)>,
    /// Sources that have moved too often recently, or whose binding an operation is changing: the scheduler does not bind them.
    pub not_movable: BTreeSet<String>,
    /// By source id: the workers that are known to lack access to the source or to one of its targets.
    pub without_access: BTreeMap<String, BTreeSet<String>>,
    /// By source id: the workers that lack a credential of the source or of its tasks. They never get the source.
    pub without_credentials: BTreeMap<String, BTreeSet<String>>,
}

/// Condition of the process with this incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerLiveness {
    /// Identifies the worker process.
    pub incarnation: u64,
    /// The condition of the process.
    pub condition: Condition,
    /// The checkpoint format that the process has reported, or 0 if it has not reported yet.
    pub checkpoint_format: u32,
}

/// The leader's view of a worker process. A wrong view costs time but never data, because the fence on the
/// target rejects a previous owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The worker has not reported to this leader yet. It keeps its sources and gets no new ones.
    Unknown,
    /// The worker has a session and has reported within the lease.
    Live,
    /// The worker has a session and is shutting down. It keeps its sources and gets no new ones.
    Leaving,
    /// The worker has released all its sources and is about to exit.
    Released,
    /// The worker's process is gone, or its lease has expired.
    Dead,
}

impl Liveness {
    /// Returns whether `worker` lacks a credential that the worker of the source needs.
    pub fn lacks_credentials(&self, source_id: &str, worker: &str) -> bool {
        self.without_credentials.get(source_id).is_some_and(|workers| workers.contains(worker))
    }

    /// Returns the liveness or shutdown state of a worker process, or `Unknown` unless `incarnation` is the
    /// process that is currently tracked.
    pub fn condition(&self, worker: &str, incarnation: u64) -> Condition {
        match self.workers.get(worker) {
            Some(w) if w.incarnation == incarnation => w.condition,
            _ => Condition::Unknown,
        }
    }
}
