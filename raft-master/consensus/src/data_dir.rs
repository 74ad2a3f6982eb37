//! A member's data directory: its lock, and `member.json`, which identifies the member.
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use dm_failpoints::Failpoint;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::{StartError, disk, later_version::LaterVersion, ownership::check_access, store::Sentinel};

pub(crate) const MEMBER_FILE: &str = "member.json";
/// The file that a running member locks, so that no second process uses the directory.
const LOCK_FILE: &str = "lock";
/// The file by which the member detects that its Raft log has lost entries.
pub(crate) const SENTINEL_FILE: &str = "sentinel";
pub(crate) const LOG_DIR: &str = "log";
pub(crate) const SNAPSHOT_DIR: &str = "snapshots";
/// The subdirectory in which a recovery builds the new contents of the data directory.
pub(crate) const RECOVERY_DIR: &str = "recovering";

const FORMAT: u32 = 1;
/// The workaround for a data directory that must not be used.
pub(crate) const REJOIN_ADVICE: &str = "Remove this member (`dmctl offline-member --master --name NAME`), wipe its data directory, and restart \
 it with another master in --initial-cluster or --join. It then gets a new id. If a majority of the members \
 refuse to start, or this is the only member, see docs/reference/recovery.md.";

/// The content of `member.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberFile {
    /// Version of the directory's layout.
    pub format: u32,
    /// False while the directory is being created. Until then the member has not voted or acknowledged
    /// anything.
    pub ready: bool,
    /// Identity of this directory.
    pub node_id: u64,
    /// Name of the member that owns the directory.
    pub name: String,
    /// The member's cluster, once it has joined one.
    pub cluster_id: Option<String>,
    /// Whether the member has ever been a voter. If so, it never requests to join again, because it may have
    /// been removed.
    #[serde(default, rename = "joined")]
    pub was_voter: bool,
}

/// A locked data directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    member: MemberFile,
    /// Holds the lock; `None` once it is released.
    lock: Option<File>,
}

impl DataDir {
    /// Locks the directory, initialises it if it is new, and checks that it belongs to the member `name`.
    pub fn open(path: &Path, name: &str) -> Result<Self, StartError> {
        Self::open_with(path, name, crate::store::create)
    }

    /// Opens the directory like [`Self::open`], but calls `create_log` to create the log of a new directory.
    pub fn open_with(
        path: &Path,
        name: &str,
        create_log: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<Self, StartError> {
        let io = |what: &str| {
            let what = format!("{what} {}", path.display());
            move |error: io::Error| StartError::io(what, error)
        };

        disk::create_private_dir(path).map_err(io("cannot create the data directory"))?;
        check_access(path, &[LOCK_FILE, MEMBER_FILE, SENTINEL_FILE, LOG_DIR, SNAPSHOT_DIR])?;
        let lock = File::create(path.join(LOCK_FILE)).map_err(io("cannot lock the data directory"))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| StartError::InUse(path.display().to_string()))?;
        if let Err(error) = disk::make_private(path) {
            // A mounted volume may belong to another user. Its subdirectories belong to this process's user.
            tracing::warn!(path = %path.display(), %error, "cannot restrict the permissions of the data directory; other users can read it");
        }

        let member = match read_ready_member(path)? {
            Some(member) => member,
            None => Self::create(path, name, create_log).map_err(io("cannot create the data directory"))?,
        };
        if member.name != name {
            return Err(refused(
                path,
                &format!("the data belongs to member `{}`, not `{name}`,", member.name),
            ));
        }

        for part in [SENTINEL_FILE, "log/db", SNAPSHOT_DIR] {
            if !path.join(part).try_exists().map_err(io("cannot read the data directory"))? {
                return Err(refused(path, &format!("`{part}` is missing")));
            }
        }
        for part in [LOG_DIR, SNAPSHOT_DIR] {
            disk::make_private(&path.join(part))
                .map_err(io("cannot restrict the permissions of a subdirectory of"))?;
        }
        Ok(Self { path: path.to_owned(), member, lock: Some(lock) })
    }

    /// Locks an existing data directory without modifying it.
    pub fn open_read_only(path: &Path) -> Result<Self, StartError> {
        let io = |error| StartError::io(format!("cannot read {}", path.display()), error);
        let member = fs::read(path.join(MEMBER_FILE)).map_err(io)?;
        LaterVersion::check_json(MEMBER_FILE, &member, FORMAT).map_err(|later| io(later.into()))?;
        let member = serde_json::from_slice(&member).map_err(|error| io(error.into()))?;
        let lock = File::open(path.join(LOCK_FILE)).map_err(io)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| StartError::InUse(path.display().to_string()))?;
        Ok(Self { path: path.to_owned(), member, lock: Some(lock) })
    }

    /// Initialises a data directory with a new random id, discarding the remains of an interrupted attempt.
    fn create(
        path: &Path,
        name: &str,
        create_log: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<MemberFile> {
        // 48 bits: unique enough for a handful of members, and exact in every JSON reader.
        let node_id = rand::random_range(1..1_u64 << 48);
        let mut member = MemberFile {
            format: FORMAT,
            ready: false,
            node_id,
            name: name.to_owned(),
            cluster_id: None,
            was_voter: false,
        };
        write_member_file(path, &member)?;

        for (part, remove) in [
            (SENTINEL_FILE, fs::remove_file as fn(PathBuf) -> io::Result<()>),
            (LOG_DIR, fs::remove_dir_all),
            (SNAPSHOT_DIR, fs::remove_dir_all),
        ] {
            match remove(path.join(part)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }

        fs::create_dir(path.join(SNAPSHOT_DIR))?;
        Sentinel::create(&path.join(SENTINEL_FILE), node_id)?;
        create_log(&path.join(LOG_DIR))?;
        disk::sync_dir(path)?;
        dm_failpoints::hold(Failpoint::HalfMade);

        member.ready = true;
        write_member_file(path, &member)?;
        tracing::info!(path = %path.display(), node_id, "created a new data directory");
        Ok(member)
    }

    /// Durably records the cluster that this directory belongs to.
    pub fn set_cluster_id(&mut self, cluster_id: &str) -> io::Result<()> {
        self.update(MemberFile { cluster_id: Some(cluster_id.to_owned()), ..self.member.clone() })
    }

    /// Records that this directory's member has become a voter.
    pub fn mark_voter(&mut self) -> io::Result<()> {
        self.update(MemberFile { was_voter: true, ..self.member.clone() })
    }

    /// Durably replaces `member.json`. Fails if the directory's lock has been released.
    fn update(&mut self, member: MemberFile) -> io::Result<()> {
        if self.lock.is_none() {
            return Err(io::Error::other("the data directory is no longer locked by this process"));
        }
        write_member_file(&self.path, &member)?;
        self.member = member;
        Ok(())
    }

    /// Releases the lock. Call it only when nothing uses the directory any more.
    pub fn release(&mut self) {
        let Some(lock) = self.lock.take() else { return };
        // Closing the file is not enough: a child process that is being forked has it open for another moment.
        if let Err(error) = flock(&lock, FlockOperation::Unlock) {
            tracing::warn!(%error, "cannot unlock the data directory");
        }
    }

    /// Returns the content of `member.json`.
    pub fn member(&self) -> &MemberFile {
        &self.member
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        self.release();
    }
}

/// Returns the error for a data directory that must not be used.
fn refused(path: &Path, what: &str) -> StartError {
    StartError::Refused(format!("{what} in {}. {REJOIN_ADVICE}", path.display()))
}

/// Reads `member.json`. Returns `None` if the directory is new or unfinished, and so has to be created.
fn read_ready_member(path: &Path) -> Result<Option<MemberFile>, StartError> {
    let text = match fs::read(path.join(MEMBER_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let parts = [SENTINEL_FILE, LOG_DIR, SNAPSHOT_DIR, RECOVERY_DIR];
            return match parts.iter().find(|part| path.join(part).exists()) {
                Some(part) => Err(refused(path, &format!("`{part}` exists but there is no member.json"))),
                None => Ok(None),
            };
        }
        Err(error) => return Err(StartError::io("cannot read member.json", error)),
    };

    LaterVersion::check_json(MEMBER_FILE, &text, FORMAT)
        .map_err(|later| StartError::io(format!("cannot read {}", path.display()), later.into()))?;
    let member: MemberFile = serde_json::from_slice(&text)
        .map_err(|error| refused(path, &format!("member.json is damaged ({error})")))?;
    if member.format != FORMAT {
        return Err(refused(
            path,
            &format!("the directory layout has format {}, not {FORMAT},", member.format),
        ));
    }

    // A member with an unfinished directory has promised nothing, so the directory is recreated with a new id.
    Ok(member.ready.then_some(member))
}

fn write_member_file(path: &Path, member: &MemberFile) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(member).map_err(io::Error::other)?;
    dm_failpoints::hold(Failpoint::BeforeMemberFile);
    disk::replace_atomically(path, MEMBER_FILE, &[&text, b"\n"])?;
    dm_failpoints::hold(Failpoint::AfterMemberFile);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_directory_keeps_its_identity_and_refuses_others() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path(), "m1").unwrap();
        let id = first.member().node_id;
        assert!(matches!(DataDir::open(dir.path(), "m1"), Err(StartError::InUse(_))));
        drop(first);
        let mut again = DataDir::open(dir.path(), "m1").unwrap();
        assert_eq!(again.member().node_id, id);
        again.set_cluster_id("c").unwrap();
        drop(again);
        assert!(matches!(DataDir::open(dir.path(), "m2"), Err(StartError::Refused(_))));
        assert_eq!(DataDir::open(dir.path(), "m1").unwrap().member().cluster_id.as_deref(), Some("c"));
        fs::remove_file(dir.path().join("sentinel")).unwrap();
        assert!(matches!(DataDir::open(dir.path(), "m1"), Err(StartError::Refused(_))));
        fs::remove_file(dir.path().join(MEMBER_FILE)).unwrap();
        assert!(matches!(DataDir::open(dir.path(), "m1"), Err(StartError::Refused(_))));
    }

    #[test]
    fn permissions_are_restricted_even_in_a_directory_of_an_older_version() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("new").join("m1");
        let mode = |part: &str| fs::metadata(path.join(part)).unwrap().permissions().mode() & 0o777;
        drop(DataDir::open(&path, "m1").unwrap());
        assert_eq!(["", "log", "snapshots"].map(mode), [0o700; 3]);
        for part in ["", "log", "snapshots"] {
            fs::set_permissions(path.join(part), fs::Permissions::from_mode(0o755)).unwrap();
        }
        drop(DataDir::open(&path, "m1").unwrap());
        assert_eq!(["", "log", "snapshots"].map(mode), [0o700; 3]);
    }

    #[test]
    fn member_json_of_earlier_versions_is_read() {
        let text = r#"{"format":1,"ready":true,"node_id":5,"name":"m1","cluster_id":"c","joined":true}"#;
        let member: MemberFile = serde_json::from_str(text).unwrap();
        assert!(member.was_voter);
        assert_eq!(serde_json::to_string(&member).unwrap(), text);
    }

    #[test]
    fn an_unfinished_directory_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let member = MemberFile {
            format: 1,
            ready: false,
            node_id: 5,
            name: "m1".into(),
            cluster_id: None,
            was_voter: false,
        };
        write_member_file(dir.path(), &member).unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        assert_ne!(DataDir::open(dir.path(), "m1").unwrap().member().node_id, 5);
    }
}
