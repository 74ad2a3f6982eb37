//! The programs of the earliest release, and a folder in which they are replaced by today's.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::{Scratch, cache_dir};

/// The folder that `deploy/earlier-build.sh` fills with the programs of commit 9d37e4f. Without it a test says so and ends,
/// and fails in CI.
pub fn earlier_programs() -> Result<Option<PathBuf>> {
    let folder = cache_dir().join("build-9d37e4f");
    if folder.is_dir() {
        return Ok(Some(folder));
    }
    let why = format!("there is no {}: run deploy/earlier-build.sh", folder.display());
    ensure!(std::env::var_os("CI").is_none(), why);
    eprintln!("\n*** NOT TESTED: {why} ***\n");
    Ok(None)
}

/// Links to programs. As with a package, a process that runs stays what it is, and the next start is of what is installed then.
#[derive(Debug)]
pub struct Installed(Scratch);

impl Installed {
    /// With all three programs of a folder.
    pub fn new(from: &Path) -> Result<Self> {
        let installed = Self(Scratch::new("programs")?);
        for program in ["dm-master", "dm-worker", "dmctl"] {
            installed.install(program, from)?;
        }
        Ok(installed)
    }

    /// Replaces one program by that of a folder.
    pub fn install(&self, program: &str, from: &Path) -> Result<()> {
        let new = self.path().join("new");
        std::os::unix::fs::symlink(std::path::absolute(from.join(program))?, &new)?;
        Ok(std::fs::rename(new, self.path().join(program))?)
    }

    /// The folder, for [`crate::ClusterOptions::programs`].
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}
