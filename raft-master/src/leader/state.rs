//! The state of a leader. It is created after an election and dropped when leadership is lost.
use std::{collections::BTreeMap, sync::Arc, time::Instant};

use dm_consensus::RecentRejections;
use dm_proto::{
    error::Error,
    pb::{CutoverMarks, CutoverOptions, ReportedChecks, TaskReport},
    worker::Authority,
};
use dm_state::State;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::{
    answered_requests::AnsweredRequests, assignment::Assignments, config_summaries::ConfigSummaries,
    credentials::CredentialCache, login_turns::LoginTurns, logins::Logins, move_limit::MoveLimit,
    offline_cause::OfflineCause, operation_locks::OperationLocks, reserved_sources::ReservedSources,
    servers::ServerCache, unreachable::UnreachableSources, verification_shares::WorkerShares,
    workers::ObservedWorkers,
};
use crate::settings::Timing;

/// What a master keeps in memory while it leads, for one Raft term.
pub struct LeaderState {
    /// The Raft term. Workers reject a leader whose term is lower than the highest that they have seen.
    pub term: u64,
    /// When the leader duties started.
    pub started_at: Instant,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Ids of the clusters from which this one was recovered.
    pub former_clusters: Vec<String>,
    /// The assignments of the workers. They are recomputed shortly after every change.
    pub assignments: watch::Sender<Arc<Assignments>>,
    /// The observed state of the workers.
    pub workers: ObservedWorkers,
    /// Why each offline worker is offline, by name.
    pub offline_causes: Mutex<BTreeMap<String, OfflineCause>>,
    /// The workers whose registration has failed in the last seconds.
    pub rejected_workers: RecentRejections<Error>,
    /// Notified when a worker rejects its session, so that the cause is known before its sources move.
    pub session_rejected: Notify,
    /// Locks of tasks and sources.
    pub operations: OperationLocks,
    /// Limits how often a source moves.
    pub move_limit: MoveLimit,
    /// Sources that the scheduler does not bind.
    pub reserved: ReservedSources,
    /// Sources whose workers cannot use them or one of their targets.
    pub unreachable: UnreachableSources,
    /// The servers that the worker of each source needs.
    pub servers: ServerCache,
    /// The credentials that the worker of each source needs.
    pub credentials: CredentialCache,
    /// Which workers can log in to these servers.
    pub logins: Logins,
    /// The failed logins of accounts with a lockout policy, and the workers that wait to log in to them.
    pub login_turns: LoginTurns,
    /// Requests that this leader has answered.
    pub answered: AnsweredRequests,
    /// The settings that the overview shows.
    pub config_summaries: ConfigSummaries,
    /// The options of the switch that `dmctl migrate` was given, by task. dmctl repeats them for each new leader.
    pub proposed_switches: Mutex<BTreeMap<String, CutoverOptions>>,
    /// The last marks of each cutover that the servers have not confirmed, with the time at which they were read.
    pub cutover_marks: Mutex<BTreeMap<String, (CutoverMarks, Instant)>>,
    /// What `dmctl report` could not read again, by task.
    pub report_drafts: Mutex<BTreeMap<String, TaskReport>>,
    /// The latest checklists with their task and options, oldest first, for the report of the switch that follows.
    pub recent_checklists: Mutex<Vec<((String, CutoverOptions), ReportedChecks)>>,
    /// The shares of the background verification, by worker.
    pub verification_shares: Mutex<BTreeMap<String, Arc<WorkerShares>>>,
    /// Cancelled when this master stops leading.
    pub cancel: CancellationToken,
}

impl LeaderState {
    /// Creates the state for a new term. All registered workers start as unknown, because a worker without an
    /// observation would count as dead.
    pub fn new(term: u64, cluster_id: String, timing: &Timing, state: &State, index: u64) -> Self {
        let workers = ObservedWorkers::new(timing.liveness);
        let started_at = Instant::now();
        workers.set_registered(state, started_at);
        let assignments = Arc::new(Assignments::new(state, index, timing.master_loss_grace));
        Self {
            term,
            started_at,
            cluster_id,
            former_clusters: state.former_clusters.clone(),
            assignments: watch::Sender::new(assignments),
            workers,
            operations: OperationLocks::default(),
            offline_causes: Mutex::default(),
            rejected_workers: RecentRejections::default(),
            session_rejected: Notify::new(),
            move_limit: MoveLimit::new(timing.moves_per_minute),
            reserved: ReservedSources::default(),
            unreachable: UnreachableSources::default(),
            servers: ServerCache::default(),
            credentials: CredentialCache::default(),
            logins: Logins::default(),
            login_turns: LoginTurns::default(),
            answered: AnsweredRequests::default(),
            config_summaries: ConfigSummaries::default(),
            proposed_switches: Mutex::default(),
            cutover_marks: Mutex::default(),
            report_drafts: Mutex::default(),
            recent_checklists: Mutex::default(),
            verification_shares: Mutex::default(),
            cancel: CancellationToken::new(),
        }
    }

    /// Returns the stamp by which a worker rejects messages from stale leaders. `revision` is the log index
    /// of the state from which the message was built.
    pub fn authority(&self, revision: u64) -> Authority {
        Authority {
            cluster_id: self.cluster_id.clone(),
            term: self.term,
            revision,
            former_clusters: self.former_clusters.clone(),
            history: None,
            epoch_counter: 0,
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
        assert_eq!(leader.workers.condition("w", leader.started_at), Condition::Unknown);
        assert_eq!(leader.workers.condition("stranger", leader.started_at), Condition::Dead);
    }
}
