//! Decides which leaders this worker follows. It rejects stale leaders, leaders that have lost a log entry, and other
//! clusters, even after a restart.
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use dm_failpoints::{Failpoint, Safeguard, hold};
use dm_proto::worker::Authority;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::authority_file::{AuthorityFile, FILE_NAME, SeenEntry};

/// Makes the worker accept leaders of earlier terms, to show that the simulation detects it.
#[cfg(feature = "simulation")]
pub(crate) static OBEY_STALE_LEADERS: std::sync::atomic::AtomicBool =
    std::sync::atomic::AtomicBool::new(false);

/// The reason why a master's message was rejected.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error(
        "this worker belongs to cluster {ours}, but the message came from cluster {theirs}; to move the \
         worker to another cluster, start it with an empty data-dir"
    )]
    ForeignCluster { ours: String, theirs: String },
    #[error(
        "cluster {theirs} was recovered from this worker's cluster {ours}; the worker follows it only if \
         {ours} has no leader, and it knows the address of a master of {theirs}"
    )]
    UninvitedSuccessor { ours: String, theirs: String },
    #[error("this worker has seen {entry}, which the master's log lacks; run `dmctl doctor`")]
    LostEntry { entry: String },
    #[error(
        "stale authority: the master sent term {term} revision {revision}, but this worker has already \
         accepted term {seen_term} revision {seen_revision}"
    )]
    Stale { term: u64, revision: u64, seen_term: u64, seen_revision: u64 },
    #[error("the master's message carries no authority (cluster id, term and revision)")]
    Missing,
    #[error("cannot write authority.json in the worker's data-dir: {0}")]
    Disk(#[from] io::Error),
}

/// The authority that this worker has accepted. It is written to the data directory before a leader's assignment takes
/// effect. If that fails, the worker continues from memory, because the target's fence protects the data.
#[derive(Debug)]
pub struct AuthorityStore {
    data_dir: PathBuf,
    state: Mutex<State>,
    /// The content on disk. Its lock is held during a write, so that a hanging disk does not block `state`.
    stored: Mutex<AuthorityFile>,
}

#[derive(Debug, Default)]
struct State {
    accepted: AuthorityFile,
    /// The recovered cluster that may take this worker over. The id is empty if its masters are too old to report it.
    invited_successor: Option<String>,
    storage_error: Option<String>,
}

impl AuthorityStore {
    /// Reads the authority file in `data_dir`, and creates the directory if it is missing.
    pub fn open(data_dir: &Path) -> io::Result<Self> {
        let stored = AuthorityFile::read(data_dir)?;
        let state = Mutex::new(State { accepted: stored.clone(), ..State::default() });
        Ok(Self { data_dir: data_dir.to_owned(), state, stored: Mutex::new(stored) })
    }

    /// Returns the directory of the file.
    pub(super) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the highest accepted authority, or `None` before the first one.
    pub fn highest(&self) -> Option<Authority> {
        let accepted = &self.state.lock().accepted;
        if accepted.cluster_id.is_empty() {
            return None;
        }
        Some(Authority {
            cluster_id: accepted.cluster_id.clone(),
            term: accepted.term,
            revision: accepted.revision,
            former_clusters: accepted.former_clusters.clone(),
            history: accepted.last_entry.map(SeenEntry::to_history),
            epoch_counter: 0,
        })
    }

    /// Accepts the authority of a leader's message, or returns why the worker does not follow that leader.
    pub fn admit(&self, authority: Option<&Authority>) -> Result<(), AuthorityError> {
        let new = authority.filter(|a| !a.cluster_id.is_empty()).ok_or(AuthorityError::Missing)?;

        // Only a new cluster, term or revision is written at once. A later log entry alone can wait for the periodic
        // write, because otherwise every command would delay the next ping.
        let is_new_assignment = self.state.lock().admit(new)?;
        if is_new_assignment {
            hold(Failpoint::BeforeAuthority);
            self.flush();
            hold(Failpoint::AfterAuthority);
        }

        match self.storage_error() {
            Some(error) if !Safeguard::AuthorityInMemory.is_enabled() => Err(io::Error::other(error).into()),
            _ => Ok(()),
        }
    }

    /// Lets a recovered cluster take this worker over, until a leader of the current cluster sends a message.
    pub fn invite_successor(&self, cluster_id: Option<&str>) {
        self.state.lock().invited_successor = cluster_id.map(str::to_owned);
    }

    /// Returns the masters' addresses according to the last leader.
    pub fn masters(&self) -> Vec<String> {
        self.state.lock().accepted.masters.clone()
    }

    /// Stores the masters' addresses.
    pub fn set_masters(&self, masters: Vec<String>) {
        if Safeguard::LearnMasters.is_enabled() && masters != self.masters() {
            self.state.lock().accepted.masters = masters;
            self.flush();
        }
    }

    /// Returns the keys that any leader has reported as revoked.
    pub fn revoked_keys(&self) -> BTreeSet<String> {
        self.state.lock().accepted.revoked_keys.clone()
    }

    /// Stores further revoked keys. The earlier ones stay, because masters that were restored may have lost them.
    pub fn add_revoked_keys(&self, keys: Vec<String>) {
        self.state.lock().accepted.revoked_keys.extend(keys);
        self.flush();
    }

    /// Returns the error of the last write, unless it has succeeded.
    pub fn storage_error(&self) -> Option<String> {
        self.state.lock().storage_error.clone()
    }

    /// Writes the file if it is outdated. [`Self::storage_error`] reports a failure.
    pub fn flush(&self) {
        let mut stored = self.stored.lock();
        let accepted = self.state.lock().accepted.clone();
        if accepted == *stored {
            return;
        }

        match accepted.write(&self.data_dir) {
            Ok(()) => {
                *stored = accepted;
                if self.state.lock().storage_error.take().is_some() {
                    info!("the data directory is writable again");
                }
            }
            Err(error) => {
                let error = format!("cannot write {}: {error}", self.data_dir.join(FILE_NAME).display());
                if self.state.lock().storage_error.replace(error.clone()).is_none() {
                    warn!(error, "keeping the leader's authority in memory only");
                }
            }
        }
    }
}

impl State {
    /// Checks and accepts an authority. Returns whether its cluster, term or revision is new.
    fn admit(&mut self, new: &Authority) -> Result<bool, AuthorityError> {
        let is_own_cluster = self.accepted.cluster_id == new.cluster_id;
        if is_own_cluster {
            self.check_own_leader(new)?;
        } else {
            self.check_other_cluster(new)?;
            self.accepted.cluster_id.clone_from(&new.cluster_id);
            self.accepted.former_clusters.clone_from(&new.former_clusters);
            self.accepted.last_entry = None;
        }

        self.invited_successor = None;
        let accepted = &mut self.accepted;
        let is_new = !is_own_cluster || (new.term, new.revision) != (accepted.term, accepted.revision);
        accepted.term = new.term;
        accepted.revision = new.revision;
        accepted.last_entry = new.history.as_ref().and_then(SeenEntry::last_of).or(accepted.last_entry);
        Ok(is_new)
    }

    fn check_other_cluster(&self, new: &Authority) -> Result<(), AuthorityError> {
        let ours = self.accepted.cluster_id.clone();
        let theirs = new.cluster_id.clone();
        if ours.is_empty() {
            return Ok(());
        }
        if !new.former_clusters.contains(&ours) {
            return Err(AuthorityError::ForeignCluster { ours, theirs });
        }

        let is_invited = self
            .invited_successor
            .as_ref()
            .is_some_and(|id| *id == theirs || (id.is_empty() && new.history.is_none()));
        if !is_invited && Safeguard::SuccessorConsent.is_enabled() {
            return Err(AuthorityError::UninvitedSuccessor { ours, theirs });
        }

        info!(former = %ours, cluster = %theirs, "switching to the recovered cluster");
        Ok(())
    }

    fn check_own_leader(&self, new: &Authority) -> Result<(), AuthorityError> {
        #[cfg(feature = "simulation")]
        if OBEY_STALE_LEADERS.load(std::sync::atomic::Ordering::Relaxed) {
            return Ok(());
        }

        let AuthorityFile { term: seen_term, revision: seen_revision, last_entry, .. } = self.accepted;
        // A higher generation means that the operator has accepted this history. Its terms may be lower, so they are
        // not compared.
        let seen_generation = last_entry.map_or(0, |seen| seen.generation);
        if new.history.as_ref().is_some_and(|history| history.generation > seen_generation) {
            return Ok(());
        }

        if (new.term, new.revision) < (seen_term, seen_revision) {
            return Err(AuthorityError::Stale {
                term: new.term,
                revision: new.revision,
                seen_term,
                seen_revision,
            });
        }

        let Some(seen) = last_entry.map(SeenEntry::to_history) else { return Ok(()) };
        // A request outside the session has no history, and must come from the leader of the session.
        let has_entry =
            new.history.as_ref().map_or(new.term == seen_term, |history| history.supersedes(&seen));
        if !has_entry && Safeguard::Witness.is_enabled() {
            return Err(AuthorityError::LostEntry { entry: seen.describe_last_entry() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::fs::PermissionsExt,
    };

    use super::*;

    fn authority(cluster: &str, term: u64, revision: u64) -> Authority {
        Authority { cluster_id: cluster.to_owned(), term, revision, ..Authority::default() }
    }

    #[test]
    fn stale_and_foreign_authorities_are_rejected_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let store = AuthorityStore::open(dir.path()).unwrap();
        assert!(store.highest().is_none());
        store.admit(Some(&authority("c", 2, 10))).unwrap();
        store.admit(Some(&authority("c", 2, 10))).unwrap();
        store.admit(Some(&authority("c", 3, 4))).unwrap();
        let store = AuthorityStore::open(dir.path()).unwrap();
        assert_eq!(store.highest(), Some(authority("c", 3, 4)));
        assert!(matches!(store.admit(Some(&authority("c", 2, 99))), Err(AuthorityError::Stale { .. })));
        assert!(matches!(store.admit(Some(&authority("c", 3, 3))), Err(AuthorityError::Stale { .. })));
        assert!(matches!(
            store.admit(Some(&authority("d", 9, 9))),
            Err(AuthorityError::ForeignCluster { .. })
        ));
        assert!(matches!(store.admit(None), Err(AuthorityError::Missing)));
        assert_eq!(store.highest(), Some(authority("c", 3, 4)));
    }

    #[test]
    fn recovered_cluster_supersedes_the_lost_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = AuthorityStore::open(dir.path()).unwrap();
        store.admit(Some(&authority("lost", 9, 900))).unwrap();
        let recovered = Authority { former_clusters: vec!["lost".into()], ..authority("new", 1, 5) };
        let is_uninvited =
            || matches!(store.admit(Some(&recovered)), Err(AuthorityError::UninvitedSuccessor { .. }));
        assert!(is_uninvited());
        store.invite_successor(Some("another"));
        assert!(is_uninvited());
        store.invite_successor(Some("new"));
        store.admit(Some(&authority("lost", 9, 900))).unwrap();
        assert!(is_uninvited(), "the worker's own leader has returned");
        store.invite_successor(Some("new"));
        store.admit(Some(&recovered)).unwrap();
        let store = AuthorityStore::open(dir.path()).unwrap();
        assert_eq!(store.highest(), Some(recovered));
        assert!(matches!(
            store.admit(Some(&authority("lost", 10, 901))),
            Err(AuthorityError::ForeignCluster { .. })
        ));
        assert!(matches!(store.admit(Some(&authority("new", 1, 4))), Err(AuthorityError::Stale { .. })));
    }

    #[test]
    fn data_directory_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new").join("w1");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        AuthorityStore::open(&path).unwrap();
        assert_eq!(mode(), 0o700);
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        AuthorityStore::open(&path).unwrap();
        assert_eq!(mode(), 0o700);
    }

    #[test]
    fn a_damaged_file_is_an_error_and_not_a_first_start() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), b"{\"cluster_id\":").unwrap();
        assert!(AuthorityStore::open(dir.path()).is_err());
    }
}
