//! What can go wrong on the disk, and with what comes from the source.
use std::{
    io,
    path::{Path, PathBuf},
};

use dm_binlog::DecodeError;

/// An error of the relay log.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// The disk or its file system refuses.
    #[error("{doing} {}: {cause}", path.display())]
    Io {
        /// What was being done.
        doing: &'static str,
        /// With which file.
        path: PathBuf,
        /// The system's own words.
        cause: io::Error,
    },
    /// Another process keeps its relay log here.
    #[error("{} is used by another process", .0.display())]
    InUse(PathBuf),
    /// A later version has written it.
    #[error("{} has format {found}, and this dm-worker reads up to {known}", path.display())]
    Later {
        /// The file that says so.
        path: PathBuf,
        /// Its format.
        found: i64,
        /// The latest one that this version reads.
        known: i64,
    },
    /// Bytes that are no event of a binlog, or not where they should be.
    #[error("{0}")]
    Damaged(String),
    /// The source has not got what was read from it: it is another server, or its binlog was reset or restored.
    #[error("the source's binlog does not go on from the relay log: {0}")]
    AnotherHistory(String),
    /// A file that is not there.
    #[error("the relay log has no file {0}")]
    Absent(String),
    /// This reader gets nothing more; the relay log may have more for a new one.
    #[error("the relay log can't be read on: {0}")]
    Ended(&'static str),
}

impl RelayError {
    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { doing, path: path.to_owned(), cause }
    }

    pub(crate) fn event(file: &str, pos: u64) -> impl FnOnce(DecodeError) -> Self {
        move |error| Self::Damaged(format!("the event at ({file}, {pos}) is damaged: {error}"))
    }

    /// No room is left for more.
    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        matches!(self, Self::Io { cause, .. } if [StorageFull, QuotaExceeded, FileTooLarge].contains(&cause.kind()))
    }
}
