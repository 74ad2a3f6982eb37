//! What a subtask's attempts have done to the ownership of its target.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use dm_target::{Attachment, TargetSpec};
use parking_lot::{Mutex, MutexGuard};

#[derive(Default)]
struct State {
    /// Highest epoch under which this process has taken over; 0 = none.
    epoch: u64,
    last: Option<Last>,
    /// The cluster that has taken the target over from this one, and the resume serial under which that was found.
    lost_to: Option<(String, u64)>,
}

/// The newest take-over by this process.
struct Last {
    spec: TargetSpec,
    /// See [`Attachment::closed_in_order`].
    in_order: Arc<AtomicBool>,
}

/// Outlives the attempts: the subtask's actor has it, and each attempt adds to it.
#[derive(Default)]
pub struct TakeOvers(Mutex<State>);

impl TakeOvers {
    /// The target has been taken over: no former owner, and no former attempt of ours, can write any more.
    pub fn add(&self, spec: TargetSpec, attachment: &Attachment) {
        let mut state = self.lock();
        state.epoch = state.epoch.max(spec.epoch);
        state.lost_to = None;
        state.last = Some(Last { spec, in_order: attachment.closed_in_order() });
    }

    /// Highest epoch under which this process has taken over; 0 = none.
    pub fn epoch(&self) -> u64 {
        self.lock().epoch
    }

    /// How to take over the target once more, where a commit of the last attempt may still be on its way there: its connections
    /// were not closed in order.
    pub fn unsettled(&self) -> Option<TargetSpec> {
        let state = self.lock();
        let last = state.last.as_ref().filter(|last| !last.in_order.load(Ordering::Acquire));
        last.map(|last| last.spec.clone())
    }

    /// Nothing was sent since the last take-over, or nobody can be asked about it any more.
    pub fn settle(&self) {
        self.lock().last = None;
    }

    /// Another cluster has taken the target.
    pub fn lose_to(&self, cluster: &str, resume_serial: u64) {
        let mut state = self.lock();
        state.lost_to = Some((cluster.to_owned(), resume_serial));
        // Nothing that is still on its way can be committed any more.
        state.last = None;
    }

    /// The cluster from which the target may be taken back: a person has resumed the task since it was found there. No retry and no
    /// restart is one, or two clusters would take a target from each other for ever.
    pub fn may_take_from(&self, resume_serial: u64) -> Option<String> {
        let state = self.lock();
        let (cluster, serial) = state.lost_to.as_ref()?;
        (resume_serial > *serial).then(|| cluster.clone())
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
        let take_overs = TakeOvers::default();
        take_overs.lose_to("b", 3);
        assert_eq!(take_overs.may_take_from(3), None);
        assert_eq!(take_overs.may_take_from(4).as_deref(), Some("b"));
        // Somebody there has taken it again.
        take_overs.lose_to("b", 4);
        assert_eq!(take_overs.may_take_from(4), None);
    }
}
