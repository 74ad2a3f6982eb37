//! Freezes a worker before a TRUNCATE, and thaws it after a new owner has run the statement and inserted new
//! rows.

use std::time::Instant;

use anyhow::{Result, ensure};
use dm_chaos::deployment::TASK;
use dm_tests::wait_until;

use crate::fixture::{ChaosFixture, LONG, bounded};
use crate::late::{FENCE_ALONE, NOTHING, Thawed, in_time, setup};
use crate::pause::{FENCED, REFUSED};

impl ChaosFixture {
    async fn late_truncate(&mut self, failpoint: &str) -> Result<Thawed> {
        self.prove(3).await?;
        // Stop the writers to speed up the takeover, because the previous owner must be thawed before its
        // idle connections time out.
        self.rest().await?;
        self.flow(0).await?;
        self.proofs_are(3).await?;
        let (worker, owner) = (self.deployment.worker().await?, self.owner().await?);
        self.arm(&worker, failpoint)?;
        self.deployment.source.run(&["TRUNCATE TABLE work.proof"]).await?;
        self.held(&worker, failpoint).await?;
        let since = Instant::now();
        self.freeze_unaware(&worker)?;
        ensure!(self.proofs().await? == 3, "the held TRUNCATE has been sent");
        self.write().await?;
        self.bound_elsewhere(&worker).await?;
        self.taken_over(owner).await?;
        self.proofs_are(0).await?;
        self.prove(5).await?;
        self.proofs_are(5).await?;
        // Wait until a checkpoint deletes the DDL's record, which would otherwise conflict with the stale
        // intent.
        let records = format!("SELECT COUNT(*) FROM dm_meta.{TASK}_ddl");
        wait_until(LONG, "no DDL record", async || Ok(self.at_target::<u64>(&records).await? == Some(0)))
            .await?;
        self.thawed(worker, owner.1, failpoint, since)
    }

    async fn new_rows_stand(&self) -> Result<()> {
        self.flow(600).await?;
        let found = self.proofs().await?;
        ensure!(found == 5, "{found} of 5 rows are left after the stale TRUNCATE");
        Ok(())
    }
}

/// The worker is frozen before it records the intent. The fence rejects the intent, so the TRUNCATE is never
/// sent.
#[tokio::test(flavor = "multi_thread")]
async fn stale_truncate_is_rejected() -> Result<()> {
    in_time(async || {
        let mut fixture = ChaosFixture::start(setup(FENCE_ALONE)).await?;
        let outcome = bounded(fixture.left(), async {
            let thawed = fixture.late_truncate("before_intent").await?;
            if thawed.too_late() {
                return Ok(false);
            }
            fixture.refused(&thawed.worker, thawed.log_from, REFUSED).await?;
            fixture.new_rows_stand().await?;
            Ok(true)
        })
        .await;
        if !fixture.explained(outcome)? {
            return Ok(false);
        }
        fixture.finish("stale TRUNCATE, the fence alone").await?;
        Ok(true)
    })
    .await
}

/// The worker is frozen between the intent and the TRUNCATE. The new owner kills its connection before
/// inspecting the table.
#[tokio::test(flavor = "multi_thread")]
async fn stale_truncate_fails_on_a_killed_connection() -> Result<()> {
    let mut fixture = ChaosFixture::start(setup("")).await?;
    let outcome = bounded(fixture.left(), async {
        let thawed = fixture.late_truncate("before_ddl").await?;
        fixture.refused(&thawed.worker, thawed.log_from, FENCED).await?;
        fixture.new_rows_stand().await
    })
    .await;
    fixture.explained(outcome)?;
    fixture.finish("stale TRUNCATE, killed connection").await
}

async fn noticed(failpoint: &str, broken: &'static str, label: &str) -> Result<()> {
    in_time(async || {
        let mut fixture = ChaosFixture::start(setup(broken)).await?;
        let outcome = bounded(fixture.left(), async {
            if fixture.late_truncate(failpoint).await?.too_late() {
                return Ok(false);
            }
            fixture.proofs_are(0).await?;
            Ok(true)
        })
        .await;
        if !fixture.explained(outcome)? {
            return Ok(false);
        }
        fixture.must_differ(label).await?;
        Ok(true)
    })
    .await
}

/// Negative control.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_fence_a_stale_truncate_is_detected() -> Result<()> {
    noticed("before_intent", NOTHING, "fence off, stale TRUNCATE").await
}

/// Negative control: the fence alone cannot stop a statement that commits implicitly.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_kill_a_stale_truncate_is_detected() -> Result<()> {
    noticed("before_ddl", FENCE_ALONE, "kill off, stale TRUNCATE").await
}
