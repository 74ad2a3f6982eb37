//! Relay logs of sources that have moved to another worker.
use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use tracing::info;

use crate::{error::RelayError, folder::Folder};

/// Removes the relay logs in this folder that are not among those named, are not in use, and have not been touched for so long.
///
/// # Errors
/// The disk's.
pub fn remove_abandoned(base: &Path, named: &[String], untouched: Duration) -> Result<(), RelayError> {
    let Ok(entries) = fs::read_dir(base) else { return Ok(()) };
    let limit = SystemTime::now().checked_sub(untouched).unwrap_or(SystemTime::UNIX_EPOCH);
    for path in entries.flatten().map(|entry| entry.path()).filter(|path| Folder::is_one(path)) {
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        if named.iter().any(|n| n == name) || newest(&path) > limit {
            continue;
        }
        // Whoever has it keeps it, and so does a later version.
        if let Ok(folder) = Folder::open(&path) {
            fs::remove_dir_all(folder.path()).map_err(RelayError::io("remove", &path))?;
            info!(folder = %path.display(), "the relay log of a source that has moved away is removed");
        }
    }
    Ok(())
}

/// When something in it was last written.
fn newest(folder: &Path) -> SystemTime {
    let within = |dir: &Path| {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect::<Vec<PathBuf>>()
    };
    let files = within(folder).into_iter().flat_map(|path| [within(&path), vec![path]].concat());
    let written = files.filter_map(|file| fs::metadata(file).ok()?.modified().ok());
    written.max().unwrap_or(SystemTime::UNIX_EPOCH)
}
