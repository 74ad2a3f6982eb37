//! Completes an interrupted change of the voters.
//!
//! Earlier releases change the voters with two log entries: the joint membership of the old and new voters, then the
//! new voters alone. The requester writes the second entry, but may have timed out or lost its leader by then. Until
//! that entry is written, every commit needs a majority of both sets.
use std::{collections::BTreeSet, time::Duration};

use openraft::{ChangeMembers, Raft, async_runtime::watch::WatchReceiver};

use crate::{
    Machine,
    state::AppliedState,
    types::{LogId, TypeConfig},
};

/// Completes an interrupted change of the voters if this member is the leader and sees the same joint
/// membership applied in two checks, `interval` apart. The delay lets a live requester complete the change
/// itself; it would be rejected if it came second. Runs until it is dropped.
pub(crate) async fn complete_interrupted_changes<M: Machine>(
    raft: Raft<TypeConfig, AppliedState<M>>,
    interval: Duration,
) {
    let mut seen = None;
    loop {
        tokio::time::sleep(interval).await;
        let joint = applied_joint(&raft);
        if joint.is_some() && joint == seen && raft.as_leader().is_ok() {
            // Any change of voters turns a joint membership into its new voters. As in `remove_member`, removed
            // voters do not stay as learners.
            let empty_change = ChangeMembers::AddVoterIds(BTreeSet::new());
            match tokio::time::timeout(interval * 4, raft.change_membership(empty_change, false)).await {
                Ok(Ok(_)) => tracing::info!("completed an interrupted membership change"),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot complete an interrupted membership change; retrying")
                }
                Err(_) => tracing::warn!(
                    "timed out waiting for a majority to complete a membership change; retrying"
                ),
            }
        }
        seen = joint;
    }
}

/// Returns the log id of the newest membership if it is joint and has been applied.
fn applied_joint<M: Machine>(raft: &Raft<TypeConfig, AppliedState<M>>) -> Option<LogId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let entry = *metrics.membership_config.log_id();
    let is_joint = metrics.membership_config.membership().get_joint_config().len() > 1;
    if is_joint && entry <= metrics.last_applied { entry } else { None }
}
