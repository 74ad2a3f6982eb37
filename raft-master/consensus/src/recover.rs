//! Recovery from the loss of a majority: reads one member's data directory and creates a new cluster from it.
use std::{collections::BTreeMap, fs, io, path::Path};

use openraft::EntryPayload;

use crate::{
    ConsensusConfig, Machine, StartError,
    data_dir::{DataDir, LOG_DIR, MEMBER_FILE, RECOVERY_DIR, SENTINEL_FILE, SNAPSHOT_DIR},
    disk,
    later_version::LaterVersion,
    ownership::Owner,
    snapshot::{SnapshotDir, read_snapshot},
    store::{Sentinel, entries_after},
    types::{LogId, Membership, PeerNode, SnapshotMeta, StoredMembership, log_id},
};

/// The state read from the data directory of one member of a lost cluster.
pub struct SurvivingState<M> {
    /// Name of the member, or `None` if the state comes from a snapshot file.
    pub member: Option<String>,
    /// The member's cluster id, or an empty string if it never joined a cluster.
    pub cluster_id: String,
    /// The term of the last entry in `machine`. The member with the highest (term, index) is the most up to
    /// date.
    pub term: u64,
    /// The index of the last entry in `machine`.
    pub index: u64,
    /// The state after all log entries, including those that may never have been committed.
    pub machine: M,
    /// What is damaged or missing in the data directory, one sentence each.
    pub problems: Vec<String>,
}

impl<M: Machine> SurvivingState<M> {
    /// Reads and verifies a snapshot file.
    pub fn read_file(path: &Path, mut machine: M) -> Result<Self, StartError> {
        let what = format!("cannot read {}", path.display());
        let stored = read_snapshot(path).map_err(|error| StartError::io(&what, error))?;
        machine.restore(&stored.data).map_err(|error| StartError::Refused(format!("{what}: {error}")))?;
        let (term, index) = stored.meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        Ok(Self { member: None, cluster_id: stored.cluster_id, term, index, machine, problems: Vec::new() })
    }

    /// Reads a data directory without modifying it. Takes its lock, so the member must be stopped. `scratch`
    /// must be an empty, owner-only directory with enough space for a copy of the log.
    pub fn read(dir: &Path, scratch: &Path, mut machine: M) -> Result<Self, StartError> {
        let dir = DataDir::open_read_only(dir)?;
        let Replayed { last, problems } = replay(&dir, scratch, &mut machine)?;
        let member = dir.member();
        Ok(Self {
            member: Some(member.name.clone()),
            cluster_id: member.cluster_id.clone().unwrap_or_default(),
            term: last.map_or(0, |id| id.leader_id.term),
            index: last.map_or(0, |id| id.index),
            machine,
            problems,
        })
    }
}

/// The result of [`replay`].
pub(crate) struct Replayed {
    /// The last applied entry.
    last: Option<LogId>,
    /// What is damaged or missing.
    problems: Vec<String>,
}

/// Applies a data directory's snapshot and log to `machine`, reading the log from a copy in `scratch`. Fails with
/// `Refused` if a later version has written to the directory.
pub(crate) fn replay<M: Machine>(
    dir: &DataDir,
    scratch: &Path,
    machine: &mut M,
) -> Result<Replayed, StartError> {
    let path = dir.path();
    let io = |what: &'static str| move |error| StartError::io(format!("{what} of {}", path.display()), error);
    let refused = |what: String| StartError::Refused(format!("cannot read {}: {what}", path.display()));

    let acknowledged = match Sentinel::open_read_only(&path.join(SENTINEL_FILE)) {
        Err(error) if LaterVersion::is_cause_of(&error) => return Err(refused(error.to_string())),
        sentinel => sentinel.map(|sentinel| sentinel.tail()),
    };

    let snapshots = SnapshotDir::new(path.join(SNAPSHOT_DIR));
    let (stored, mut problems) = snapshots.newest().map_err(io("cannot read the snapshots"))?;
    let mut last = None;
    if let Some(stored) = stored {
        machine.restore(&stored.data).map_err(|error| refused(error.to_string()))?;
        last = stored.meta.last_log_id;
    }

    // Opening sled's files changes them, so the log is read from a copy.
    copy_dir(&path.join(LOG_DIR), &scratch.join(LOG_DIR)).map_err(io("cannot copy the Raft log"))?;
    let mut unknown = None;
    let tail = acknowledged.as_ref().ok().copied().flatten();
    let read = entries_after(&scratch.join(LOG_DIR), last, tail, |entry| {
        if let EntryPayload::Normal(command) = &entry.payload
            && let Err(error) = machine.apply(entry.log_id.index, &command.0)
        {
            unknown = Some(format!("log entry {}: {error}", entry.log_id.index));
            return false;
        }
        last = Some(entry.log_id);
        true
    });

    if let Some(unknown) = unknown {
        return Err(refused(unknown));
    }
    match read {
        Ok(()) => {}
        Err(error) if LaterVersion::is_cause_of(&error) => return Err(refused(error.to_string())),
        Err(damage) => problems.push(damage.to_string()),
    }

    match acknowledged {
        Ok(tail) if tail > last => problems.push(format!(
            "the log ends with entry {}, but this member had stored entries up to {}: the changes in \
             between are lost",
            last.map_or(0, |id| id.index),
            tail.map_or(0, |id| id.index)
        )),
        Ok(_) => {}
        Err(error) => problems.push(format!("cannot check whether the end of the log is missing: {error}")),
    }
    Ok(Replayed { last, problems })
}

/// Creates the data directory of a new single-member cluster whose log starts after `index`. Rejects a
/// directory that already holds a member's data. After a crash, the directory is either complete or rejected
/// at start-up.
///
/// If root calls this function, the files belong to the directory's owner. A directory that does not exist is given to
/// `default_owner`.
pub fn create_recovered<M: Machine>(
    config: &ConsensusConfig,
    cluster_id: &str,
    index: u64,
    machine: &M,
    default_owner: Option<Owner>,
) -> Result<(), StartError> {
    let config = config.clone().validated()?;
    let path = &config.data_dir;
    let io = |error| StartError::io(format!("cannot create the data directory {}", path.display()), error);

    let existing_owner = Owner::of(path).map_err(io)?;
    disk::create_private_dir(path).map_err(io)?;
    if let (None, Some(owner)) = (existing_owner, default_owner) {
        owner.take_over(path).map_err(io)?;
    }
    if let Some(part) = DATA_DIR_ENTRIES.iter().find(|part| path.join(part).exists()) {
        let message = format!(
            "{} already contains `{part}` of a member; specify an empty data directory",
            path.display()
        );
        return Err(StartError::Refused(message));
    }

    let unfinished = path.join(RECOVERY_DIR);
    disk::remove_dir(&unfinished).map_err(io)?;
    let mut dir = DataDir::open(&unfinished, &config.name)?;
    let id = dir.member().node_id;
    let node = PeerNode::new(&config.name, &config.advertise_peer, &config.advertise_client);
    // Use term 0, so that the first election of the new cluster has a higher term.
    let last = Some(log_id(0, index));
    let alone = Membership::new(vec![[id].into()], BTreeMap::from([(id, node)]))
        .map_err(|error| StartError::Engine(error.to_string()))?;
    let meta = SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, alone) };
    SnapshotDir::new(unfinished.join(SNAPSHOT_DIR))
        .write(&meta, cluster_id, &machine.snapshot())
        .map_err(io)?;

    dir.set_cluster_id(cluster_id).map_err(io)?;
    drop(dir);
    if let Some(owner) = existing_owner.or(default_owner) {
        owner.take_over(&unfinished).map_err(io)?;
    }

    // `member.json` comes last: a member refuses a directory without it.
    for part in DATA_DIR_ENTRIES {
        fs::rename(unfinished.join(part), path.join(part)).map_err(io)?;
        disk::sync_dir(path).map_err(io)?;
    }
    disk::remove_dir(&unfinished).map_err(io)
}

/// The parts of a data directory; `member.json` comes last.
const DATA_DIR_ENTRIES: [&str; 4] = [LOG_DIR, SNAPSHOT_DIR, SENTINEL_FILE, MEMBER_FILE];

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    disk::create_private_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &to)?
        } else {
            fs::copy(entry.path(), to).map(drop)?
        }
    }
    Ok(())
}
