//! The log store's trees in sled: opening them, and reading them whole.
use std::{
    fs::{self, File},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::{Duration, Instant},
};

use dm_proto::peer as pb;
use prost::Message;

use super::keys::{self, Assembler};
use crate::{
    StartError, codec, disk, envelope,
    types::{Entry, LogId, Vote},
};

pub const VOTE: &[u8] = b"vote";
pub const PURGED: &[u8] = b"purged";
pub const COMMITTED: &[u8] = b"committed";
/// sled releases its lock a moment after the last handle is dropped.
const LOCK_WAIT: Duration = Duration::from_secs(10);

/// The open store.
#[derive(Debug, Clone)]
pub struct Trees {
    pub db: sled::Db,
    pub log: sled::Tree,
    pub meta: sled::Tree,
}

/// What the store holds, checked.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Found {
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

    /// The message under `key` in the metadata.
    pub fn meta<T: Message + Default>(&self, key: &[u8]) -> io::Result<Option<T>> {
        let Some(value) = self.meta.get(key).map_err(io::Error::other)? else { return Ok(None) };
        let name = String::from_utf8_lossy(key);
        let bad = |what: &dyn std::fmt::Display| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{name}: {what}"))
        };
        let body = envelope::open(key, &value).map_err(|damage| bad(&damage))?;
        T::decode(body).map(Some).map_err(|error| bad(&error))
    }

    /// Reads everything once.
    pub fn scan(&self) -> Result<Found, String> {
        let text = |error: io::Error| error.to_string();
        let vote = self.meta::<pb::Vote>(VOTE).map_err(text)?;
        let vote = vote.map(|vote| codec::vote_from_pb(Some(vote))).transpose().map_err(|e| e.to_string())?;
        let purged = self.meta::<pb::LogId>(PURGED).map_err(text)?.map(codec::log_id_from_pb);
        self.meta::<pb::LogId>(COMMITTED).map_err(text)?;
        let mut assembler = Assembler::default();
        let mut last: Option<LogId> = None;
        for pair in self.log.iter() {
            let (key, value) = pair.map_err(|error| error.to_string())?;
            let Some(entry) = assembler.push(&key, &value).map_err(|e| e.to_string())? else { continue };
            let id = entry.log_id;
            match last {
                Some(before) if id.index != before.index + 1 => {
                    return Err(format!("log entries {} to {} are missing", before.index + 1, id.index - 1));
                }
                Some(before) if id.leader_id < before.leader_id => {
                    return Err(format!("the term of log entry {} is lower than that before it", id.index));
                }
                None if id.index > purged.map_or(0, |purged| purged.index + 1) => {
                    return Err(format!("log entries before {} are missing", id.index));
                }
                _ => last = Some(id),
            }
        }
        assembler.finish().map_err(|e| e.to_string())?;
        // Entries up to `purged` may be left over from a purge that was cut off.
        let last = last.max(purged);
        Ok(Found { vote, purged, last })
    }

    pub fn id_at(&self, index: u64) -> Result<Option<LogId>, String> {
        let mut assembler = Assembler::default();
        for pair in self.log.range(keys::key(index, 0)..keys::key(index + 1, 0)) {
            let (key, value) = pair.map_err(|error| error.to_string())?;
            if let Some(entry) = assembler.push(&key, &value).map_err(|e| e.to_string())? {
                return Ok(Some(entry.log_id));
            }
        }
        Ok(None)
    }
}

/// Makes an empty store.
pub fn create(path: &Path) -> io::Result<()> {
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

/// sled panics on some kinds of damage. That counts as an error: the store can't be used.
pub fn catch_panic<R>(what: &str, f: impl FnOnce() -> R) -> Result<R, String> {
    catch_unwind(AssertUnwindSafe(f)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        format!("{what} panicked: {}", text.unwrap_or_default())
    })
}

/// Opens the files; `Refused` says what is damaged in them.
pub fn open_trees(path: &Path) -> Result<Trees, StartError> {
    let started = Instant::now();
    // Unfinished snapshots of sled's index: after a kill sled would take one for a finished one.
    let entries = fs::read_dir(path).map_err(|error| StartError::io("reading the log folder", error))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name.to_string_lossy().ends_with(".generating") {
            fs::remove_file(entry.path()).map_err(|error| StartError::io("removing a left-over", error))?;
        }
    }
    loop {
        let opened = catch_panic("opening the log store", || Trees::open(path));
        let error = match opened.map_err(StartError::Refused)? {
            Ok(trees) => return Ok(trees),
            Err(sled::Error::Io(error)) => error,
            Err(error) => return Err(StartError::Refused(error.to_string())),
        };
        let text = error.to_string();
        if text.contains("acquire lock") {
            if started.elapsed() > LOCK_WAIT {
                return Err(StartError::InUse(path.display().to_string()));
            }
            // This process has the lock of the data directory, so sled's lock is left from an instance that is being closed.
            std::thread::sleep(Duration::from_millis(20));
        } else if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull {
            return Err(StartError::io("opening the log store", error));
        } else {
            return Err(StartError::Refused(text));
        }
    }
}

/// Calls `take` with the entries after `last`, in order, until it returns false. The error says what is damaged or missing; `take` has got
/// the entries before that.
pub fn entries_after(
    path: &Path,
    last: Option<LogId>,
    mut take: impl FnMut(Entry) -> bool,
) -> Result<(), String> {
    let trees = open_trees(path).map_err(|error| format!("the log can't be opened: {error}"))?;
    let mut next = last.map_or(0, |id| id.index + 1);
    let mut read = || -> Result<(), String> {
        let mut assembler = Assembler::default();
        for pair in trees.log.range(keys::key(next, 0)..) {
            let (key, value) = pair.map_err(|error| error.to_string())?;
            let Some(entry) = assembler.push(&key, &value).map_err(|e| e.to_string())? else { continue };
            if entry.log_id.index != next {
                return Err(format!("log entries {next} to {} are missing", entry.log_id.index - 1));
            }
            next += 1;
            if !take(entry) {
                return Ok(());
            }
        }
        assembler.finish().map_err(|e| e.to_string())
    };
    catch_panic("reading the log", &mut read).and_then(|read| read)
}
