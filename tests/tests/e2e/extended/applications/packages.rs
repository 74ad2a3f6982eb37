//! The unpacked Debian packages of the applications.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use dm_tests::{Program, cache_dir, within};
use tokio::process::Command;

use super::TIMEOUT;

pub(super) struct Packages {
    pub root: PathBuf,
    pub libraries: PathBuf,
}

impl Packages {
    /// Downloads the packages unless they are in the cache.
    pub(super) async fn unpack() -> Result<Self> {
        let root = cache_dir().join("applications");
        run(Command::new(repository_file("tests/tests/e2e/extended/applications/unpack.sh")?).arg(&root))
            .await?;
        Ok(Self { libraries: root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH)), root })
    }

    pub(super) fn program(&self, name: &str) -> Program {
        Program::new(self.root.join("usr/sbin").join(name)).env("LD_LIBRARY_PATH", &self.libraries)
    }
}

pub(super) fn repository_file(path: &str) -> Result<PathBuf> {
    Ok(Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("..").join(path))
}

/// Runs a command, and fails with its standard error unless it succeeds.
pub(super) async fn run(command: &mut Command) -> Result<()> {
    let name = command.as_std().get_program().display().to_string();
    let output = within(TIMEOUT, &name, command.kill_on_drop(true).output()).await?;
    ensure!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
