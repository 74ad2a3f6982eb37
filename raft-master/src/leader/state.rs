//! The state of a leader: it is made after an election and dropped when leadership is lost.
use std::{sync::Arc, time::Instant};

use dm_proto::worker::Authority;
use dm_state::State;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    answered::AnsweredRequests, assignment::Assignments, config_facts::ConfigFacts, move_limit::MoveLimit,
    operation_locks::OperationLocks, reserved::Reserved, unreachable::UnreachableSources,
    workers::ObservedWorkers,
};
use crate::settings::Timing;

/// What a master keeps in memory while it leads, for one Raft term.
pub struct LeaderState {
    /// Raft term. Workers refuse a leader with a smaller term than they know.
    pub term: u64,
    /// When the duties began.
    pub began: Instant,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Ids of the clusters from which this one was recovered.
    pub former_clusters: Vec<String>,
    /// What the workers have to do; computed soon after every change.
    pub assignments: watch::Sender<Arc<Assignments>>,
    /// What is observed of the workers.
    pub workers: ObservedWorkers,
    /// Locks of tasks and sources.
    pub operations: OperationLocks,
    /// Limits how often a source moves.
    pub move_limit: MoveLimit,
    /// Sources that the scheduler does not bind.
    pub reserved: Reserved,
    /// Sources that their workers do not reach.
    pub unreachable: UnreachableSources,
    /// Requests that this leader has answered.
    pub answered: AnsweredRequests,
    /// What the overview shows of the configurations.
    pub facts: ConfigFacts,
    /// Cancelled when this master stops leading.
    pub end: CancellationToken,
}

impl LeaderState {
    /// Every registered worker is observed as unknown; a worker that is not observed at all would count as dead.
    pub fn new(term: u64, cluster_id: String, timing: &Timing, state: &State, index: u64) -> Self {
        let (workers, began) = (ObservedWorkers::new(timing.liveness), Instant::now());
        workers.set_registered(state, began);
        let assignments = Arc::new(Assignments::new(state, index, timing.master_loss_grace));
        Self {
            term,
            began,
            cluster_id,
            former_clusters: state.former_clusters.clone(),
            assignments: watch::Sender::new(assignments),
            workers,
            operations: OperationLocks::default(),
            move_limit: MoveLimit::new(timing.moves_per_minute),
            reserved: Reserved::default(),
            unreachable: UnreachableSources::default(),
            answered: AnsweredRequests::default(),
            facts: ConfigFacts::default(),
            end: CancellationToken::new(),
        }
    }

    /// What proves to a worker that a message comes from the leader. `revision` is the log index of the state from which it was made.
    pub fn authority(&self, revision: u64) -> Authority {
        Authority {
            cluster_id: self.cluster_id.clone(),
            term: self.term,
            revision,
            former_clusters: self.former_clusters.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::raft::{RegisterWorker, command::Body};
    use dm_state::{Condition, apply, command};

    use super::*;

    #[test]
    fn no_worker_is_dead_when_a_leader_begins() {
        let mut state = State::default();
        let body = RegisterWorker { name: "w".into(), address: "a:1".into(), incarnation: 7 };
        apply(&mut state, &command(0, Body::RegisterWorker(body))).unwrap();
        let leader = LeaderState::new(1, "c".into(), &Timing::default(), &state, 1);
        assert_eq!(leader.workers.condition("w", leader.began), Condition::Unknown);
        assert_eq!(leader.workers.condition("stranger", leader.began), Condition::Dead);
    }
}
