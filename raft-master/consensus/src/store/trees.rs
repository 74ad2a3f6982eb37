//! Opens and scans the sled trees of the log store.
use std::{
    fs::{self, File},
    io,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::{Duration, Instant},
};

use dm_proto::peer as pb;
use prost::Message;

use super::keys::{self, EntryAssembler};
use crate::{
    StartError, codec, disk, envelope,
    later_version::LaterVersion,
    types::{Entry, LogId, Vote},
};

pub(super) const VOTE: &[u8] = b"vote";
pub(super) const PURGED: &[u8] = b"purged";
pub(super) const COMMITTED: &[u8] = b"committed";
/// How long to wait for sled's file lock, which sled releases a moment after the last handle is dropped.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The open store.
#[derive(Debug, Clone)]
pub(super) struct Trees {
    pub db: sled::Db,
    pub log: sled::Tree,
    pub meta: sled::Tree,
}

/// The vote and the bounds of the log, as verified by a scan.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct LogSummary {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    /// The last entry, or `purged` when there is none.
    pub last: Option<LogId>,
}

impl Trees {
    fn open(path: &Path) -> sled::Result<Self> {
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(64 << 20)
            .mode(sled::Mode::HighThroughput)
            // `Flusher` makes entries durable; this only bounds what sled keeps in memory.
            .flush_every_ms(Some(1000));
        let db = config.open()?;
        Ok(Self { log: db.open_tree("log")?, meta: db.open_tree("meta")?, db })
    }

    /// Reads the message stored under `key` in the metadata tree.
    pub(super) fn meta<T: Message + Default>(&self, key: &[u8]) -> io::Result<Option<T>> {
        let Some(value) = self.meta.get(key).map_err(io::Error::other)? else { return Ok(None) };
        let name = String::from_utf8_lossy(key);
        let bad = |what: &dyn std::fmt::Display| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{name}: {what}"))
        };
        let body = envelope::open(key, &value).map_err(|damage| {
            damage.to_later_version(&format!("the log's `{name}`")).map_or_else(|| bad(&damage), Into::into)
        })?;
        T::decode(body).map(Some).map_err(|error| bad(&error))
    }

    /// Reads and verifies the metadata and every unpurged entry. `tail` is the tail in the sentinel file.
    /// Keys outside the returned bounds are left over from an interrupted purge or truncation.
    pub(super) fn scan(&self, tail: Option<LogId>) -> io::Result<LogSummary> {
        let vote = self.meta::<pb::Vote>(VOTE)?;
        let vote = vote.map(|vote| codec::vote_from_pb(Some(vote))).transpose().map_err(invalid_data)?;
        let purged = self.meta::<pb::LogId>(PURGED)?.map(codec::log_id_from_pb);
        let committed = self.meta::<pb::LogId>(COMMITTED)?.map(codec::log_id_from_pb);

        let mut last: Option<LogId> = None;
        let gap = self.walk(next_index(purged), |Entry { log_id: id, .. }| {
            if last.is_some_and(|previous| id.leader_id < previous.leader_id) {
                return Err(invalid_data(format!(
                    "log entry {} has a lower term than the previous entry",
                    id.index
                )));
            }
            last = Some(id);
            Ok(true)
        })?;
        let last = last.max(purged);

        if let Some(gap) = gap {
            // Earlier versions lowered the sentinel's tail and then truncated from the front. If that was
            // interrupted, the gap starts right after the tail, nothing in or after the gap is committed, and
            // the rest of the log is intact.
            let truncated = last == tail
                && next_index(committed) <= gap.start
                && self.walk(gap.end, |_| Ok(true))?.is_none();
            if !truncated {
                return Err(missing_entries_error(&gap));
            }
        }
        Ok(LogSummary { vote, purged, last })
    }

    /// Reads the pages before the first entry, which [`Self::scan`] skips. Every purge reads those pages, so damage
    /// that start-up missed would later surface as an I/O error.
    pub(super) fn check_purged_pages(&self, purged: Option<LogId>) -> io::Result<()> {
        self.log
            .range(..keys::key(next_index(purged), 0))
            .try_for_each(|pair| pair.map(drop).map_err(invalid_data))
    }

    /// Calls `visit` with consecutive entries from index `next` until it returns false. If the entries end at
    /// a gap, returns the indexes that are missing or lack their first part.
    fn walk(
        &self,
        mut next: u64,
        mut visit: impl FnMut(Entry) -> io::Result<bool>,
    ) -> io::Result<Option<Range<u64>>> {
        let mut assembler = EntryAssembler::default();
        for pair in self.log.range(keys::key(next, 0)..) {
            let (key, value) = pair.map_err(invalid_data)?;
            if let Some((index, part)) = keys::split(&key)
                && (index, part) != (next, 0)
                && assembler.finish().is_ok()
            {
                let gap_end = if part > 0 { index.saturating_add(1) } else { index };
                return Ok(Some(next..gap_end));
            }
            if let Some(entry) = assembler.push(&key, &value)? {
                next += 1;
                if !visit(entry)? {
                    return Ok(None);
                }
            }
        }
        assembler.finish()?;
        Ok(None)
    }

    /// Returns the log id of the entry at `index`, if it exists.
    pub(super) fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        let mut id = None;
        self.walk(index, |entry| {
            id = Some(entry.log_id);
            Ok(false)
        })?;
        Ok(id)
    }
}

/// Returns the index of the entry after `id`, or 0 for `None`.
pub(super) fn next_index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

fn invalid_data(what: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

fn missing_entries_error(gap: &Range<u64>) -> io::Error {
    invalid_data(format!("log entries {} to {} are missing", gap.start, gap.end - 1))
}

/// Creates an empty log store and syncs it to disk.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    let trees = Trees::open(path).map_err(io::Error::other)?;
    trees.db.flush().map_err(io::Error::other)?;
    drop(trees);
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            File::open(entry.path())?.sync_all()?;
        }
    }
    disk::sync_dir(path)
}

/// Runs `f` and converts a panic into an `InvalidData` error, because sled panics on some kinds of
/// corruption.
pub(super) fn catch_panic<R>(what: &str, f: impl FnOnce() -> R) -> io::Result<R> {
    catch_unwind(AssertUnwindSafe(f)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        invalid_data(format!("{what} panicked: {}", text.unwrap_or_default()))
    })
}

/// Opens sled's files. The outer error is an I/O or locking failure; the inner error means that the contents
/// are unreadable.
pub(super) fn open_trees(path: &Path) -> Result<io::Result<Trees>, StartError> {
    let started = Instant::now();
    // Remove unfinished snapshots of sled's index: after a kill, sled would mistake them for complete ones.
    let entries = fs::read_dir(path)
        .map_err(|error| StartError::io("cannot read the directory of the Raft log", error))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name.to_string_lossy().ends_with(".generating") {
            fs::remove_file(entry.path())
                .map_err(|error| StartError::io("cannot remove a temporary file of the Raft log", error))?;
        }
    }

    loop {
        let error = match catch_panic("opening the log store", || Trees::open(path)) {
            Ok(Ok(trees)) => return Ok(Ok(trees)),
            Ok(Err(sled::Error::Io(error))) => error,
            // No release used an older sled, so a different version must be a later one.
            Ok(Err(sled::Error::Unsupported(text))) if text.contains("pagecache version") => {
                return Ok(Err(LaterVersion(
                    "the Raft log has the file format of another version of sled".into(),
                )
                .into()));
            }
            Ok(Err(error)) => return Ok(Err(invalid_data(error))),
            Err(panic) => return Ok(Err(panic)),
        };

        let text = error.to_string();
        if text.contains("acquire lock") {
            if started.elapsed() > LOCK_TIMEOUT {
                return Err(StartError::InUse(path.display().to_string()));
            }
            // This process has the lock of the data directory, so sled's lock is left from an instance that is being
            // closed.
            std::thread::sleep(Duration::from_millis(20));
        } else if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull {
            return Err(StartError::io("cannot open the Raft log", error));
        } else {
            return Ok(Err(invalid_data(text)));
        }
    }
}

/// Calls `visit` with the entries after `last`, in order, until it returns false. `tail` is the tail in the
/// sentinel file. An error describes what is damaged, missing or from a later version; `visit` may already
/// have received the preceding entries.
pub(crate) fn entries_after(
    path: &Path,
    last: Option<LogId>,
    tail: Option<LogId>,
    mut visit: impl FnMut(Entry) -> bool,
) -> io::Result<()> {
    let unopened = |error: &dyn std::fmt::Display| invalid_data(format!("cannot open the Raft log: {error}"));
    let trees = open_trees(path).map_err(|error| unopened(&error))?;
    let trees =
        trees.map_err(|error| if LaterVersion::is_cause_of(&error) { error } else { unopened(&error) })?;

    let end = match catch_panic("reading the log", || trees.scan(tail)).and_then(|found| found) {
        Ok(found) => next_index(found.last),
        Err(error) if LaterVersion::is_cause_of(&error) => return Err(error),
        // The damage may be in entries that are not needed, so read as far as possible.
        Err(_) => u64::MAX,
    };

    let walk = || trees.walk(next_index(last), |entry| Ok(entry.log_id.index < end && visit(entry)));
    match catch_panic("reading the log", walk)?? {
        Some(gap) if gap.start < end => Err(missing_entries_error(&gap)),
        _ => Ok(()),
    }
}
