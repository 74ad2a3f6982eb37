//! The CPU time, I/O and waits of the servers during a copy.
use std::{fmt, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{Database, wait_until};
use mysql_async::prelude::Queryable as _;

use super::usage::{ProcessUsage, unused_cpu_times};

/// The InnoDB metrics that count waits for a table lock (AUTO-INC), for log buffer space, and for a free
/// page.
const WAITS: [&str; 3] = ["lock_table_lock_waits", "log_waits", "buffer_pool_wait_free"];
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The time over which CPU usage is measured. InnoDB's background threads wake up once per second.
const IDLE_SAMPLE: Duration = Duration::from_secs(2);

/// Waits until each server uses less than a twentieth of a core, and flushes their files to disk.
///
/// After a burst of writes, InnoDB purges and flushes for seconds, which would slow down the tool that is measured next.
pub(super) async fn wait_until_idle(servers: &[&Database]) -> Result<()> {
    let cpu_times = || {
        servers.iter().map(|server| ProcessUsage::for_pid(server.pid()?).cpu()).collect::<Result<Vec<_>>>()
    };
    wait_until(IDLE_TIMEOUT, "the servers to be idle", async || {
        let before = cpu_times()?;
        tokio::time::sleep(IDLE_SAMPLE).await;
        Ok(cpu_times()?.into_iter().zip(before).all(|(after, before)| after < before + IDLE_SAMPLE / 20))
    })
    .await?;
    rustix::fs::sync();
    Ok(())
}

/// Resource counters since the servers started.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ServerUsage {
    pub target: Duration,
    pub source: Duration,
    /// The idle, I/O wait and steal time of all cores.
    unused: [Duration; 3],
    /// The bytes that the target has written to disk.
    written: u64,
    waits: [u64; 3],
}

impl ServerUsage {
    /// Reads the current counters.
    pub(super) async fn now(source: &Database, target: &Database) -> Result<Self> {
        let mut conn = target.conn().await?;
        let mut waits = [0; 3];
        for (count, name) in waits.iter_mut().zip(WAITS) {
            conn.query_drop(format!("SET GLOBAL innodb_monitor_enable = '{name}'")).await?;
            let sql = format!("SELECT COUNT FROM information_schema.INNODB_METRICS WHERE NAME = '{name}'");
            *count = conn.query_first(sql).await?.context(name)?;
        }
        conn.disconnect().await?;

        let source = ProcessUsage::for_pid(source.pid()?);
        let target = ProcessUsage::for_pid(target.pid()?);
        Ok(Self {
            target: target.cpu()?,
            source: source.cpu()?,
            unused: unused_cpu_times()?,
            written: target.bytes_written()?,
            waits,
        })
    }

    /// Returns the usage between `before` and this reading.
    pub(super) fn since(self, before: Self) -> Self {
        Self {
            target: self.target.saturating_sub(before.target),
            source: self.source.saturating_sub(before.source),
            unused: std::array::from_fn(|n| self.unused[n].saturating_sub(before.unused[n])),
            written: self.written.saturating_sub(before.written),
            waits: std::array::from_fn(|n| self.waits[n].saturating_sub(before.waits[n])),
        }
    }
}

impl fmt::Display for ServerUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [target, source] = [self.target, self.source].map(|t| t.as_secs_f64());
        let [idle, disk, stolen] = self.unused.map(|t| t.as_secs_f64());
        let [locks, log, pages] = self.waits;
        write!(
            f,
            "CPU of the target {target:.1} s, of the source {source:.1} s; cores idle {idle:.1} s, waiting for the disk {disk:.1} s, stolen {stolen:.1} s; the target \
             wrote {} MB, and waited {locks} times for a table lock, {log} for its log, {pages} for a free page",
            self.written / 1_000_000
        )
    }
}
