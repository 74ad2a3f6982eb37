//! Errors of the relay log, caused by the disk or by the source's events.
use std::{
    io,
    path::{Path, PathBuf},
};

use dm_binlog::DecodeError;

/// An error of the relay log.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// A file system operation failed.
    #[error("cannot {operation} {}: {cause}", path.display())]
    Io {
        /// The operation as a verb, such as `read`.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// Another process has locked the relay directory.
    #[error("relay log directory {} is used by another process", .0.display())]
    InUse(PathBuf),
    /// A newer release wrote the relay log.
    #[error("relay log metadata {} has format {found}, but this dm-worker supports only formats up to {known}", path.display())]
    NewerFormat {
        /// The `relay.meta` file that records the format.
        path: PathBuf,
        /// The format version of the relay log.
        found: i64,
        /// The latest format version that this release supports.
        known: i64,
    },
    /// An event is corrupt or out of order.
    #[error("{0}")]
    Corrupt(String),
    /// The source no longer has the events that were read from it: it is a different server, or its binlog
    /// was reset or restored.
    #[error("the source's binlog has diverged from the relay log at {0}")]
    Diverged(String),
    /// The requested binlog file is not in the relay log.
    #[error("the relay log has no file {0}")]
    FileNotFound(String),
    /// A reader has reached the start of a file that is missing or incomplete. The source can continue from there.
    #[error("the relay log file {0} is missing or has been truncated")]
    FileDamaged(String),
    /// This reader or writer cannot continue. A new one may succeed.
    #[error("cannot continue to use the relay log: {0}")]
    Unavailable(&'static str),
}

impl RelayError {
    /// Returns a `map_err` adapter that adds the operation and the path to an I/O error.
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { operation, path: path.to_owned(), cause }
    }

    /// Returns a `map_err` adapter that adds the binlog position to a decoding error.
    pub(crate) fn corrupt_event(file: &str, pos: u64) -> impl FnOnce(DecodeError) -> Self {
        move |error| Self::Corrupt(format!("the binlog event at ({file}, {pos}) is corrupt: {error}"))
    }

    /// Returns whether the cause is a full disk, an exceeded quota or a file size limit.
    pub fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        matches!(self, Self::Io { cause, .. } if [StorageFull, QuotaExceeded, FileTooLarge].contains(&cause.kind()))
    }
}
