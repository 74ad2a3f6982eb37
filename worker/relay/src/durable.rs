//! Writing so that a crash leaves nothing half done.
use std::{
    fs::{self, File},
    path::Path,
};

use crate::error::RelayError;

/// Writes a small file so that at any moment the old one or the new one is there, whole.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), RelayError> {
    let beside = path.with_extension("tmp");
    fs::write(&beside, text).map_err(RelayError::io("write", &beside))?;
    sync(&beside)?;
    fs::rename(&beside, path).map_err(RelayError::io("write", path))?;
    sync(path.parent().unwrap_or(path))
}

/// Makes a file, or the names in a folder, durable.
pub(crate) fn sync(path: &Path) -> Result<(), RelayError> {
    File::open(path).and_then(|f| f.sync_all()).map_err(RelayError::io("flush", path))
}
