//! State that the whole worker process shares.
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Instant,
};

use dm_binlog::BinlogPosition;
use dm_net::Security;
use dm_proto::{
    config::WorkerConfig,
    worker::{Assignment, Authority, Disk, Stage, SubtaskKey},
};
use dm_relay::DiskSpace;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{
    AuthorityError, AuthorityStore, LeaderContact, ProfileCache, last_assignments::LastAssignments,
    login_limits::LoginLimits, recent_servers::RecentServers,
};
use crate::{metrics::Metrics, status::StatusRegistry};

/// The reason why an assignment was rejected.
#[derive(Debug, thiserror::Error)]
pub enum AssignmentError {
    #[error(transparent)]
    Refused(#[from] AuthorityError),
    #[error(
        "the assignment is for incarnation {theirs} of worker {worker:?}, but this process is incarnation \
         {ours} of {name:?}"
    )]
    OtherProcess { worker: String, name: String, theirs: u64, ours: u64 },
}

/// One running worker process.
pub struct Process {
    pub settings: WorkerConfig,
    /// A random id for this run of the process. A binding names both the worker and its incarnation.
    pub incarnation: u64,
    pub authority: AuthorityStore,
    pub last_assignments: LastAssignments,
    pub login_limits: LoginLimits,
    /// The certificates and access rules.
    pub security: Security,
    pub statuses: StatusRegistry,
    pub contact: LeaderContact,
    pub profile_cache: ProfileCache,
    pub(crate) recent_servers: RecentServers,
    /// The position up to which each idle side has had no foreign write, keyed by task and server identity.
    pub clean_idle_sides: watch::Sender<BTreeMap<(String, String), BinlogPosition>>,
    /// The subtasks that the leader allows to verify in the background.
    pub verification_shares: watch::Sender<dm_proto::worker::VerificationShares>,
    pub metrics: Metrics,
    /// Cancelled when a graceful shutdown begins.
    pub shutdown: CancellationToken,
    /// Cancelled at the end of the shutdown, to close the sessions and the server.
    pub closed: CancellationToken,
    /// The number of open gRPC sessions with leaders.
    pub sessions: watch::Sender<usize>,
    assignment: watch::Sender<Option<Arc<Assignment>>>,
    /// Makes admitting and applying an assignment atomic.
    assignment_lock: Mutex<()>,
    /// Bytes on disk of transactions whose commit was not read yet.
    pub spool_bytes: Arc<AtomicU64>,
    pub started: Instant,
    /// The uptime in seconds at the last search for abandoned relay logs.
    pub last_relay_cleanup: AtomicU64,
}

impl Process {
    pub fn new(
        settings: WorkerConfig,
        authority: AuthorityStore,
        security: Security,
        metrics: Metrics,
    ) -> Self {
        Self {
            login_limits: LoginLimits::open(authority.data_dir(), &settings.name),
            settings,
            incarnation: rand::random::<u64>().max(1),
            last_assignments: LastAssignments::open(authority.data_dir(), authority.highest().as_ref()),
            authority,
            security,
            statuses: StatusRegistry::default(),
            contact: LeaderContact::default(),
            profile_cache: ProfileCache::default(),
            recent_servers: RecentServers::default(),
            clean_idle_sides: watch::Sender::default(),
            verification_shares: watch::Sender::default(),
            metrics,
            shutdown: CancellationToken::new(),
            closed: CancellationToken::new(),
            sessions: watch::Sender::new(0),
            assignment: watch::Sender::new(None),
            assignment_lock: Mutex::new(()),
            spool_bytes: Arc::default(),
            started: Instant::now(),
            last_relay_cleanup: AtomicU64::new(0),
        }
    }

    pub fn stopping(&self) -> bool {
        self.shutdown.is_cancelled()
    }

    /// Returns the capacity and free space of the data or relay disk, whichever has less free. Ignores
    /// missing directories, and returns `None` in a simulation, which must be deterministic.
    pub fn disk_space(&self) -> Option<Disk> {
        // A real disk would make two simulations of one seed differ.
        if dm_net::is_simulated() {
            return None;
        }

        let directories = [Some(&self.settings.data_dir), self.settings.relay_dir.as_ref()];
        let space = directories
            .into_iter()
            .flatten()
            .filter_map(|directory| DiskSpace::for_path(directory).ok())
            .min_by_key(|space| space.available)?;
        Some(Disk { bytes: space.capacity, free_bytes: space.available })
    }

    pub fn assignments(&self) -> watch::Receiver<Option<Arc<Assignment>>> {
        self.assignment.subscribe()
    }

    /// Stores what the leaders have told this worker. It blocks on the disk.
    pub fn flush_files(&self) {
        self.authority.flush();
        self.last_assignments.flush(self.contact.is_silent());
        self.login_limits.flush();
    }

    /// Returns the subtasks that the last assignment has told this worker to run. Only masters of earlier versions use it.
    pub fn running_subtasks(&self) -> Vec<SubtaskKey> {
        let mut keys = Vec::new();
        for source in self.assignment.borrow().iter().flat_map(|assignment| &assignment.sources) {
            for subtask in &source.subtasks {
                if subtask.desired() == Stage::Running && !subtask.switched && subtask.drain.is_none() {
                    keys.push(SubtaskKey { task: subtask.task.clone(), source_id: source.source_id.clone() });
                }
            }
        }
        keys
    }

    /// Returns whether the leader can use this worker. A ready worker stays ready while there is no leader.
    pub fn is_ready(&self) -> bool {
        self.contact.is_usable() && !self.stopping()
    }

    /// Returns whether this worker coordinates a switch or drains a subtask for one.
    pub fn is_switching(&self) -> bool {
        self.assignment.borrow().iter().flat_map(|assignment| &assignment.sources).any(|source| {
            let mut cutovers =
                source.cutovers.iter().filter_map(|assigned| assigned.record.as_ref()?.cutover.as_ref());
            cutovers.any(|cutover| !cutover.stage().is_settled())
                || source.subtasks.iter().any(|subtask| subtask.drain.is_some())
        })
    }

    /// Returns the id of this worker's cluster, which is empty before the first message, and the ids of the
    /// clusters that it was recovered from.
    pub fn clusters(&self) -> (String, Vec<String>) {
        let seen = self.authority.highest().unwrap_or_default();
        (seen.cluster_id, seen.former_clusters)
    }

    /// Accepts a leader's message unless its authority (cluster id, term and revision) is missing, stale or
    /// from another cluster. Stores a newer authority on disk, and records the contact. On an error, the
    /// caller must close the leader's session.
    pub fn admit(&self, authority: Option<&Authority>) -> Result<(), AuthorityError> {
        self.authority.admit(authority).inspect_err(|error| {
            // A deposed leader falls silent within its lease, so only a restored leader keeps causing these errors. The
            // grace period restarts, so that replication continues until the operator has decided.
            if matches!(error, AuthorityError::LostEntry { .. } | AuthorityError::Stale { .. }) {
                self.contact.extend_grace();
            }
        })?;
        self.contact.record_message();
        Ok(())
    }

    /// Rejects these keys from now on. They are stored first, because the leader tells the operator that they are
    /// rejected here, which must survive a crash.
    pub fn revoke_keys(&self, keys: Vec<String>) {
        if !keys.is_empty() {
            self.authority.add_revoked_keys(keys);
            self.security.revoke_keys(&self.authority.revoked_keys());
        }
    }

    /// Admits and applies an assignment. Fails if it is stale or addressed to another worker or incarnation.
    pub fn apply_assignment(
        &self,
        authority: Authority,
        assignment: Assignment,
    ) -> Result<(), AssignmentError> {
        if assignment.incarnation != self.incarnation || assignment.worker != self.settings.name {
            return Err(AssignmentError::OtherProcess {
                worker: assignment.worker,
                name: self.settings.name.clone(),
                theirs: assignment.incarnation,
                ours: self.incarnation,
            });
        }

        // Sessions of the previous and the current leader can be open concurrently. Without the lock, an
        // older assignment could be admitted first and applied last.
        let _guard = self.assignment_lock.lock();
        self.admit(Some(&authority))?;
        self.contact.set_grace(assignment.master_loss_grace_ms);

        self.assignment.send_if_modified(|current| {
            let differs = current.as_deref() != Some(&assignment);
            if differs {
                info!(
                    term = authority.term,
                    revision = authority.revision,
                    sources = assignment.sources.len(),
                    "assignment applied"
                );
                *current = Some(Arc::new(assignment));
            }
            differs
        });

        if let Some(applied) = self.assignment.borrow().clone() {
            self.last_assignments.record_assignment(&authority, applied);
        }
        self.statuses.set_applied_authority(Authority { history: None, ..authority });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::config::WorkerFile;

    use super::*;

    #[test]
    fn assignment_superseded_after_admission_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = WorkerFile {
            name: Some("w".into()),
            worker_addr: Some("127.0.0.1:8262".into()),
            join: Some("127.0.0.1:8261".into()),
            ..WorkerFile::default()
        };
        let authority = AuthorityStore::open(dir.path()).unwrap();
        let security = Security::default();
        let metrics = Metrics::new("w", security.clone()).unwrap();
        let process = Process::new(file.validate().unwrap(), authority, security, metrics);
        let at = |term| Authority { cluster_id: "c".into(), term, revision: 1, ..Authority::default() };
        let assignment = |grace| Assignment {
            worker: "w".into(),
            incarnation: process.incarnation,
            master_loss_grace_ms: grace,
            ..Default::default()
        };
        process.admit(Some(&at(5))).unwrap();
        process.admit(Some(&at(6))).unwrap();
        process.apply_assignment(at(6), assignment(6)).unwrap();
        assert!(matches!(process.apply_assignment(at(5), assignment(5)), Err(AssignmentError::Refused(_))));
        let taken = process.assignments().borrow().clone().unwrap();
        assert_eq!(taken.master_loss_grace_ms, 6, "the later leader's assignment stays");
    }
}
