//! Scratch directories and the cache directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context as _, Result};

static SERIAL: AtomicU64 = AtomicU64::new(0);

/// Returns the directory that keeps database templates and server installations between runs:
/// `RAFT_DM_CACHE`, or `$HOME/.cache/raft-dm`.
pub fn cache_dir() -> PathBuf {
    if let Some(dir) = std::env::var_os("RAFT_DM_CACHE") {
        return PathBuf::from(dir);
    }
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
    home.join(".cache/raft-dm")
}

/// A temporary directory of one test, which is removed when dropped. It is kept, and its path is printed, if
/// the test panics, [`Scratch::keep`] was called or `RAFT_DM_KEEP=1` is set.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    keep: AtomicBool,
}

impl Scratch {
    /// Creates a scratch directory in `TMPDIR`, with `label` in its name.
    pub fn new(label: &str) -> Result<Self> {
        Self::new_in(&std::env::temp_dir(), label)
    }

    /// Creates a scratch directory in `base`, with `label` in its name.
    pub fn new_in(base: &Path, label: &str) -> Result<Self> {
        fs::create_dir_all(base).with_context(|| format!("cannot create {}", base.display()))?;
        loop {
            let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
            let path = base.join(format!("raft-dm-{}-{serial}-{label}", std::process::id()));
            match fs::create_dir(&path) {
                Ok(()) => return Ok(Self { path, keep: AtomicBool::new(false) }),
                Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(e) => return Err(e).with_context(|| format!("cannot create {}", path.display())),
            }
        }
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the directory when this value is dropped.
    pub fn keep(&self) {
        self.keep.store(true, Ordering::Relaxed);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let keep = self.keep.load(Ordering::Relaxed)
            || std::thread::panicking()
            || std::env::var_os("RAFT_DM_KEEP").is_some_and(|v| v != "0" && !v.is_empty());
        if keep {
            // The marker file protects the directory from the clean-up of later runs.
            let marked = fs::write(self.path.join(".keep"), b"");
            eprintln!(
                "kept: {}{}",
                self.path.display(),
                if marked.is_ok() { "" } else { " (unmarked: a later run may remove it)" }
            );
        } else if let Err(e) = fs::remove_dir_all(&self.path) {
            eprintln!("cannot remove {}: {e}", self.path.display());
        }
    }
}

/// Removes the scratch directories in `base` whose test process has exited, unless they are marked to be
/// kept.
pub(crate) fn remove_stale_dirs(base: &Path) {
    let Ok(entries) = fs::read_dir(base) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let Some(rest) = name.to_str().and_then(|n| n.strip_prefix("raft-dm-")) else { continue };
        let Some(pid) = rest.split('-').next().and_then(|p| p.parse::<u32>().ok()) else { continue };
        if !Path::new(&format!("/proc/{pid}")).exists() && !entry.path().join(".keep").exists() {
            // Another test process may be removing the same directory. The next run removes whatever remains.
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}
