//! Tracks the ownership of a subtask's target across attempts.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use dm_target::{Attachment, CommitWitness, TargetSpec};
use parking_lot::{Mutex, MutexGuard};

#[derive(Default)]
struct State {
    /// The highest epoch in which this process has taken over, or 0.
    epoch: u64,
    last: Option<LastTakeover>,
    witness: CommitWitness,
    lost_to: Option<LostTarget>,
}

/// Another cluster's takeover of the target.
struct LostTarget {
    cluster: String,
    /// The subtask's resume serial when the takeover was detected.
    resume_serial: u64,
}

struct LastTakeover {
    spec: TargetSpec,
    /// See [`Attachment::closed_gracefully`].
    closed_gracefully: Arc<AtomicBool>,
}

/// The takeovers of a subtask. The actor owns the history, and each attempt adds to it.
#[derive(Default)]
pub(super) struct TakeoverHistory(Mutex<State>);

impl TakeoverHistory {
    /// Records a successful takeover, which has fenced all previous workers and attempts. Clears any record
    /// that another cluster had taken over.
    pub(super) fn add(&self, spec: TargetSpec, attachment: &Attachment) {
        let mut state = self.lock();
        state.epoch = state.epoch.max(spec.epoch);
        state.lost_to = None;
        state.last = Some(LastTakeover { spec, closed_gracefully: attachment.closed_gracefully() });
    }

    /// Returns the record of the commits that the target has acknowledged to this process.
    pub(super) fn witness(&self) -> CommitWitness {
        self.lock().witness.clone()
    }

    /// Forgets the acknowledged commits. The lane rows count from 0 again after the checkpoint is removed, which the next
    /// takeover would otherwise mistake for a restored backup.
    pub(super) fn forget_commits(&self) {
        self.lock().witness = CommitWitness::default();
    }

    /// Returns the highest epoch in which this process has taken over, or 0.
    pub(super) fn epoch(&self) -> u64 {
        self.lock().epoch
    }

    /// Returns the parameters of the last takeover if its connections were not closed gracefully. A commit
    /// may then still be in flight, and another takeover must fence it.
    pub(super) fn unsettled(&self) -> Option<TargetSpec> {
        let state = self.lock();
        let last = state.last.as_ref().filter(|last| !last.closed_gracefully.load(Ordering::Acquire));
        last.map(|last| last.spec.clone())
    }

    /// Records that no further fencing is needed, because nothing was sent since the last takeover or the
    /// worker has given up.
    pub(super) fn settle(&self) {
        self.lock().last = None;
    }

    /// Records that another cluster has taken over the target, so this worker has nothing left to fence. Only
    /// a resume after `resume_serial` permits taking the target back.
    pub(super) fn record_lost_to(&self, cluster: &str, resume_serial: u64) {
        let mut state = self.lock();
        state.lost_to = Some(LostTarget { cluster: cluster.to_owned(), resume_serial });
        // That takeover has fenced every commit in flight.
        state.last = None;
    }

    /// Returns the cluster from which the target may be taken back, if the operator has resumed the task
    /// since it was lost. Retries and restarts do not count, or two clusters would keep taking the target
    /// from each other.
    pub(super) fn reclaimable_cluster(&self, resume_serial: u64) -> Option<String> {
        let state = self.lock();
        let lost = state.lost_to.as_ref()?;
        if resume_serial > lost.resume_serial { Some(lost.cluster.clone()) } else { None }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_taken_back_only_after_a_resume() {
        let take_overs = TakeoverHistory::default();
        take_overs.record_lost_to("b", 3);
        assert_eq!(take_overs.reclaimable_cluster(3), None);
        assert_eq!(take_overs.reclaimable_cluster(4).as_deref(), Some("b"));
        // The other cluster takes the target again.
        take_overs.record_lost_to("b", 4);
        assert_eq!(take_overs.reclaimable_cluster(4), None);
    }
}
