//! The condition of the workers, as the scheduler needs it.
use std::collections::{BTreeMap, BTreeSet};

/// Input of the scheduler beside the state. It has no times: the leader has turned them into conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    /// By worker name; a registered worker that is absent is [`Condition::Unknown`].
    pub workers: BTreeMap<String, WorkerLiveness>,
    /// By source id: epoch of the binding, and the higher epoch that its worker has found at a target.
    pub epochs_found: BTreeMap<String, (u64, u64)>,
    /// Sources that have moved too often recently, or whose binding an operation is changing: the scheduler does not bind them.
    pub not_movable: BTreeSet<String>,
}

/// Condition of the process with this incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerLiveness {
    /// The process.
    pub incarnation: u64,
    /// Its condition.
    pub condition: Condition,
    /// The checkpoint format that it has told; 0 = none yet.
    pub checkpoint_format: u32,
}

/// What the leader takes a worker process for. A mistake costs time and never rows: the fence at the target keeps a former owner out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It has not reported to this leader yet. It keeps its sources, and gets no others.
    Unknown,
    /// Has a session and was heard within the lease.
    Live,
    /// Has a session and is about to leave. It keeps its sources, and gets no others.
    Leaving,
    /// Has released all sources and is about to exit.
    Released,
    /// Its process is gone, or it was silent for a lease.
    Dead,
}

impl Liveness {
    /// Condition of a worker process; another incarnation than the one observed is unknown.
    pub fn condition(&self, worker: &str, incarnation: u64) -> Condition {
        match self.workers.get(worker) {
            Some(w) if w.incarnation == incarnation => w.condition,
            _ => Condition::Unknown,
        }
    }
}
