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
    directory::LogFile,
    error::RelayError,
    log::{RelayHead, RelayLog, run_blocking},
};

/// The disk space that the relay log leaves free. On a small disk, the reserve is 1/16 of the capacity.
const RESERVED_BYTES: u64 = 256 << 20;

/// Selects the files to purge among those that no task needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PurgePolicy {
    /// All files before the given file.
    Before {
        /// The subdirectory of the file. An empty string selects the newest subdirectory that contains the
        /// file.
        subdir: String,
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
pub struct DiskSpace {
    pub capacity: u64,
    /// The free space that this process may use.
    pub available: u64,
}

impl DiskSpace {
    /// Returns the size and the free space of the file system that contains `path`.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn for_path(path: &std::path::Path) -> Result<Self, RelayError> {
        let found =
            statvfs(path).map_err(|e| RelayError::io("check the free disk space of", path)(e.into()))?;
        Ok(Self { capacity: found.f_blocks * found.f_frsize, available: found.f_bavail * found.f_frsize })
    }
}

/// The result of a purge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PurgeSummary {
    /// The number of removed files.
    pub files: usize,
    /// The total size of the removed files.
    pub bytes: u64,
}

/// The place of a file in the relay log. Older files sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FileOrder {
    /// The position of the file's subdirectory in the index file.
    subdir_index: usize,
    /// The sequence number in the file's name.
    number: u64,
}

impl RelayLog {
    /// Returns the size and the free space of the file system that contains the relay log.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn disk_space(&self) -> Result<DiskSpace, RelayError> {
        DiskSpace::for_path(self.dir.path())
    }

    /// Fails with a disk-full error if writing `bytes` would use the space that is reserved for the worker
    /// and other programs.
    pub(crate) fn ensure_free_space(&self, bytes: u64) -> Result<(), RelayError> {
        let space = self.disk_space()?;
        if space.available > bytes + RESERVED_BYTES.min(space.capacity / 16) {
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
    pub async fn purge(
        self: &Arc<Self>,
        policy: PurgePolicy,
        needed: Vec<StartAt>,
    ) -> Result<PurgeSummary, RelayError> {
        let log = Arc::clone(self);
        run_blocking(move || log.purge_blocking(&policy, &needed)).await
    }

    /// Implements [`Self::purge`] with blocking I/O. Also removes previous subdirectories that have no binlog
    /// files left.
    fn purge_blocking(&self, policy: &PurgePolicy, needed: &[StartAt]) -> Result<PurgeSummary, RelayError> {
        let head = self.head();

        // Find the first file to keep: in the current subdirectory, in those of previous servers, and by the policy.
        let mut first_needed = head.end.file_number();
        for at in needed {
            let file = self.oldest_needed_file(&head, at)?;
            first_needed = first_needed.min(file.map_or(0, |file| file_number(&file)));
        }
        let subdirs = self.dir.list_subdirs()?;
        let first_previous = self.first_needed_previous_file(&head, &subdirs, needed)?;
        let limit = match policy {
            PurgePolicy::Before { subdir, file } => Some(self.locate_file(&subdirs, subdir, file)?),
            _ => None,
        };

        let now = SystemTime::now();
        let mut purged = PurgeSummary::default();
        for (index, subdir) in subdirs.iter().enumerate() {
            let is_current = *subdir == head.subdir || (head.subdir.is_empty() && index + 1 == subdirs.len());
            let mut remove_subdir = !is_current;
            for file in self.dir.list_files(subdir)? {
                let order = FileOrder { subdir_index: index, number: file_number(&file.name) };
                let selected = match policy {
                    PurgePolicy::Before { .. } => limit.is_some_and(|limit| order < limit),
                    PurgePolicy::OlderThan(age) => is_older_than(&file, now, *age),
                    PurgePolicy::KeepFree(bytes) => self.disk_space()?.available < *bytes,
                };
                let is_needed = (is_current && order.number >= first_needed)
                    || first_previous.is_some_and(|first| order >= first);
                if !selected || is_needed {
                    remove_subdir = false;
                    break;
                }

                let path = self.dir.path().join(subdir).join(&file.name);
                std::fs::remove_file(&path).map_err(RelayError::io("remove", &path))?;
                info!(file = %path.display(), bytes = file.size, "purged a relay log file");
                purged.files += 1;
                purged.bytes += file.size;
            }

            if !remove_subdir {
                break;
            }
            self.dir.remove_subdir(subdir)?;
        }
        Ok(purged)
    }

    /// Returns the oldest file of a previous server that a stream needs, because the current subdirectory begins after
    /// its start.
    fn first_needed_previous_file(
        &self,
        head: &RelayHead,
        subdirs: &[String],
        needed: &[StartAt],
    ) -> Result<Option<FileOrder>, RelayError> {
        let mut files = Vec::new();
        for at in needed {
            if let StartAt::Gtid(set) = at
                && self.start_file_for_gtids(head, set)?.is_none()
                && let Some(start) = self.find_previous_start(&head.server, set)?
                && let Some(subdir_index) = subdirs.iter().position(|subdir| *subdir == start.head.subdir)
            {
                files.push(FileOrder { subdir_index, number: file_number(&start.file) });
            }
        }
        Ok(files.into_iter().min())
    }

    /// Finds `file` in the newest subdirectory that contains it. A non-empty `only_subdir` restricts the search.
    fn locate_file(
        &self,
        subdirs: &[String],
        only_subdir: &str,
        file: &str,
    ) -> Result<FileOrder, RelayError> {
        for (index, subdir) in subdirs.iter().enumerate().rev() {
            let eligible = only_subdir.is_empty() || subdir == only_subdir;
            if eligible && self.dir.list_files(subdir)?.iter().any(|f| f.name == file) {
                return Ok(FileOrder { subdir_index: index, number: file_number(file) });
            }
        }

        let location = if only_subdir.is_empty() { String::new() } else { format!(" in {only_subdir}") };
        Err(RelayError::FileNotFound(format!("{file}{location}")))
    }
}

fn is_older_than(file: &LogFile, now: SystemTime, age: Duration) -> bool {
    now.duration_since(file.modified).is_ok_and(|old| old > age)
}
