//! Removes the control groups that a test's script has created.
use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use crate::install::TIMEOUT;

/// The control groups that a script lists in the file `cgroups`. They are removed on drop.
pub(super) struct Cgroups {
    /// The name that the script gives to its group in each hierarchy.
    pub name: String,
    list: PathBuf,
}

impl Cgroups {
    pub(super) fn new(scratch: &Path, label: &str) -> Self {
        Self { name: format!("raft-dm-{}-{label}", std::process::id()), list: scratch.join("cgroups") }
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        let deadline = Instant::now() + TIMEOUT;
        // The file is missing if the script has failed before it created a group.
        for dir in fs::read_to_string(&self.list).unwrap_or_default().lines().map(Path::new) {
            // The group is busy until its last process has exited.
            while dir.exists()
                && let Err(error) = remove_directory_tree(dir)
            {
                if Instant::now() >= deadline {
                    return eprintln!("cannot remove {}: {error}", dir.display());
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

fn remove_directory_tree(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_directory_tree(&entry.path())?;
        }
    }
    fs::remove_dir(dir)
}
