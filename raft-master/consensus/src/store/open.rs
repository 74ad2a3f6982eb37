//! Opens the log store of a data directory and verifies its contents.
use std::{fs::File, io, path::Path};

use super::{
    Sentinel,
    trees::{LogSummary, Trees, catch_panic, open_trees},
};
use crate::{
    StartError,
    data_dir::{DataDir, LOG_DIR, REJOIN_ADVICE, SENTINEL_FILE},
    later_version::LaterVersion,
};

/// Returns the start-up error for a corrupt log, with the workaround.
fn damaged(path: &Path, what: &str) -> StartError {
    StartError::Refused(format!("the log in {} is damaged: {what}. {REJOIN_ADVICE}", path.display()))
}

/// Returns the start-up error for a log that cannot be read, because it is corrupt or a later version wrote
/// it.
fn unreadable(path: &Path, error: io::Error) -> StartError {
    if LaterVersion::is_cause_of(&error) {
        StartError::io(format!("cannot read {}", path.display()), error)
    } else {
        damaged(path, &error.to_string())
    }
}

/// A verified log.
pub(super) struct OpenedLog {
    pub trees: Trees,
    pub sentinel: Sentinel,
    /// sled's data file, for syncing.
    pub file: File,
    /// The summary has the newer of the log's and the sentinel's votes.
    pub summary: LogSummary,
}

/// Opens the Raft log, and rejects it if it is corrupt or lacks entries that the sentinel file records as durable.
pub(super) fn open(dir: &DataDir) -> Result<OpenedLog, StartError> {
    let path = dir.path().join(LOG_DIR);
    let refused =
        |what: String| StartError::Refused(format!("{what} in {}. {REJOIN_ADVICE}", dir.path().display()));

    let sentinel = Sentinel::open(&dir.path().join(SENTINEL_FILE)).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => refused(error.to_string()),
        _ => StartError::io(format!("cannot read the sentinel file of {}", dir.path().display()), error),
    })?;
    let member = dir.member();
    if sentinel.node_id() != member.node_id {
        return Err(refused("member.json and the sentinel file belong to different nodes".into()));
    }
    // `member.json` is written first, so only the sentinel file may lack the cluster.
    if sentinel.cluster_id().is_some() && sentinel.cluster_id() != member.cluster_id.as_deref() {
        return Err(refused("member.json and the sentinel file belong to different clusters".into()));
    }

    let trees = open_trees(&path)?.map_err(|error| unreadable(&path, error))?;
    let scanned = catch_panic("reading the log", || {
        let found = trees.scan(sentinel.tail())?;
        trees.check_purged_pages(found.purged)?;
        Ok(found)
    });
    let mut found = scanned.and_then(|found| found).map_err(|error| unreadable(&path, error))?;
    let file = File::open(path.join("db"))
        .map_err(|error| StartError::io("cannot open the file of the Raft log", error))?;

    if let Some(tail) = sentinel.tail() {
        let lost =
            |what: String| damaged(&path, &format!("entry {} was acknowledged, but {what}", tail.index));
        match found.last {
            Some(last) if last.index >= tail.index => {}
            last => return Err(lost(format!("the log ends at {:?}", last.map(|last| last.index)))),
        }
        if found.purged.is_none_or(|purged| purged.index < tail.index) {
            let stored = catch_panic("reading the log", || trees.id_at(tail.index));
            match stored.and_then(|id| id).map_err(|error| unreadable(&path, error))? {
                Some(id) if id == tail => {}
                _ => return Err(lost("a different entry is stored at its index".into())),
            }
        }
    }

    found.vote = match (found.vote, sentinel.vote()) {
        (Some(a), Some(b)) => match a.partial_cmp(&b) {
            Some(std::cmp::Ordering::Less) => Some(b),
            Some(_) => Some(a),
            None => {
                return Err(refused(format!("there are two conflicting votes for one term, {a} and {b},")));
            }
        },
        (a, b) => a.or(b),
    };
    Ok(OpenedLog { trees, sentinel, file, summary: found })
}
