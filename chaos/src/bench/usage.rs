//! Reads resource usage from /proc.
use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};

/// The /proc directory of a running process.
pub(super) struct ProcessUsage(PathBuf);

impl ProcessUsage {
    pub(super) fn for_pid(pid: u32) -> Self {
        Self(PathBuf::from(format!("/proc/{pid}")))
    }

    fn read(&self, name: &str) -> Result<String> {
        let path = self.0.join(name);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    /// Returns the CPU time that all threads of the process have used.
    pub(super) fn cpu(&self) -> Result<Duration> {
        let stat = self.read("stat")?;
        // The command name may contain spaces. It ends at the last parenthesis.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks = |n: usize| {
            fields
                .get(n)
                .and_then(|f| f.parse::<u64>().ok())
                .context("cannot parse the CPU time in /proc/PID/stat")
        };
        let user_ticks = ticks(11)?;
        let system_ticks = ticks(12)?;
        Ok(ticks_to_duration(user_ticks + system_ticks))
    }

    /// Returns the bytes that the process has written to disk.
    pub(super) fn bytes_written(&self) -> Result<u64> {
        let io = self.read("io")?;
        Ok(io.lines().find_map(|l| l.strip_prefix("write_bytes: ")).context("no write_bytes")?.parse()?)
    }

    /// Resets the kernel's record of the peak resident memory.
    pub(super) fn reset_peak_memory(&self) -> Result<()> {
        let path = self.0.join("clear_refs");
        std::fs::write(&path, "5").with_context(|| path.display().to_string())
    }

    /// Returns the peak resident memory since the last reset, in MiB.
    pub(super) fn peak_mib(&self) -> Result<u64> {
        let status = self.read("status")?;
        let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:")).context("no VmHWM")?;
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().context("VmHWM")?;
        Ok(kib.div_ceil(1024))
    }
}

/// Returns the idle, I/O wait and steal time of all cores since boot.
pub(super) fn unused_cpu_times() -> Result<[Duration; 3]> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let time = |n: usize| {
        anyhow::Ok(ticks_to_duration(
            stat.split_whitespace().nth(n).context("/proc/stat has too few fields")?.parse()?,
        ))
    };
    Ok([time(4)?, time(5)?, time(8)?])
}

fn ticks_to_duration(ticks: u64) -> Duration {
    Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}
