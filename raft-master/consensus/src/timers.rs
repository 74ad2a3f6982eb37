//! When heartbeats are sent and elections begin. Neither decides what is right: the engine checks every vote and lease itself.
//!
//! The engine's own timers stay on, but are not enough. It gives a heartbeat only the time until the next one. And it begins an election
//! at a random time after the lease, which has to be long beside a round trip and two syncs, or votes are split. Here the voters take turns.
use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::{Instant as _, Raft, errors::Fatal};
use tokio::time::{Instant, sleep};

use crate::{ConsensusConfig, Machine, state::AppliedState, types::TypeConfig};

/// The timers of one member.
pub struct Timers<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub config: ConsensusConfig,
    pub evicted: Arc<AtomicBool>,
    /// Set here for the network, see [`is_quiet`].
    pub quiet: Arc<AtomicBool>,
}

impl<M: Machine> Timers<M> {
    /// Runs until it is dropped.
    pub async fn run(self) -> Infallible {
        let mut stood = None;
        // Whoever follows the engine's metrics reports that it has ended.
        while let Ok(pause) = self.step(&mut stood).await {
            sleep(pause.min(self.config.heartbeat)).await;
        }
        std::future::pending().await
    }

    /// Does what is due, and gives the time until the next step. `stood` is when this member last stood for election.
    async fn step(&self, stood: &mut Option<Instant>) -> Result<Duration, Fatal<TypeConfig>> {
        let (config, own) = (&self.config, *self.raft.node_id());
        let (vote, since_vote) = self
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified().map(|at| at.elapsed())))
            .await?;
        let since_vote = since_vote.unwrap_or_default();
        let mut voters: Vec<u64> = self.raft.voter_ids().collect();
        let alone = voters.iter().all(|id| *id == own);
        if let Ok(leader) = self.raft.as_leader() {
            let unconfirmed = leader.last_quorum_acked().map_or(since_vote, |at| at.elapsed());
            self.quiet.store(!alone && is_quiet(config, unconfirmed), Ordering::Relaxed);
            self.raft.trigger().heartbeat().await?;
            return Ok(config.heartbeat);
        }
        self.quiet.store(false, Ordering::Relaxed);
        // The member that has led, or tried to, is the one that is probably gone.
        voters.sort_by_key(|id| (*id == vote.leader_id.voted_for, *id));
        let place = voters.iter().position(|id| *id == own);
        let Some(place) = place.filter(|_| !alone && !self.evicted.load(Ordering::Relaxed)) else {
            return Ok(config.heartbeat);
        };
        // A turn is long enough for the request for votes to reach the next voter.
        let turns = |count: usize| config.heartbeat * 2 * u32::try_from(count).unwrap_or(u32::MAX);
        // Another follower may have heard the leader a little later, and refuses until its own lease has ended.
        let lease = config.election_max + config.heartbeat / 3;
        let first = if vote.committed { lease } else { config.election_min } + turns(place);
        let again = turns(voters.len() - 1).max(config.election_min);
        let wait = first.saturating_sub(since_vote);
        let wait = stood.map_or(wait, |at| wait.max(again.saturating_sub(at.elapsed())));
        if !wait.is_zero() {
            return Ok(wait);
        }
        *stood = Some(Instant::now());
        self.raft.trigger().elect(true).await?;
        Ok(config.heartbeat)
    }
}

/// Whether a leader that no majority has confirmed for so long sends nothing, as the engine decides it for heartbeats. Its messages may
/// arrive although the answers don't, and would keep the others from electing.
fn is_quiet(config: &ConsensusConfig, unconfirmed: Duration) -> bool {
    let period = config.quiet_period().as_nanos();
    unconfirmed
        .checked_sub(config.election_max)
        .is_some_and(|past| (past.as_nanos() / period).is_multiple_of(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_majority_is_quiet_and_tries_in_turns() {
        let config = ConsensusConfig::new("a", "/nowhere");
        let quiet =
            [0, 899, 900, 2699, 2700, 4499, 4500].map(|ms| is_quiet(&config, Duration::from_millis(ms)));
        assert_eq!(quiet, [false, false, true, true, false, false, true]);
    }
}
