//! Removes the relay logs of sources that have moved to another worker.
use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use tracing::info;

use crate::{directory::RelayDir, error::RelayError};

/// Removes each relay log under `base` that is not named in `keep`, is not locked, and has not been modified
/// for `min_age`.
///
/// # Errors
/// Fails if a directory cannot be removed.
pub fn remove_abandoned(base: &Path, keep: &[String], min_age: Duration) -> Result<(), RelayError> {
    let Ok(entries) = fs::read_dir(base) else { return Ok(()) };
    let cutoff = SystemTime::now().checked_sub(min_age).unwrap_or(SystemTime::UNIX_EPOCH);

    for path in entries.flatten().map(|entry| entry.path()).filter(|path| RelayDir::is_relay_dir(path)) {
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        if keep.iter().any(|n| n == name) || last_modified(&path) > cutoff {
            continue;
        }

        // Opening fails for a relay log that is in use or has a newer format, so such a log is kept.
        if let Ok(relay_dir) = RelayDir::open(&path) {
            fs::remove_dir_all(relay_dir.path()).map_err(RelayError::io("remove", &path))?;
            info!(folder = %path.display(), "removed the relay log of a source that has moved to another worker");
        }
    }
    Ok(())
}

/// Returns the latest modification time of the entries in a relay directory and its subdirectories.
fn last_modified(relay_dir: &Path) -> SystemTime {
    let list = |dir: &Path| {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect::<Vec<PathBuf>>()
    };
    let files = list(relay_dir).into_iter().flat_map(|path| [list(&path), vec![path]].concat());
    let written = files.filter_map(|file| fs::metadata(file).ok()?.modified().ok());
    written.max().unwrap_or(SystemTime::UNIX_EPOCH)
}
