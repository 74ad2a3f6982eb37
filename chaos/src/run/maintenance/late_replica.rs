//! Moves a source's address to a replica that still lacks transactions which the target has.
use std::{ops::Range, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{wait_until, within};
use rand::RngExt as _;

use super::Maintenance;
use crate::run::{
    source_failover::{Promotion, block_commits, start_replica},
    system::{RELAYED_SOURCE, TASK},
    timeouts::HEALTHY_TIMEOUT,
};

/// How long the replica stays behind after the task has met it.
const DELAY_MS: Range<u64> = 500..8000;

impl Maintenance<'_> {
    pub(super) async fn fail_over_to_late_replica(&mut self) -> Result<()> {
        let delay = Duration::from_millis(self.random.random_range(DELAY_MS));
        let chosen = self.random_source();
        // A task follows a failover only by GTID, and the second source always has GTIDs.
        let index = if self.system.sources[chosen].has_gtids { chosen } else { RELAYED_SOURCE };

        let replica = start_replica(&mut self.system.sources[index].database).await?;
        let replica_lock = block_commits(&replica).await?;
        self.wait_for_next_row(index).await?;

        let source = &self.system.sources[index];
        let promotion = Promotion::begin(&source.database).await?;
        source.proxy.redirect(replica.port());
        source.proxy.reset_connections();
        self.timeline.record(format!("the address of {} leads to a late replica", source.id));

        self.unless_stopped(async {
            self.wait_for_error(index).await?;
            tokio::time::sleep(delay).await;
            Ok(())
        })
        .await?;

        within(HEALTHY_TIMEOUT, "let the replica continue", replica_lock.disconnect()).await?;
        let source = &mut self.system.sources[index];
        promotion.promote(&replica, &mut source.database).await?;
        promotion.finish(replica, source)
    }

    /// Waits until the task reports that it cannot continue on the source's new server yet.
    async fn wait_for_error(&self, source: usize) -> Result<()> {
        let id = &self.system.sources[source].id;
        wait_until(HEALTHY_TIMEOUT, "the task to notice the failover", async || {
            let status = self.system.cluster.subtask(TASK, id).await?.context("no worker runs the task")?;
            Ok(status["result"]["errors"].get(0).is_some())
        })
        .await
    }
}
