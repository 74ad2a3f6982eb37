//! Leadership transfers.
use std::{cmp::Reverse, collections::BTreeSet};

use futures::{StreamExt as _, stream::FuturesOrdered};
use openraft::{async_runtime::watch::WatchReceiver, raft::VoteRequest};

use crate::{Consensus, Eligibility, Leadership, Machine, MembershipError, network, types::Vote};

impl<M: Machine> Consensus<M> {
    /// Evicts this member from leadership, or cancels the eviction. Either way it votes, and leadership can be
    /// transferred to it.
    pub fn stand_for_election(&self, eligible: bool) {
        self.inner.candidacy.update(|restrictions| restrictions.is_evicted = !eligible);
    }

    /// Returns whether the operator has evicted this member.
    pub fn is_evicted(&self) -> bool {
        self.inner.candidacy.restrictions().is_evicted
    }

    /// Sets whether this member can lead. If this member is the leader, the caller must also transfer the leadership.
    pub fn set_eligibility(&self, eligibility: Eligibility) {
        self.inner.candidacy.update(|restrictions| restrictions.eligibility = eligibility);
    }

    /// Transfers leadership to `to`, or else to the most up-to-date voter that may campaign, and waits
    /// until that member is the leader.
    pub async fn transfer_leader(&self, to: Option<u64>) -> Result<(), MembershipError> {
        self.ensure_running().map_err(MembershipError::Fatal)?;
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let own = self.inner.identity.node_id;
        let replication = match metrics.replication {
            Some(replication) if metrics.current_leader == Some(own) => replication,
            _ => return Err(MembershipError::NotLeader { leader: self.other_leader() }),
        };

        let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
        let mut others: Vec<_> =
            replication.iter().filter(|(id, _)| **id != own && voters.contains(id)).collect();
        others.sort_by_key(|(_, matched)| Reverse(**matched));
        let others: Vec<u64> = others.into_iter().map(|(id, _)| *id).collect();
        let target = match to {
            Some(id) if id != own && voters.contains(&id) => id,
            Some(id) => {
                return Err(MembershipError::Rejected(format!(
                    "member {id:x} is already the leader, or is not a voter"
                )));
            }
            None => self.choose_successor(&others).await.ok_or_else(|| {
                MembershipError::Rejected(
                    "there is no other voter to transfer leadership to, or none responds".into(),
                )
            })?,
        };

        // The transfer must be abandoned at its deadline even if the caller stops waiting, so it runs in its own task.
        let transfer = tokio::spawn(self.clone().run_transfer(metrics.current_term, target));
        match transfer.await.map_err(engine_error)?? {
            Some(leader) if leader == target || (to.is_none() && leader != own) => Ok(()),
            _ => Err(MembershipError::Unknown("the chosen member did not become the leader in time".into())),
        }
    }

    /// Returns the first of `voters` that responds and is not evicted. Falls back to the first that responds, because
    /// an evicted leader is better than none.
    async fn choose_successor(&self, voters: &[u64]) -> Option<u64> {
        let inner = &self.inner;
        let probe = |id| async move {
            let address = inner.channels.address(id)?;
            let hello = network::hello(&inner.identity, &inner.channels, &address, inner.config.peer_timeout);
            hello.await.ok().filter(|hello| hello.node_id == id && !hello.disqualified)
        };

        let mut responses: FuturesOrdered<_> = voters.iter().copied().map(probe).collect();
        let mut fallback = None;
        while let Some(response) = responses.next().await {
            match response {
                Some(hello) if !hello.evicted => return Some(hello.node_id),
                Some(hello) => fallback = fallback.or(Some(hello.node_id)),
                None => {}
            }
        }
        fallback
    }

    /// Transfers the leadership of `term` to `target`. Returns the leader of a later term, or `None` if none is elected
    /// in time.
    async fn run_transfer(self, term: u64, target: u64) -> Result<Option<u64>, MembershipError> {
        self.inner.raft.trigger().transfer_leader(target).await.map_err(engine_error)?;
        if let Some(leader) = self.wait_for_next_leader(term).await {
            return Ok(Some(leader));
        }
        self.abandon_transfer(term, target).await?;
        Ok(self.wait_for_next_leader(term).await)
    }

    /// Waits for the leader of a term after `term`. Two leases are enough for a regular election as well.
    async fn wait_for_next_leader(&self, term: u64) -> Option<u64> {
        let mut leadership = self.leadership();
        let elected = leadership.wait_for(|now: &Leadership| now.term > term && now.leader.is_some());
        match tokio::time::timeout(self.inner.config.election_max * 2, elected).await {
            Ok(Ok(now)) => now.leader.as_ref().map(|leader| leader.id),
            _ => None,
        }
    }

    /// Steps down and starts an election, if this member still leads `term`.
    ///
    /// A leader that has started a transfer rejects all writes until it sees a later term. openraft's own deadline
    /// starts an election only if the leader may campaign, which an evicted leader may not.
    async fn abandon_transfer(&self, term: u64, target: u64) -> Result<(), MembershipError> {
        let raft = &self.inner.raft;
        let (vote, last_log_id) = raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()))
            .await
            .map_err(engine_error)?;
        if vote.leader_id.term != term {
            return Ok(());
        }

        tracing::warn!(term, "the leadership transfer has timed out, starting an election");
        // Voting for the target ends the term. The response is not sent, so the vote counts only if the target
        // requests it, and openraft compares the logs at that time.
        let request = VoteRequest {
            vote: Vote::new(term + 1, target),
            last_log_id,
            leadership_transfer_from: Some(vote),
        };
        raft.vote(request).await.map_err(engine_error)?;

        if !self.inner.candidacy.restrictions().allow_last_resort() {
            return Ok(());
        }
        raft.trigger().elect(true).await.map_err(engine_error)
    }
}

fn engine_error(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Fatal(error.to_string())
}
