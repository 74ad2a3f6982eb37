//! Schedules heartbeats and elections. Safety does not depend on these timers: openraft checks every vote and
//! lease itself.
//!
//! openraft's own timers stay enabled, but are not sufficient. Its heartbeat timeout equals the heartbeat
//! interval. It also starts an election at a random time after the lease, and that range must be long
//! compared with a round trip and two syncs, or votes are split. Here the voters take turns instead.
use std::{sync::Arc, time::Duration};

use openraft::{Instant as _, Raft, errors::Fatal};
use tokio::time::{Instant, sleep};

use crate::{
    ConsensusConfig, Machine, candidacy::Candidacy, identity::Identity, state::AppliedState,
    types::TypeConfig,
};

/// An evicted member campaigns after this many leases without a leader.
const LAST_RESORT_LEASES: u32 = 5;

/// The timers of one member.
pub(crate) struct Timers<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub identity: Arc<Identity>,
    pub config: ConsensusConfig,
    pub candidacy: Arc<Candidacy>,
}

impl<M: Machine> Timers<M> {
    /// Triggers heartbeats and elections until the future is dropped.
    pub(crate) async fn run(self) -> ! {
        let mut last_election = None;
        // `step` fails only if the engine has stopped. The task that watches the metrics reports that, so the error is
        // ignored here.
        while let Ok(pause) = self.step(&mut last_election).await {
            sleep(pause.min(self.config.heartbeat)).await;
        }
        std::future::pending().await
    }

    /// Sends a heartbeat or starts an election if one is due, and returns the time until the next step.
    /// `last_election` is when this member last stood for election.
    async fn step(&self, last_election: &mut Option<Instant>) -> Result<Duration, Fatal<TypeConfig>> {
        let config = &self.config;
        let own = *self.raft.node_id();
        let (vote, since_vote) = self
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified().map(|at| at.elapsed())))
            .await?;
        let since_vote = since_vote.unwrap_or_default();
        let mut voters: Vec<u64> = self.raft.voter_ids().collect();
        let alone = voters.iter().all(|id| *id == own);

        if let Ok(leader) = self.raft.as_leader() {
            if let Some(at) = leader.last_quorum_acked() {
                self.identity.record_majority(at.elapsed());
            }
            self.raft.trigger().heartbeat().await?;
            return Ok(config.heartbeat);
        }

        // The previous leader or candidate is probably down, so its turn comes last.
        voters.sort_by_key(|id| (*id == vote.leader_id.voted_for, *id));
        let rank = voters.iter().position(|id| *id == own);
        let restrictions = self.candidacy.restrictions();
        let is_last_resort =
            restrictions.allow_last_resort() && since_vote > config.election_max * LAST_RESORT_LEASES;
        let may_campaign = is_last_resort || (!alone && restrictions.allow_election());
        let rank = match rank {
            Some(rank) if may_campaign => rank,
            _ => return Ok(config.heartbeat),
        };

        // A turn is long enough for the request for votes to reach the next voter.
        let turns = |count: usize| config.heartbeat * 2 * u32::try_from(count).unwrap_or(u32::MAX);
        // Another follower may have received the last heartbeat slightly later, and rejects votes until its
        // own lease expires. So this member waits a little longer than the lease.
        let lease = config.election_max + config.heartbeat / 3;
        let election_timeout = if vote.committed { lease } else { config.election_min };
        let own_turn = election_timeout + turns(rank);
        let retry_delay = turns(voters.len() - 1).max(config.election_min);
        let wait = own_turn.saturating_sub(since_vote);
        let wait = last_election.map_or(wait, |at| wait.max(retry_delay.saturating_sub(at.elapsed())));
        if !wait.is_zero() {
            return Ok(wait);
        }

        *last_election = Some(Instant::now());
        self.raft.trigger().elect(true).await?;
        Ok(config.heartbeat)
    }
}
