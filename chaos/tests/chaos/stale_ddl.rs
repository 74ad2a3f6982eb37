//! Freezes a worker before a TRUNCATE, and thaws it after a new owner has run the statement and inserted new
//! rows.

use std::time::Instant;

use anyhow::{Result, ensure};
use dm_chaos::deployment::TASK;
use dm_tests::wait_until;

use crate::{
    fixture::{ChaosFixture, WAIT_TIMEOUT, with_test_timeout},
    pause::{FENCED_LOG_LINE, REJECTED_LOG_LINE},
    stale_requests::{FENCE_ALONE, NO_PROTECTION, Thawed, retry_if_too_slow, setup},
};

impl ChaosFixture {
    async fn send_stale_truncate(&mut self, failpoint: &str) -> Result<Thawed> {
        self.insert_marker_rows(3).await?;
        // Stop the writers to speed up the takeover, because the previous owner must be thawed before its
        // idle connections time out.
        self.stop_writers().await?;
        self.write_and_catch_up(0).await?;
        self.wait_marker_rows(3).await?;
        let (worker, owner) = (self.deployment.worker().await?, self.owner().await?);
        self.arm(&worker, failpoint)?;
        self.deployment.source.run(&["TRUNCATE TABLE work.proof"]).await?;
        self.wait_held(&worker, failpoint).await?;
        let since = Instant::now();
        self.freeze_and_partition(&worker)?;
        ensure!(self.count_marker_rows().await? == 3, "the held TRUNCATE has been sent");
        self.start_writers().await?;
        self.wait_reassigned(&worker).await?;
        self.wait_takeover(owner).await?;
        self.wait_marker_rows(0).await?;
        self.insert_marker_rows(5).await?;
        self.wait_marker_rows(5).await?;
        // Wait until a checkpoint deletes the DDL's record, which would otherwise conflict with the stale
        // intent.
        let records = format!("SELECT COUNT(*) FROM dm_meta.{TASK}_ddl");
        wait_until(WAIT_TIMEOUT, "no DDL record", async || {
            Ok(self.query_target::<u64>(&records).await? == Some(0))
        })
        .await?;
        self.release_and_thaw(worker, owner.1, failpoint, since)
    }

    async fn check_new_rows_survive(&self) -> Result<()> {
        self.write_and_catch_up(600).await?;
        let found = self.count_marker_rows().await?;
        ensure!(found == 5, "{found} of 5 rows are left after the stale TRUNCATE");
        Ok(())
    }
}

/// The worker is frozen before it records the intent. The fence rejects the intent, so the TRUNCATE is never
/// sent.
#[tokio::test(flavor = "multi_thread")]
async fn stale_truncate_is_rejected() -> Result<()> {
    retry_if_too_slow(async || {
        let mut fixture = ChaosFixture::start(setup(FENCE_ALONE)).await?;
        let outcome = with_test_timeout(fixture.time_left(), async {
            let thawed = fixture.send_stale_truncate("before_intent").await?;
            if thawed.frozen_too_long() {
                return Ok(false);
            }
            fixture.wait_fenced(&thawed.worker, thawed.log_from, REJECTED_LOG_LINE).await?;
            fixture.check_new_rows_survive().await?;
            Ok(true)
        })
        .await;
        if !fixture.attach_logs(outcome)? {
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
    let outcome = with_test_timeout(fixture.time_left(), async {
        let thawed = fixture.send_stale_truncate("before_ddl").await?;
        fixture.wait_fenced(&thawed.worker, thawed.log_from, FENCED_LOG_LINE).await?;
        fixture.check_new_rows_survive().await
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("stale TRUNCATE, killed connection").await
}

async fn check_stale_truncate_detected(failpoint: &str, broken: &'static str, label: &str) -> Result<()> {
    retry_if_too_slow(async || {
        let mut fixture = ChaosFixture::start(setup(broken)).await?;
        let outcome = with_test_timeout(fixture.time_left(), async {
            if fixture.send_stale_truncate(failpoint).await?.frozen_too_long() {
                return Ok(false);
            }
            fixture.wait_marker_rows(0).await?;
            Ok(true)
        })
        .await;
        if !fixture.attach_logs(outcome)? {
            return Ok(false);
        }
        fixture.must_differ(label).await?;
        // Without the fence, the stale worker also takes back the meta rows, so the target rejects a diff.
        if broken == FENCE_ALONE {
            fixture.attach_logs(fixture.check_diff_agrees().await)?;
        }
        Ok(true)
    })
    .await
}

/// Negative control.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_fence_a_stale_truncate_is_detected() -> Result<()> {
    check_stale_truncate_detected("before_intent", NO_PROTECTION, "fence off, stale TRUNCATE").await
}

/// Negative control: the fence alone cannot stop a statement that commits implicitly.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_kill_a_stale_truncate_is_detected() -> Result<()> {
    check_stale_truncate_detected("before_ddl", FENCE_ALONE, "kill off, stale TRUNCATE").await
}
