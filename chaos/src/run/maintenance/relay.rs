//! Pauses the task until its relay log has a backlog, and then removes or damages one of the two copies of that backlog.
use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use dm_tests::{wait_until, wait_until_value};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{Maintenance, Recovery};
use crate::run::{
    binlogs::{file_of, needed_files, purge_before, rotate},
    fault::{Procedure, RelayDamage},
    source_failover::{Promotion, start_replica},
    source_server::SourceServer,
    system::{RELAYED_SOURCE, TASK},
    timeouts::HEALTHY_TIMEOUT,
};

/// The backlog has at least this many files, each with this many rows of the probe.
const BACKLOG_FILES: usize = 3;
const ROWS_PER_FILE: u64 = 20;

/// The binlog files that the paused task still needs.
struct Backlog {
    /// The directory of the relay log's copies.
    dir: PathBuf,
    closed_files: Vec<String>,
    /// The file that follows them.
    next_file: String,
}

impl Maintenance<'_> {
    pub(super) async fn run_with_relayed_backlog(&mut self, procedure: Procedure) -> Result<Recovery> {
        // Another worker would not have this relay log, so the operators transfer no source until the backlog is applied.
        let gate = self.system.operator_gate.clone();
        let _operators_wait = gate.write().await;

        let backlog = self.pause_and_build_backlog().await?;
        match procedure {
            Procedure::DamageRelay(damage) => self.damage_file(&backlog, damage)?,
            Procedure::FailOverRelayed => Box::pin(self.fail_over_without_old_files()).await?,
            _ => {
                purge_before(&self.relayed().database, &backlog.next_file).await?;
                self.timeline.record(format!("only the relay log has {}", backlog.closed_files.join(", ")));
            }
        }
        self.operate_task("resume-task").await?;

        let recovery = self.wait_for_recovery().await?;
        self.unless_stopped(self.wait_until_earlier_files_are_applied()).await?;
        Ok(recovery)
    }

    fn relayed(&self) -> &SourceServer {
        &self.system.sources[RELAYED_SOURCE]
    }

    async fn operate_task(&self, command: &str) -> Result<()> {
        self.system.cluster.dmctl(&[command, TASK, "-s", &self.relayed().id]).await?.success().map(drop)
    }

    async fn pause_and_build_backlog(&self) -> Result<Backlog> {
        let cluster = &self.system.cluster;
        let source = self.relayed();
        wait_until(HEALTHY_TIMEOUT, "the task to read its relay log", async || {
            let status = cluster.subtask(TASK, &source.id).await?.context("no worker runs the task")?;
            ensure!(status["sync"]["binlogType"] == "local", "its status is {status}");
            Ok(true)
        })
        .await?;
        self.operate_task("pause-task").await?;
        cluster.wait_subtask(HEALTHY_TIMEOUT, (TASK, &source.id), ("Paused", "Sync")).await?;

        let gauge = self.load.probes[RELAYED_SOURCE].gauge();
        let mut next_file = String::new();
        for _ in 0..BACKLOG_FILES {
            let wanted = gauge.written() + ROWS_PER_FILE;
            wait_until(HEALTHY_TIMEOUT, "the probe to write", async || Ok(gauge.written() >= wanted)).await?;
            next_file = rotate(&source.database).await?;
        }

        let dir = self.wait_until_relay_reaches(&next_file).await?;
        let mut closed_files = needed_files(self.system, RELAYED_SOURCE).await?;
        closed_files.truncate(closed_files.iter().take_while(|file| **file != next_file).count());
        Ok(Backlog { dir, closed_files, next_file })
    }

    /// Waits until the relay log has all files before `file`, and returns their directory.
    async fn wait_until_relay_reaches(&self, file: &str) -> Result<PathBuf> {
        let cluster = &self.system.cluster;
        let source = self.relayed();
        wait_until_value(HEALTHY_TIMEOUT, format!("the relay log to reach {file}"), async || {
            let status = cluster.dmctl(&["query-status", "-s", &source.id]).await?.success()?;
            let status = &status["sources"][0]["sourceStatus"];
            let relay = &status["relayStatus"];

            let files = source.database.binlog_files().await?;
            let mut later = files.iter().skip_while(|name| *name != file);
            ensure!(
                later.any(|name| Some(name.as_str()) == file_of(&relay["relayBinlog"])),
                "its status is {status}"
            );

            let worker = cluster.member(status["worker"].as_str().context("the source has no worker")?)?;
            let subdirectory = relay["relaySubDir"].as_str().context("the relay log has no directory")?;
            Ok(Some(worker.data_dir().join("relay").join(&source.id).join(subdirectory)))
        })
        .await
    }

    fn damage_file(&mut self, backlog: &Backlog, damage: RelayDamage) -> Result<()> {
        // The sizes and the number of the files vary between runs, so they must not influence the seed's later choices.
        let mut random = StdRng::seed_from_u64(self.random.random());
        let file = backlog.closed_files.choose(&mut random).context("the backlog has no closed file")?;
        let path = backlog.dir.join(file);
        let mut bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let size = bytes.len();
        let offset = random.random_range(0..size);

        let effect = match damage {
            RelayDamage::Removed => {
                fs::remove_file(&path)?;
                "is removed".to_owned()
            }
            RelayDamage::Truncated => {
                fs::write(&path, &bytes[..offset])?;
                format!("is truncated to {offset} of {size} bytes")
            }
            RelayDamage::ChangedByte => {
                bytes[offset] ^= random.random_range(1..=u8::MAX);
                fs::write(&path, &bytes)?;
                format!("has another byte at offset {offset} of {size}")
            }
        };
        self.timeline.record(format!("relay file {file} of {} {effect}", backlog.closed_files.join(", ")));
        Ok(())
    }

    /// Promotes a replica that has all transactions, but none of the binlog files with them.
    async fn fail_over_without_old_files(&mut self) -> Result<()> {
        let replica = start_replica(&mut self.system.sources[RELAYED_SOURCE].database).await?;
        let promotion = Promotion::begin(&self.relayed().database).await?;
        let last_file = rotate(&self.relayed().database).await?;
        self.wait_until_relay_reaches(&last_file).await?;

        let source = &mut self.system.sources[RELAYED_SOURCE];
        promotion.promote(&replica, &mut source.database).await?;
        let first_file = rotate(&replica).await?;
        purge_before(&replica, &first_file).await?;
        self.timeline.record(format!("the promoted replica of {} begins with {first_file}", source.id));
        promotion.finish(replica, source)
    }

    /// Waits until the task needs none of the files that exist now, so that any worker can continue it.
    async fn wait_until_earlier_files_are_applied(&self) -> Result<()> {
        let next_file = rotate(&self.relayed().database).await?;
        wait_until(HEALTHY_TIMEOUT, &format!("the task to reach {next_file}"), async || {
            let needed = needed_files(self.system, RELAYED_SOURCE).await?;
            Ok(!needed.iter().skip(1).any(|file| *file == next_file))
        })
        .await
    }
}
