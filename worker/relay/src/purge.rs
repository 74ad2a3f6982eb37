//! Purges relay log files that no task needs any more.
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

/// The disk space that the relay log leaves free. On a small disk, the reserve is 1/16 of the capacity.
const RESERVE: u64 = 256 << 20;

/// Selects the files to purge among those that no task needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Purge {
    /// All files before the given file.
    Before {
        /// The subdirectory of the file. An empty string selects the newest subdirectory that contains the
        /// file.
        folder: String,
        /// The name of the first file to keep.
        file: String,
    },
    /// The files that have not been modified for this long.
    OlderThan(Duration),
    /// The oldest files, until this many bytes are free on the disk.
    KeepFree(u64),
}

/// The size and the free space of a file system, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    pub capacity: u64,
    /// The free space that this process may use.
    pub available: u64,
}

impl Space {
    /// Returns the size and the free space of the file system that contains `path`.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn of(path: &std::path::Path) -> Result<Self, RelayError> {
        let found =
            statvfs(path).map_err(|e| RelayError::io("check the free disk space of", path)(e.into()))?;
        Ok(Self { capacity: found.f_blocks * found.f_frsize, available: found.f_bavail * found.f_frsize })
    }
}

/// The result of a purge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Purged {
    /// The number of removed files.
    pub files: usize,
    /// The total size of the removed files.
    pub bytes: u64,
}

impl RelayLog {
    /// Returns the size and the free space of the file system that contains the relay log.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn space(&self) -> Result<Space, RelayError> {
        Space::of(self.folder.path())
    }

    /// Fails with a disk-full error if writing `bytes` would use the space that is reserved for the worker
    /// and other programs.
    pub(crate) fn must_have_room(&self, bytes: u64) -> Result<(), RelayError> {
        let space = self.space()?;
        if space.available > bytes + RESERVE.min(space.capacity / 16) {
            return Ok(());
        }
        Err(RelayError::io("write to relay log directory", self.path())(io::ErrorKind::StorageFull.into()))
    }

    /// Removes relay log files, oldest first. Stops at the first file that `policy` does not select, that is
    /// being written, or that a stream starting at one of `needed` (positions on the current server) will
    /// read.
    ///
    /// # Errors
    /// Fails on an I/O error, or if `policy` names a file that does not exist.
    pub async fn purge(self: &Arc<Self>, policy: Purge, needed: Vec<StartAt>) -> Result<Purged, RelayError> {
        let log = Arc::clone(self);
        blocking(move || log.purge_now(&policy, &needed)).await
    }

    /// Implements [`Self::purge`] with blocking I/O. Also removes previous subdirectories that have no binlog
    /// files left.
    fn purge_now(&self, policy: &Purge, needed: &[StartAt]) -> Result<Purged, RelayError> {
        let head = self.head();
        let mut first_needed = head.end.file_number();
        for at in needed {
            let file = self.needed(&head, at)?;
            first_needed = first_needed.min(file.map_or(0, |file| file_number(&file)));
        }
        let subdirs = self.folder.histories()?;
        let limit = match policy {
            Purge::Before { folder, file } => Some(self.find(&subdirs, folder, file)?),
            _ => None,
        };
        let now = SystemTime::now();
        let mut purged = Purged::default();
        for (index, subdir) in subdirs.iter().enumerate() {
            let is_current =
                *subdir == head.history || (head.history.is_empty() && index + 1 == subdirs.len());
            let mut remove_subdir = !is_current;
            for file in self.folder.files(subdir)? {
                let number = file_number(&file.name);
                let selected = match policy {
                    Purge::Before { .. } => limit.is_some_and(|limit| (index, number) < limit),
                    Purge::OlderThan(age) => is_older(&file, now, *age),
                    Purge::KeepFree(bytes) => self.space()?.available < *bytes,
                };
                if !selected || (is_current && number >= first_needed) {
                    remove_subdir = false;
                    break;
                }
                let path = self.folder.path().join(subdir).join(&file.name);
                std::fs::remove_file(&path).map_err(RelayError::io("remove", &path))?;
                info!(file = %path.display(), bytes = file.size, "purged a relay log file");
                purged.files += 1;
                purged.bytes += file.size;
            }
            if !remove_subdir {
                break;
            }
            self.folder.remove(subdir)?;
        }
        Ok(purged)
    }

    /// Returns the index in `subdirs` of the newest subdirectory that contains `file`, and the file's
    /// sequence number. A non-empty `only_subdir` restricts the search.
    fn find(&self, subdirs: &[String], only_subdir: &str, file: &str) -> Result<(usize, u64), RelayError> {
        for (index, subdir) in subdirs.iter().enumerate().rev() {
            let eligible = only_subdir.is_empty() || subdir == only_subdir;
            if eligible && self.folder.files(subdir)?.iter().any(|f| f.name == file) {
                return Ok((index, file_number(file)));
            }
        }
        let location = if only_subdir.is_empty() { String::new() } else { format!(" in {only_subdir}") };
        Err(RelayError::Absent(format!("{file}{location}")))
    }
}

fn is_older(file: &LogFile, now: SystemTime, age: Duration) -> bool {
    now.duration_since(file.modified).is_ok_and(|old| old > age)
}
