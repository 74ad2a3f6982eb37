//! Removes files that nobody needs any more.
use std::{
    io,
    sync::Arc,
    time::{Duration, SystemTime},
};

use dm_binlog::file_number;
use dm_replication::StartAt;
use rustix::fs::statvfs;
use tracing::info;

use crate::{
    error::RelayError,
    folder::LogFile,
    log::{RelayLog, blocking},
};

/// Bytes of the disk that are left to others, if it is not a small one.
const RESERVE: u64 = 256 << 20;

/// What is to go, of all that is not needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Purge {
    /// Everything before this file.
    Before {
        /// Its folder; empty: the newest one that has it.
        folder: String,
        /// Its name.
        file: String,
    },
    /// What was last written so long ago.
    OlderThan(Duration),
    /// The oldest, until the disk has so many bytes free.
    KeepFree(u64),
}

/// Size of a file system and what is free of it, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// All of it.
    pub capacity: u64,
    /// What we may still use.
    pub available: u64,
}

impl Space {
    /// Of the disk that a folder is on.
    ///
    /// # Errors
    /// The system's.
    pub fn of(path: &std::path::Path) -> Result<Self, RelayError> {
        let found = statvfs(path).map_err(|e| RelayError::io("look at the disk of", path)(e.into()))?;
        Ok(Self { capacity: found.f_blocks * found.f_frsize, available: found.f_bavail * found.f_frsize })
    }
}

/// Files that went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Purged {
    /// How many.
    pub files: usize,
    /// Their bytes.
    pub bytes: u64,
}

impl RelayLog {
    /// Of the disk that it is on.
    ///
    /// # Errors
    /// The system's.
    pub fn space(&self) -> Result<Space, RelayError> {
        Space::of(self.folder.path())
    }

    /// The worker itself, and others, need some of the disk: it is full for us before it is full.
    pub(crate) fn must_have_room(&self, bytes: u64) -> Result<(), RelayError> {
        let space = self.space()?;
        if space.available > bytes + RESERVE.min(space.capacity / 16) {
            return Ok(());
        }
        Err(RelayError::io("write below", self.path())(io::ErrorKind::StorageFull.into()))
    }

    /// Removes files, oldest first, up to the first one that has to stay: that is written, that a stream from one of `needed` (positions of
    /// the present server) will ask for, or that is not meant.
    ///
    /// # Errors
    /// The disk's, or a file that is not there.
    pub async fn purge(self: &Arc<Self>, what: Purge, needed: Vec<StartAt>) -> Result<Purged, RelayError> {
        let log = Arc::clone(self);
        blocking(move || log.purge_now(&what, &needed)).await
    }

    fn purge_now(&self, what: &Purge, needed: &[StartAt]) -> Result<Purged, RelayError> {
        let head = self.head();
        let mut stays = head.end.file_number();
        for at in needed {
            let file = self.needed(&head, at)?;
            stays = stays.min(file.map_or(0, |file| file_number(&file)));
        }
        let histories = self.folder.histories()?;
        let limit = match what {
            Purge::Before { folder, file } => Some(self.find(&histories, folder, file)?),
            _ => None,
        };
        let now = SystemTime::now();
        let mut purged = Purged::default();
        for (index, history) in histories.iter().enumerate() {
            let present =
                *history == head.history || (head.history.is_empty() && index + 1 == histories.len());
            let mut whole = !present;
            for file in self.folder.files(history)? {
                let number = file_number(&file.name);
                let meant = match what {
                    Purge::Before { .. } => limit.is_some_and(|limit| (index, number) < limit),
                    Purge::OlderThan(age) => is_older(&file, now, *age),
                    Purge::KeepFree(bytes) => self.space()?.available < *bytes,
                };
                if !meant || (present && number >= stays) {
                    whole = false;
                    break;
                }
                let path = self.folder.path().join(history).join(&file.name);
                std::fs::remove_file(&path).map_err(RelayError::io("remove", &path))?;
                info!(file = %path.display(), bytes = file.size, "a relay log file is purged");
                purged.files += 1;
                purged.bytes += file.size;
            }
            if !whole {
                break;
            }
            self.folder.remove(history)?;
        }
        Ok(purged)
    }

    fn find(&self, histories: &[String], folder: &str, file: &str) -> Result<(usize, u64), RelayError> {
        for (index, history) in histories.iter().enumerate().rev() {
            let asked = folder.is_empty() || history == folder;
            if asked && self.folder.files(history)?.iter().any(|f| f.name == file) {
                return Ok((index, file_number(file)));
            }
        }
        let place = if folder.is_empty() { String::new() } else { format!(" in {folder}") };
        Err(RelayError::Absent(format!("{file}{place}")))
    }
}

fn is_older(file: &LogFile, now: SystemTime, age: Duration) -> bool {
    now.duration_since(file.modified).is_ok_and(|old| old > age)
}
