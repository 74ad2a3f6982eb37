//! Replaces a leader whose process has exited, without waiting for its lease to expire.
//!
//! Each follower checks the leader's address itself, and ends only its own lease. An election therefore needs a
//! majority that has seen the exit, and one follower behind a rejecting firewall cannot depose a working leader.
use std::{sync::Arc, time::Duration};

use dm_net::is_connection_refused;
use futures::future::join_all;
use openraft::{Raft, errors::Fatal, raft::TransferLeaderRequest};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tonic::Status;

use crate::{
    ConsensusConfig, Machine,
    candidacy::Candidacy,
    identity::Identity,
    network::{Channels, hello},
    state::AppliedState,
    types::{TypeConfig, Vote},
};

/// Limits the probes of the leader's address. Several are needed: an exiting process closes its sockets one at a time,
/// so the first probes may be reset instead of refused.
const MAX_PROBES: u32 = 6;
const PROBE_INTERVAL: Duration = Duration::from_millis(3);
/// The length of a voter's turn to start an election. A turn must cover a pre-vote, and the difference between the
/// moments at which two followers notice the exit.
const ROUND_TRIPS_PER_TURN: u32 = 3;
/// The shortest turn. Even if a round trip takes only microseconds, the voters need time to be scheduled.
const MIN_TURN: Duration = Duration::from_millis(40);

/// Watches for the exit of the leader that this member follows.
pub(crate) struct LeaderExitWatch<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    pub config: ConsensusConfig,
    pub candidacy: Arc<Candidacy>,
    /// Notified when any peer's connection to this member closes.
    pub closed: Arc<Notify>,
}

impl<M: Machine> LeaderExitWatch<M> {
    /// Checks the leader after each closed connection, until the future is dropped.
    pub(crate) async fn run(self) -> ! {
        loop {
            self.closed.notified().await;
            if self.replace_exited_leader().await.is_err() {
                // The engine has stopped, and the task that watches its metrics reports that.
                std::future::pending::<!>().await;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn replace_exited_leader(&self) -> Result<(), Fatal<TypeConfig>> {
        let vote = self.vote().await?;
        let leader = vote.leader_id.voted_for;
        let is_following = vote.committed
            && leader != self.identity.node_id
            && self.identity.has_leader_contact(self.config.election_max);
        if !is_following || !self.has_exited(leader).await {
            return Ok(());
        }

        tracing::warn!(term = vote.leader_id.term, "the leader refuses connections, ending its lease");
        // openraft ends a lease only for a leadership transfer. So this member handles a transfer from the leader to
        // itself, the leader, which ends the lease and has no other effect.
        match self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await? {
            Ok(()) => self.campaign(vote).await,
            Err(error) => {
                tracing::warn!(%error, "cannot end the leader's lease");
                Ok(())
            }
        }
    }

    /// Returns whether the address of `member` refuses connections. One refusal is not enough, because a channel can
    /// return the error of an earlier connection attempt.
    async fn has_exited(&self, member: u64) -> bool {
        let mut was_refused = false;
        for _ in 0..MAX_PROBES {
            match self.probe(member).await {
                Ok(()) => return false,
                Err(status) if !is_connection_refused(&status) => sleep(PROBE_INTERVAL).await,
                Err(_) if was_refused => return true,
                Err(_) => was_refused = true,
            }
        }
        false
    }

    /// Takes turns with the other voters to start an election, until a later vote replaces `exited` or the lease would
    /// have expired. The regular timers continue from there.
    async fn campaign(&self, exited: Vote) -> Result<(), Fatal<TypeConfig>> {
        let own = self.identity.node_id;
        let started = Instant::now();
        let others = self.raft.voter_ids().filter(|id| ![own, exited.leader_id.voted_for].contains(id));
        // The probes also open the connections for the votes.
        let probes = others.map(|id| async move { (id, self.probe(id).await.is_ok(), started.elapsed()) });

        // The voters that respond take turns in the order of their ids.
        let mut rank = 0;
        let mut voters = 1;
        let mut turn = MIN_TURN;
        for (id, responds, round_trip) in join_all(probes).await {
            if !responds {
                continue;
            }
            if id < own {
                rank += 1;
            }
            voters += 1;
            turn = turn.max(round_trip * ROUND_TRIPS_PER_TURN);
        }

        sleep(turn * rank).await;
        while started.elapsed() < self.config.election_max
            && self.candidacy.restrictions().allow_election()
            && self.vote().await? == exited
        {
            self.raft.trigger().elect(true).await?;
            sleep(turn * voters).await;
        }
        Ok(())
    }

    async fn probe(&self, member: u64) -> Result<(), Status> {
        let address =
            self.channels.address(member).ok_or_else(|| Status::not_found("the member was removed"))?;
        hello(&self.identity, &self.channels, &address, self.config.heartbeat_timeout()).await.map(drop)
    }

    async fn vote(&self) -> Result<Vote, Fatal<TypeConfig>> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await
    }
}
