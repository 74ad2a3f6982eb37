//! The programs of earlier releases, and a directory in which upgrade tests replace them with the current
//! build.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::{Scratch, cache_dir};

/// Returns the directory with the programs of the first 0.1.0.
pub fn earliest_programs() -> Result<PathBuf> {
    programs_of("9d37e4f")
}

/// Returns the directory with the programs of 0.2.0.
pub fn previous_programs() -> Result<PathBuf> {
    programs_of("91dfd19")
}

/// Returns the directory with the programs of 0.3.0.
pub fn latest_release_programs() -> Result<PathBuf> {
    programs_of("f0aa9b84")
}

fn programs_of(commit: &str) -> Result<PathBuf> {
    let dir = cache_dir().join(format!("build-{commit}"));
    ensure!(dir.is_dir(), "directory {} does not exist: run deploy/earlier-build.sh {commit}", dir.display());
    Ok(dir)
}

/// A directory of symbolic links to programs. As with a package upgrade, replacing a program affects its next
/// start but no running process.
#[derive(Debug)]
pub struct InstalledPrograms(Scratch);

impl InstalledPrograms {
    /// Installs `dm-master`, `dm-worker` and `dmctl` from the directory `from`.
    pub fn new(from: &Path) -> Result<Self> {
        let installed = Self(Scratch::new("programs")?);
        for program in ["dm-master", "dm-worker", "dmctl"] {
            installed.install(program, from)?;
        }
        Ok(installed)
    }

    /// Replaces one program with the version in the directory `from`.
    pub fn install(&self, program: &str, from: &Path) -> Result<()> {
        let new = self.path().join("new");
        std::os::unix::fs::symlink(std::path::absolute(from.join(program))?, &new)?;
        Ok(std::fs::rename(new, self.path().join(program))?)
    }

    /// Returns the directory to use as [`crate::ClusterOptions::programs`].
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}
