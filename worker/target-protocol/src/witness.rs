//! Remembers the commits that the target has acknowledged, so that a target which has lost some is noticed.
//!
//! A restored backup can take the target back in time without closing a connection. A lane's own `seq` does not show
//! that if the lost commits are those of other lanes, and its next request would store a `low` that includes them.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

/// The `seq` of lane rows, by their stream and lane.
pub(crate) type LaneSeqs = BTreeMap<(u32, i32), u64>;

/// The highest `seq` that each lane row is known to have had. The attachments of one subtask share it.
#[derive(Debug, Clone, Default)]
pub struct CommitWitness(Arc<Mutex<LaneSeqs>>);

impl CommitWitness {
    /// Records a commit. The caller must do so before anything else can learn of the commit.
    pub(crate) fn record(&self, stream: u32, lane: i32, seq: u64) {
        self.0.lock().insert((stream, lane), seq);
    }

    pub(crate) fn seqs(&self) -> LaneSeqs {
        self.0.lock().clone()
    }

    /// Starts again from the rows that a takeover has read. Returns whether a row has a lower `seq` than it is known to
    /// have had, which means that the target has lost commits.
    pub(crate) fn reset(&self, current: LaneSeqs) -> bool {
        let known = std::mem::replace(&mut *self.0.lock(), current.clone());
        current.iter().any(|(lane, seq)| known.get(lane).is_some_and(|known| known > seq))
    }
}
