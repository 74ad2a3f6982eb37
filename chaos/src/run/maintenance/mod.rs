//! Performs the maintenance that servers undergo while a task runs for months. The task must get through each procedure by itself.
mod late_replica;
mod passwords;
mod relay;
mod restarts;
mod schema_change;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use dm_proto::FindingKind;
use rand::{RngExt as _, rngs::StdRng};
use serde_json::Value as Json;

use super::{
    fault::Procedure,
    system::{System, TASK, WriteLoad},
    timeline::Timeline,
    timeouts::HEALTHY_TIMEOUT,
};
use crate::health::doctor_findings;

const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Runs one procedure on the system under test.
pub(super) struct Maintenance<'a> {
    pub system: &'a mut System,
    pub load: &'a WriteLoad,
    pub timeline: &'a Timeline,
    pub random: &'a mut StdRng,
}

/// When a procedure has ended, and how much later the first new row has reached the target.
pub(super) struct Recovery {
    pub healed: Instant,
    pub first_row: Duration,
}

impl Maintenance<'_> {
    /// Runs the procedure, and waits until all sources replicate again. Fails if the task stops for a user.
    pub(super) async fn run(mut self, procedure: Procedure) -> Result<Recovery> {
        match procedure {
            Procedure::RestartSources(change) => self.restart_sources(change).await?,
            Procedure::RestartTarget(change) => self.restart_target(change).await?,
            Procedure::LateReplica => Box::pin(self.fail_over_to_late_replica()).await?,
            Procedure::SchemaChange => Box::pin(self.change_schema()).await?,
            Procedure::ChangePasswords => Box::pin(self.change_passwords()).await?,
            Procedure::PurgeRelayed | Procedure::FailOverRelayed | Procedure::DamageRelay(_) => {
                return Box::pin(self.run_with_relayed_backlog(procedure)).await;
            }
        }
        self.wait_for_recovery().await
    }

    /// Waits until a row that is inserted from now on has reached the target from every source.
    async fn wait_for_recovery(&self) -> Result<Recovery> {
        let healed = Instant::now();
        let first_row = self.unless_stopped(self.load.wait_for_replication(healed)).await?;
        Ok(Recovery { healed, first_row })
    }

    /// Awaits `wait`, but fails as soon as the task has stopped for a user.
    async fn unless_stopped<T>(&self, wait: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            outcome = wait => outcome,
            stop = self.wait_for_stop() => Err(stop),
        }
    }

    async fn wait_for_stop(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(STATUS_INTERVAL).await;
            for source in &self.system.sources {
                // A subtask has no status while its source moves. The caller's wait has the deadline.
                if let Ok(Some(error)) = self.stopping_error(&source.id).await {
                    return anyhow!("the task has stopped on {}, and needs a user: {error}", source.id);
                }
            }
        }
    }

    async fn stopping_error(&self, source: &str) -> Result<Option<Json>> {
        let cluster = &self.system.cluster;
        let status = cluster.subtask(TASK, source).await?.context("no worker runs the task")?;
        let Some(error) = status["result"]["errors"].get(0) else { return Ok(None) };
        if status["stage"] != "Paused" {
            return Ok(None);
        }

        // As in DM, a task that waits for a server is paused too. Only the findings tell the two cases apart.
        let findings = doctor_findings(cluster, &cluster.master_addrs()).await?;
        let is_stop = |finding: &Json| {
            finding["kind"] == FindingKind::TaskError.as_str()
                && finding["task"] == TASK
                && finding["source"] == source
        };
        Ok(findings.iter().any(is_stop).then(|| error.clone()))
    }

    /// Waits until a row that is inserted from now on has reached the target from one source.
    async fn wait_for_next_row(&self, source: usize) -> Result<()> {
        let probe = self.load.probes.get(source).context("the source has no probe")?;
        self.unless_stopped(probe.measure_failover(Instant::now(), HEALTHY_TIMEOUT)).await.map(drop)
    }

    fn random_source(&mut self) -> usize {
        self.random.random_range(0..self.system.sources.len())
    }
}
