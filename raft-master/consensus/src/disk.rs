//! Durable file operations, and owner-only permissions.
use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
};

use dm_failpoints::{Failpoint, hold};

/// Access for the owner alone: the log and snapshots hold the passwords of sources and targets.
const OWNER_ONLY_MODE: u32 = 0o700;

/// Runs disk operations on a thread that may block.
pub(crate) async fn blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    // A simulation is single-threaded, and its file operations complete immediately.
    if dm_net::is_simulated() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Creates a directory that only its owner can access, unless it exists.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(OWNER_ONLY_MODE).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        other => other,
    }
}

/// Restricts access to a directory to its owner.
pub(crate) fn make_private(dir: &Path) -> io::Result<()> {
    match fs::metadata(dir)?.permissions().mode() & 0o077 {
        0 => Ok(()),
        _ => fs::set_permissions(dir, Permissions::from_mode(OWNER_ONLY_MODE)),
    }
}

/// Removes a directory recursively, if it exists.
pub(crate) fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Syncs a directory, so that files created, renamed or removed in it survive a crash.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Replaces the content of `dir/name`. After a crash the file has either the whole old or the whole new content.
pub(crate) fn replace_atomically(dir: &Path, name: &str, parts: &[&[u8]]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    for part in parts {
        file.write_all(part)?;
    }
    file.sync_all()?;
    drop(file);

    hold(Failpoint::BeforeRename);
    fs::rename(&temporary, dir.join(name))?;
    sync_dir(dir)
}
