//! Membership changes.
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    time::Duration,
};

use openraft::{
    ChangeMembers, Instant,
    alias::InstantOf,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, RaftError},
    metrics::SerdeInstant,
};

use crate::{Consensus, Machine, MembershipError, ReadError, types::TypeConfig};

impl<M: Machine> Consensus<M> {
    /// Returns how long a member may go without acknowledging a heartbeat before it counts as unreachable.
    fn unreachable_timeout(&self) -> Duration {
        self.inner.config.election_max.max(Duration::from_secs(1))
    }

    /// Removes a member permanently; its data directory cannot rejoin. This member must be the leader. It
    /// does not transfer leadership before removing itself.
    ///
    /// The removal of a voter is rejected unless a majority of both the current and the remaining voters is
    /// reachable. Otherwise neither this change nor any later entry could be committed.
    pub async fn remove_member(&self, id: u64) -> Result<(), MembershipError> {
        self.ensure_running().map_err(MembershipError::Fatal)?;
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        if metrics.current_leader != Some(self.inner.identity.node_id) {
            return Err(MembershipError::NotLeader { leader: self.other_leader() });
        }

        let membership = metrics.membership_config.membership();
        if membership.get_node(&id).is_none() {
            return Err(MembershipError::Rejected(format!("there is no member {id:x}")));
        }

        let is_voter = membership.voter_ids().any(|voter| voter == id);
        if is_voter && membership.voter_ids().count() == 1 {
            return Err(MembershipError::Rejected("cannot remove the last voter of the cluster".into()));
        }
        if is_voter {
            let all: BTreeSet<u64> = membership.voter_ids().collect();
            let rest: BTreeSet<u64> = all.iter().copied().filter(|other| *other != id).collect();
            let enough = |up: &BTreeSet<u64>| is_majority(up, &all) && is_majority(up, &rest);
            if !self.wait_for_heartbeat_acks(enough).await? {
                return Err(MembershipError::Rejected(
                    "without this member, the reachable members would have no majority; remove the \
                     unreachable member first"
                        .into(),
                ));
            }
        }

        let ids = BTreeSet::from([id]);
        let change =
            if is_voter { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        let removing = async { self.inner.raft.change_membership(change, false).await.map(drop) };
        self.run_membership_change(removing).await
    }

    /// Returns whether the set of members that acknowledge a heartbeat satisfies `enough` within
    /// [`Self::unreachable_timeout`]. Only heartbeats sent after this call count, because a member may have
    /// died since an earlier one.
    async fn wait_for_heartbeat_acks(
        &self,
        enough: impl Fn(&BTreeSet<u64>) -> bool,
    ) -> Result<bool, MembershipError> {
        let own = self.inner.identity.node_id;
        let now = InstantOf::<TypeConfig>::now();
        let mut watch = self.inner.raft.metrics();
        let heard = async {
            loop {
                let metrics = watch.borrow_watched().clone();
                let acked = match metrics.heartbeat {
                    Some(acked) if metrics.current_leader == Some(own) => acked,
                    _ => return Err(MembershipError::NotLeader { leader: self.other_leader() }),
                };
                let fresh = acked.iter().filter(|(_, at)| at.is_some_and(|at| *at >= now)).map(|(id, _)| *id);
                if enough(&fresh.chain([own]).collect()) {
                    return Ok(true);
                }
                if watch.changed().await.is_err() {
                    return Err(MembershipError::Fatal("the consensus engine has stopped".into()));
                }
            }
        };
        tokio::time::timeout(self.unreachable_timeout(), heard).await.unwrap_or(Ok(false))
    }

    /// Returns the ids of this leader and of the members that have recently acknowledged its heartbeats, or
    /// an empty set on a follower. Waits up to `timeout` for members that have not acknowledged any yet.
    pub async fn reachable_members(&self, timeout: Duration) -> BTreeSet<u64> {
        let own = self.inner.identity.node_id;
        let watch = self.inner.raft.metrics();
        // The time since each member's last acknowledgement, if it has sent any.
        let silences = || {
            let metrics = watch.borrow_watched().clone();
            if metrics.current_leader != Some(own) {
                return BTreeMap::new();
            }
            let acked = metrics.heartbeat.unwrap_or_default();
            let silence = |id, at: Option<SerdeInstant<InstantOf<TypeConfig>>>| {
                if id == own { Some(Duration::ZERO) } else { at.map(|at| at.elapsed()) }
            };
            acked.into_iter().map(|(id, at)| (id, silence(id, at))).collect::<BTreeMap<_, _>>()
        };

        let mut changes = self.inner.raft.metrics();
        let all_heard = async {
            // An error means that the engine has stopped, so no more acknowledgements will arrive.
            while silences().values().any(Option::is_none) && changes.changed().await.is_ok() {}
        };
        // After the timeout, the silent members are simply missing from the result.
        let _ = tokio::time::timeout(timeout, all_heard).await;

        let heard =
            |silence: &Option<Duration>| silence.is_some_and(|silence| silence < self.unreachable_timeout());
        silences().into_iter().filter(|(_, silence)| heard(silence)).map(|(id, _)| id).collect()
    }

    /// Runs a membership change with a timeout, and translates openraft's errors.
    async fn run_membership_change(
        &self,
        change: impl Future<Output = Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
    ) -> Result<(), MembershipError> {
        // openraft rejects the change until this leader has committed an entry of its own term. The read barrier waits
        // for that entry.
        self.read_barrier().await.map_err(|error| match error {
            ReadError::NotLeader { leader } => MembershipError::NotLeader { leader },
            ReadError::NoQuorum(reason) => MembershipError::Unknown(reason),
            ReadError::Fatal(reason) => MembershipError::Fatal(reason),
        })?;

        match tokio::time::timeout(self.inner.config.request_timeout, change).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(MembershipError::NotLeader { leader: self.other_leader() })
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
                Err(MembershipError::Rejected(error.to_string()))
            }
            Ok(Err(error)) => Err(MembershipError::Unknown(error.to_string())),
            Err(_) => Err(MembershipError::Unknown("the membership change timed out".into())),
        }
    }
}

fn is_majority(up: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    up.intersection(voters).count() * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_more_than_half_of_the_voters() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        assert!(is_majority(&set(&[1]), &set(&[1])));
        assert!(!is_majority(&set(&[1]), &set(&[1, 2])));
        assert!(is_majority(&set(&[1, 2, 9]), &set(&[1, 2, 3])));
        assert!(!is_majority(&set(&[1, 8, 9]), &set(&[1, 2, 3])), "non-voters do not count");
    }
}
