//! Imitates a database that is far larger than its memory: a tiny buffer pool, and a delay for each page read.
use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use super::{Database, DatabaseOptions};
use crate::Program;

/// Holds the delay and the sum of all delays so far, each in nanoseconds.
const SHARED_FILE: &str = "slow-disk";

impl DatabaseOptions {
    /// Allows [`Database::delay_page_reads`], except on a server under chroot.
    #[must_use]
    pub fn with_slow_disk(self) -> Self {
        let lines =
            ["innodb-buffer-pool-size=24M", "innodb-read-ahead-threshold=0", "innodb-stats-auto-recalc=OFF"];
        lines.into_iter().fold(Self { slow_disk: true, ..self }, Self::line)
    }
}

/// Compiles the library in the server's directory, and makes `server` load it.
pub(super) fn preload(server: Program, dir: &Path) -> Result<Program> {
    let shared = dir.join(SHARED_FILE);
    let [source, library] = ["c", "so"].map(|extension| shared.with_extension(extension));
    fs::write(&shared, [0; 16])?;
    fs::write(&source, include_str!("slow_disk.c"))?;
    let mut compiler = Command::new("cc");
    compiler.args([
        "-shared",
        "-fPIC",
        "-Wall",
        "-Wextra",
        "-Werror",
        &format!("-DSHARED_FILE={shared:?}"),
        "-o",
    ]);
    let output = compiler.arg(&library).arg(source).output().context("cannot start cc")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(server.env("LD_PRELOAD", library))
}

impl Database {
    /// Makes each read of a page take this much longer.
    pub fn delay_page_reads(&self, delay: Duration) -> Result<()> {
        let file = File::options().write(true).open(self.dir().join(SHARED_FILE))?;
        Ok(file.write_all_at(&u64::try_from(delay.as_nanos())?.to_ne_bytes(), 0)?)
    }

    /// Returns the sum of the delays so far. Its growth per second is the mean number of reads in progress.
    pub fn page_read_time(&self) -> Result<Duration> {
        let mut total = [0; 8];
        File::open(self.dir().join(SHARED_FILE))?.read_exact_at(&mut total, 8)?;
        Ok(Duration::from_nanos(u64::from_ne_bytes(total)))
    }
}
