//! Who owns a data directory. An operator runs commands with sudo, whereas the master runs as a user of its own.
use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::Path,
};

use dm_proto::error::shell_word;
use rustix::{
    fs::{Access, access},
    io::Errno,
    process::{getegid, geteuid},
};

use crate::StartError;

/// The user and the group of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    uid: u32,
    gid: u32,
}

impl Owner {
    /// Returns the owner of `path`, or `None` if it does not exist.
    pub fn of(path: &Path) -> io::Result<Option<Self>> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(Self { uid: metadata.uid(), gid: metadata.gid() })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the user is root.
    pub fn is_root(self) -> bool {
        self.uid == 0
    }

    /// Gives `path` and everything in it to this owner. Does nothing unless this process runs as root.
    pub(crate) fn take_over(self, path: &Path) -> io::Result<()> {
        if !geteuid().is_root() {
            return Ok(());
        }
        if fs::symlink_metadata(path)?.is_dir() {
            for entry in fs::read_dir(path)? {
                self.take_over(&entry?.path())?;
            }
        }
        lchown(path, Some(self.uid), Some(self.gid))
    }
}

/// Fails if this process is denied access to the data directory `dir`, or to anything in its `parts`. The later checks
/// would take an inaccessible file for missing or damaged, and advise wiping an intact directory.
pub(crate) fn check_access(dir: &Path, parts: &[&str]) -> Result<(), StartError> {
    let check = || {
        check_entry(dir)?;
        parts.iter().try_for_each(|part| check_tree(&dir.join(part)))
    };
    check().map_err(|denied| {
        let uid = geteuid().as_raw();
        let gid = getegid().as_raw();
        let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        let absolute = absolute.to_string_lossy();
        let dir = shell_word(&absolute);
        StartError::AccessDenied(format!(
            "{denied}, and this master runs as user {uid}. Do not wipe the data directory. Start the master as the \
             directory's owner, or run `sudo chown -R {uid}:{gid} {dir} && sudo chmod -R u+rwX {dir}`"
        ))
    })
}

/// Returns a description of the first entry under `path` to which access is denied.
fn check_tree(path: &Path) -> Result<(), String> {
    check_entry(path)?;
    // The path may be a file, or missing. Errors are ignored here, because the code that opens the path reports them.
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        check_tree(&entry.path())?;
    }
    Ok(())
}

fn check_entry(path: &Path) -> Result<(), String> {
    let Ok(metadata) = fs::metadata(path) else { return Ok(()) };
    // Snapshots and JSON files are replaced, and never written in place, so they need only be readable.
    let is_immutable =
        path.extension().is_some_and(|extension| extension == "snapshot" || extension == "json");
    let needed = if metadata.is_dir() {
        Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK
    } else if is_immutable {
        Access::READ_OK
    } else {
        Access::READ_OK | Access::WRITE_OK
    };

    if access(path, needed) != Err(Errno::ACCESS) {
        return Ok(());
    }
    let mode = metadata.mode() & 0o777;
    Err(format!("{} belongs to user {} with mode {mode:03o}", path.display(), metadata.uid()))
}
