//! Remembers the commits that the target has acknowledged, so that a target which has lost some is noticed.
//!
//! A restored backup can take the target back in time without closing a connection. A lane's own `seq` does not show
//! that if the lost commits are those of other lanes, and its next request would store a `low` that includes them.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use crate::{
    literal::text_literal,
    meta_rows::LaneRow,
    names::{MetaNames, stream_of},
    spec::TargetSpec,
};

/// The `seq` of lane rows, by their stream and lane.
pub(crate) type LaneSeqs = BTreeMap<(u32, i32), u64>;

/// The highest `seq` that each lane row is known to have had. The attachments of one subtask share it.
#[derive(Debug, Clone, Default)]
pub struct CommitWitness(Arc<Mutex<LaneSeqs>>);

impl CommitWitness {
    /// Records a commit. The caller must do so before anything else can learn of the commit.
    pub(crate) fn record(&self, spec: &TargetSpec, lane: i32, seq: u64) {
        self.0.lock().insert((stream_of(spec, lane), lane), seq);
    }

    pub(crate) fn seqs(&self) -> LaneSeqs {
        self.0.lock().clone()
    }

    /// Starts again from the rows that a takeover has read, and returns whether one of them has gone back.
    pub(crate) fn reset(&self, found: &[LaneRow]) -> bool {
        let current: LaneSeqs = found.iter().map(|row| ((row.stream, row.lane), row.seq)).collect();
        let known = std::mem::replace(&mut *self.0.lock(), current.clone());
        current.iter().any(|(lane, seq)| known.get(lane).is_some_and(|known| known > seq))
    }
}

/// Returns a query that fails with error 1242 if the target lacks one of the `known` commits that are not `checked`, or
/// `None` if there are no such commits. A plain SELECT locks no row.
///
/// A lane that passes its own fence has its previous request on the target, and therefore all that this request has
/// checked. While only one lane writes, it needs no query.
pub(crate) fn lost_commits_guard(
    spec: &TargetSpec,
    names: &MetaNames,
    known: &LaneSeqs,
    checked: &LaneSeqs,
) -> Option<String> {
    let mut is_behind = Vec::new();
    for (key @ (stream, lane), seq) in known {
        if checked.get(key) != Some(seq) {
            is_behind.push(format!("(`stream` = {stream} AND `lane` = {lane} AND `seq` < {seq})"));
        }
    }
    if is_behind.is_empty() || spec.breaks_other_lanes() {
        return None;
    }
    Some(format!(
        "SELECT (SELECT 1 UNION ALL SELECT 1 FROM {} WHERE `source_id` = {} AND ({}))",
        names.lane,
        text_literal(&spec.source_id),
        is_behind.join(" OR ")
    ))
}
