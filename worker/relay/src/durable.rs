//! Crash-safe file operations.
use std::{
    fs::{self, File},
    path::Path,
};

use crate::error::RelayError;

/// Replaces a small file atomically and durably: a crash leaves either the complete old file or the complete
/// new file.
pub(crate) fn write_atomically(path: &Path, text: &str) -> Result<(), RelayError> {
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, text).map_err(RelayError::io("write", &temporary))?;
    fsync_path(&temporary)?;
    fs::rename(&temporary, path).map_err(RelayError::io("write", path))?;
    fsync_path(path.parent().unwrap_or(path))
}

/// Flushes a file, or the entries of a directory, to disk.
pub(crate) fn fsync_path(path: &Path) -> Result<(), RelayError> {
    File::open(path).and_then(|f| f.sync_all()).map_err(RelayError::io("flush", path))
}
