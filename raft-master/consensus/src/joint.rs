//! Finishes a change of the voters that was cut in two.
//!
//! Such a change takes two entries: the joint membership of the former and the new voters, then the new ones alone. Whoever asked for it
//! writes the second, and may be gone by then, with its leader or its deadline. Until then every commit needs a majority of both sets.
use std::{collections::BTreeSet, time::Duration};

use openraft::{ChangeMembers, Raft, async_runtime::watch::WatchReceiver};

use crate::{
    Machine,
    state::AppliedState,
    types::{LogId, TypeConfig},
};

/// Writes the second entry where this member leads and has seen the first one applied twice, `patience` apart: a caller that is still
/// there writes it at once, and would be refused if it came second. Runs until it is dropped.
pub async fn finish<M: Machine>(raft: Raft<TypeConfig, AppliedState<M>>, patience: Duration) {
    let mut seen = None;
    loop {
        tokio::time::sleep(patience).await;
        let joint = applied_joint(&raft);
        if joint.is_some() && joint == seen && raft.as_leader().is_ok() {
            // Any change of a joint membership leads to its new voters. Former ones don't stay as learners, as with `remove_member`.
            let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
            match tokio::time::timeout(patience * 4, raft.change_membership(nothing, false)).await {
                Ok(Ok(_)) => tracing::info!("a change of the members that was cut off is finished"),
                Ok(Err(error)) => tracing::warn!(%error, "a change of the members is not finished yet"),
                Err(_) => tracing::warn!("no majority confirms the end of a change of the members yet"),
            }
        }
        seen = joint;
    }
}

/// The entry of the newest membership, if that is joint and applied.
fn applied_joint<M: Machine>(raft: &Raft<TypeConfig, AppliedState<M>>) -> Option<LogId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let entry = *metrics.membership_config.log_id();
    let joint = metrics.membership_config.membership().get_joint_config().len() > 1;
    entry.filter(|_| joint && entry <= metrics.last_applied)
}
