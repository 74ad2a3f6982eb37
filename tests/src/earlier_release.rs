//! The programs of earlier releases, and a directory in which upgrade tests replace them with the current
//! build.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::{Scratch, cache_dir};

/// A release whose programs `tests/run.sh --extended` builds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    /// The commit, as `deploy/test-tools/earlier-build.sh` takes it.
    pub commit: &'static str,
    /// The highest cluster version of its masters.
    pub cluster_version: u64,
}

impl Release {
    /// The first 0.1.0.
    pub const V0_1: Self = Self { commit: "9d37e4f", cluster_version: 6 };
    /// Release 0.2.0.
    pub const V0_2: Self = Self { commit: "91dfd19", cluster_version: 10 };
    /// Release 0.3.0.
    pub const V0_3: Self = Self { commit: "f0aa9b84", cluster_version: 11 };
    /// Release 0.4.0.
    pub const V0_4: Self = Self { commit: "9848eaf5", cluster_version: 13 };

    /// Returns the directory with the release's `dm-master`, `dm-worker` and `dmctl`.
    pub fn programs(self) -> Result<PathBuf> {
        let commit = self.commit;
        let dir = cache_dir().join(format!("build-{commit}"));
        ensure!(
            dir.is_dir(),
            "directory {} does not exist: run deploy/test-tools/earlier-build.sh {commit}",
            dir.display()
        );
        Ok(dir)
    }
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
