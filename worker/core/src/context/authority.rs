//! Persists the highest (term, revision) that this worker has accepted from its cluster, so that it rejects
//! stale leaders even after a restart.
use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use dm_failpoints::{Failpoint, hold};
use dm_proto::worker::Authority;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

const FILE_NAME: &str = "authority.json";
/// The file's format. A file without the field `format` has this one.
const FORMAT: u64 = 1;

/// Makes the worker accept leaders of earlier terms, to show that the simulation detects it.
#[cfg(feature = "simulation")]
pub static OBEY_STALE_LEADERS: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// The reason why a master's message was rejected.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error(
        "this worker belongs to cluster {ours}, but the message came from cluster {theirs}; to move the \
         worker to another cluster, start it with an empty data-dir"
    )]
    ForeignCluster { ours: String, theirs: String },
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

/// The stored form. Field names are part of the data-dir format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct AuthorityFile {
    cluster_id: String,
    term: u64,
    revision: u64,
    /// Clusters that this one was recovered from.
    #[serde(default)]
    former_clusters: Vec<String>,
}

impl AuthorityFile {
    /// Parses the file. The format is checked first, because a later format may have changed any other field.
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let damaged = |e: serde_json::Error| format!("is damaged: {e}");
        let fields: serde_json::Value = serde_json::from_slice(bytes).map_err(damaged)?;
        match fields.get("format").and_then(serde_json::Value::as_u64) {
            Some(found) if found > FORMAT => Err(format!(
                "was written by a later version: run that one (it has format {found}, and this dm-worker reads up to {FORMAT})"
            )),
            _ => serde_json::from_value(fields).map_err(damaged),
        }
    }
}

/// The authority file in the data directory. A leader's message takes effect only after its authority is
/// stored here.
#[derive(Debug)]
pub struct AuthorityStore {
    path: PathBuf,
    state: Mutex<AuthorityFile>,
}

impl AuthorityStore {
    /// Reads the authority file in `data_dir`, and creates the directory if it is missing.
    pub fn open(data_dir: &Path) -> io::Result<Self> {
        ensure_private_directory(data_dir)?;
        let path = data_dir.join(FILE_NAME);
        let state = match fs::read(&path) {
            Ok(bytes) => AuthorityFile::parse(&bytes).map_err(|reason| {
                io::Error::new(io::ErrorKind::InvalidData, format!("{} {reason}", path.display()))
            })?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => AuthorityFile::default(),
            Err(e) => return Err(e),
        };
        Ok(Self { path, state: Mutex::new(state) })
    }

    /// Returns the highest accepted authority, or `None` before the first one.
    pub fn highest(&self) -> Option<Authority> {
        let state = self.lock();
        (!state.cluster_id.is_empty()).then(|| Authority {
            cluster_id: state.cluster_id.clone(),
            term: state.term,
            revision: state.revision,
            former_clusters: state.former_clusters.clone(),
        })
    }

    /// Accepts and durably stores an authority unless it is stale or from another cluster. A cluster that was
    /// recovered from the current one supersedes it, whatever its term.
    pub fn admit(&self, authority: Option<&Authority>) -> Result<(), AuthorityError> {
        let Some(new) = authority.filter(|a| !a.cluster_id.is_empty()) else {
            return Err(AuthorityError::Missing);
        };
        let mut state = self.lock();
        let follows = state.cluster_id.is_empty() || new.former_clusters.contains(&state.cluster_id);
        let ours = state.cluster_id == new.cluster_id;
        if !ours && !follows {
            return Err(AuthorityError::ForeignCluster {
                ours: state.cluster_id.clone(),
                theirs: new.cluster_id.clone(),
            });
        }
        let (old, greatest) = ((state.term, state.revision), (new.term, new.revision));
        #[cfg(feature = "simulation")]
        let old = if OBEY_STALE_LEADERS.load(std::sync::atomic::Ordering::Relaxed) { (0, 0) } else { old };
        if ours && greatest < old {
            return Err(AuthorityError::Stale {
                term: new.term,
                revision: new.revision,
                seen_term: state.term,
                seen_revision: state.revision,
            });
        }
        if greatest > old || !ours {
            if !ours && !state.cluster_id.is_empty() {
                info!(former = %state.cluster_id, cluster = %new.cluster_id, "switching to the recovered cluster");
            }
            let next = AuthorityFile {
                cluster_id: new.cluster_id.clone(),
                term: new.term,
                revision: new.revision,
                former_clusters: new.former_clusters.clone(),
            };
            hold(Failpoint::BeforeAuthority);
            write_atomically(&self.path, &next)?;
            hold(Failpoint::AfterAuthority);
            *state = next;
        }
        Ok(())
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, AuthorityFile> {
        self.state.lock()
    }
}

/// Creates the data directory with mode 0700, or tries to restrict an existing one to that mode.
fn ensure_private_directory(data_dir: &Path) -> io::Result<()> {
    const PRIVATE: u32 = 0o700;
    if !data_dir.is_dir() {
        if let Some(parent) = data_dir.parent() {
            fs::create_dir_all(parent)?;
        }
        return DirBuilder::new().mode(PRIVATE).create(data_dir);
    }
    if fs::metadata(data_dir)?.permissions().mode() & 0o077 != 0
        && let Err(error) = fs::set_permissions(data_dir, Permissions::from_mode(PRIVATE))
    {
        // A mounted volume may belong to another user.
        warn!(path = %data_dir.display(), %error, "cannot restrict the data-dir's permissions; other users can access it");
    }
    Ok(())
}

/// Replaces the file atomically and durably, so that a crash leaves either the old or the new content.
fn write_atomically(path: &Path, value: &AuthorityFile) -> io::Result<()> {
    let temporary = path.with_extension("json.new");
    let mut file = OpenOptions::new().create(true).write(true).truncate(true).open(&temporary)?;
    file.write_all(&serde_json::to_vec(value).map_err(io::Error::other)?)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    match path.parent() {
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(cluster: &str, term: u64, revision: u64) -> Authority {
        Authority { cluster_id: cluster.to_owned(), term, revision, former_clusters: Vec::new() }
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
