//! What a process has used, as Linux tells.
use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};

/// A running process.
pub struct Usage(PathBuf);

impl Usage {
    pub fn of(pid: u32) -> Self {
        Self(PathBuf::from(format!("/proc/{pid}")))
    }

    fn read(&self, name: &str) -> Result<String> {
        let path = self.0.join(name);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    /// CPU time of all its threads so far.
    pub fn cpu(&self) -> Result<Duration> {
        let stat = self.read("stat")?;
        // The name may hold blanks; it ends with the last bracket.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks = |n: usize| fields.get(n).and_then(|f| f.parse::<u64>().ok()).context("a time in `stat`");
        Ok(time_of(ticks(11)? + ticks(12)?))
    }

    /// Bytes that it has sent to the disk so far.
    pub fn written(&self) -> Result<u64> {
        let io = self.read("io")?;
        Ok(io.lines().find_map(|l| l.strip_prefix("write_bytes: ")).context("no write_bytes")?.parse()?)
    }

    /// Forgets the peak of its memory.
    pub fn forget_peak(&self) -> Result<()> {
        let path = self.0.join("clear_refs");
        std::fs::write(&path, "5").with_context(|| path.display().to_string())
    }

    /// The most resident memory since the peak was forgotten, in MiB.
    pub fn peak_mib(&self) -> Result<u64> {
        let status = self.read("status")?;
        let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:")).context("no VmHWM")?;
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().context("VmHWM")?;
        Ok(kib.div_ceil(1024))
    }
}

/// For how long the cores were idle so far, only waited for a disk, and were withheld by the host of a virtual machine.
pub fn machine() -> Result<[Duration; 3]> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let time = |n: usize| {
        anyhow::Ok(time_of(stat.split_whitespace().nth(n).context("a time in /proc/stat")?.parse()?))
    };
    Ok([time(4)?, time(5)?, time(8)?])
}

fn time_of(ticks: u64) -> Duration {
    Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}
