//! Why the leader cannot use a worker, and what the operator can do about it.

use dm_failpoints::Safeguard;
use dm_proto::{
    error::Code,
    worker::{Hello, LogHistory},
};
use dm_state::State;

/// The worker process that has responded at an address.
#[derive(Clone, Debug)]
pub struct ProbedWorker {
    /// Identifies the process.
    pub incarnation: u64,
    /// The process's description of itself.
    pub hello: Hello,
}

/// The result of probing a worker that has no working session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OfflineCause {
    /// The host refuses connections.
    NotListening,
    /// The connection fails with this error.
    Unreachable(String),
    /// One side rejects the other's certificate or join token, with this error.
    Credentials(String),
    /// The port accepts connections, but no message arrives.
    Unresponsive,
    /// The address belongs to the process with this description.
    OtherProcess(String),
    /// The worker has restarted, and its new process has not registered.
    NotRegistered,
    /// The worker belongs to this unrelated cluster.
    OtherCluster(String),
    /// The worker follows this cluster, which was recovered from the leader's.
    FollowsSuccessor(String),
    /// The worker follows a cluster from which the leader's was recovered.
    FollowsPredecessor {
        /// The id of that cluster.
        cluster: String,
        /// Whether the worker is in contact with that cluster's leader.
        has_leader: bool,
    },
    /// The worker has seen an entry that the leader lacks.
    LostEntry(LogHistory),
    /// The worker has seen this later term, but has recorded no entry of it. Workers of 0.3.0 record none.
    LaterTerm(u64),
    /// The worker responds to a probe, but not to its assignment.
    Stalled,
}

impl OfflineCause {
    /// Determines why a worker that responds does not follow the leader of `term`.
    pub fn of_running_worker(state: &State, term: u64, probed: &ProbedWorker) -> Self {
        let seen = probed.hello.seen.clone().unwrap_or_default();
        if seen.former_clusters.contains(&state.cluster_id) {
            return Self::FollowsSuccessor(seen.cluster_id);
        }
        if state.former_clusters.contains(&seen.cluster_id) {
            return Self::FollowsPredecessor {
                cluster: seen.cluster_id,
                has_leader: probed.hello.has_leader,
            };
        }
        if !seen.cluster_id.is_empty() && seen.cluster_id != state.cluster_id {
            return Self::OtherCluster(seen.cluster_id);
        }

        let registered = state.workers.get(&probed.hello.worker).map(|worker| worker.incarnation);
        // A history that the operator has accepted may have lower terms, so a later term from a previous generation
        // does not count.
        let is_accepted =
            seen.history.as_ref().is_some_and(|seen| seen.generation < state.history.generation);
        match seen.history {
            Some(seen) if !state.history.supersedes(&seen) && Safeguard::Witness.is_enabled() => {
                Self::LostEntry(seen)
            }
            _ if seen.term > term && !is_accepted => Self::LaterTerm(seen.term),
            _ if registered != Some(probed.incarnation) => Self::NotRegistered,
            _ => Self::Stalled,
        }
    }

    /// Returns whether the probe has not reached the worker, so that another master may have more success.
    pub fn is_connection_failure(&self) -> bool {
        matches!(
            self,
            Self::NotListening
                | Self::Unreachable(_)
                | Self::Credentials(_)
                | Self::Unresponsive
                | Self::OtherProcess(_)
        )
    }

    /// Returns whether the leader must close its session with the worker. `LostEntry` is not listed: that worker
    /// rejects the session itself, and needs the leader's attempts as a sign that the masters are alive.
    pub fn excludes_session(&self) -> bool {
        matches!(self, Self::OtherCluster(_) | Self::FollowsSuccessor(_) | Self::LaterTerm(_))
    }

    /// Describes the cause for a worker at `address`.
    pub fn describe(&self, address: &str) -> String {
        match self {
            Self::NotListening => format!("{address} refuses connections"),
            Self::Unreachable(error) => format!("the leader cannot connect to {address}: {error}"),
            Self::Credentials(error) => format!("the worker is running, but authentication fails: {error}"),
            Self::Unresponsive => format!("{address} accepts connections, but does not respond"),
            Self::OtherProcess(other) => format!("{other} responds at {address}"),
            Self::NotRegistered => {
                "the worker is running, but has not registered since it was restarted".to_owned()
            }
            Self::OtherCluster(cluster) => format!("the worker is running, but belongs to cluster {cluster}"),
            Self::FollowsSuccessor(cluster) => {
                format!("the worker follows cluster {cluster}, which was recovered from this one")
            }
            Self::FollowsPredecessor { cluster, has_leader } => format!(
                "the worker follows cluster {cluster}, from which this one was recovered, and which has {} leader",
                if *has_leader { "a" } else { "no" }
            ),
            Self::LostEntry(seen) => format!(
                "the worker is running, but has seen {}, which the leader lacks",
                seen.describe_last_entry()
            ),
            Self::LaterTerm(term) => {
                format!("the worker is running, but has seen the leader of a later term, {term}")
            }
            Self::Stalled => "the worker is running, but does not confirm its assignment".to_owned(),
        }
    }

    /// Returns the advice for a worker at `address`. `own_cluster` is the id of the leader's cluster.
    pub fn advice(&self, address: &str, own_cluster: &str) -> String {
        match self {
            Self::NotListening => format!(
                "Restart dm-worker at {address}, or remove the worker if it is \
                 permanently gone."
            ),
            Self::Unreachable(_) => "Check that the worker's host is running, that its `advertise-addr` is \
                 correct, and that no firewall blocks the masters."
                .to_owned(),
            Self::Credentials(_) => "Give the worker the masters' join token, or a valid certificate of \
                 the same CA."
                .to_owned(),
            Self::Unresponsive | Self::Stalled => "Check the worker's log and disk, and whether its \
                 process is suspended."
                .to_owned(),
            Self::OtherProcess(_) => "Give each worker its own `advertise-addr`, or remove the worker if \
                 it is permanently gone."
                .to_owned(),
            Self::NotRegistered => "Check that the worker's `join` lists a master that it can reach. Its \
                 log has the error."
                .to_owned(),
            Self::OtherCluster(_) => Code::WorkerOfOtherCluster.entry().workaround.to_owned(),
            Self::FollowsSuccessor(_) => format!(
                "If that cluster has replaced this one, run `dmctl \
                 cluster retire {own_cluster}`. Otherwise, stop its masters, and restart the worker with \
                 an empty `data-dir`."
            ),
            Self::FollowsPredecessor { has_leader: true, .. } => "No action is needed in a restore drill. \
                 To replace the previous cluster, stop its masters."
                .to_owned(),
            Self::FollowsPredecessor { .. } => "Add a master of this cluster to the worker's `join`, and \
                 restart the worker."
                .to_owned(),
            Self::LostEntry(_) => Code::HistoryLost.entry().workaround.to_owned(),
            Self::LaterTerm(_) => "If the masters were restored from a backup, run `dm-master recover \
                 --from DIR --force-new-cluster`."
                .to_owned(),
        }
    }
}
