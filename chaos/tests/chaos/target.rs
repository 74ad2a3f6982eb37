//! The target loses committed transactions.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::TASK;
use dm_tests::Flush;

use crate::fixture::{ChaosFixture, Setup, with_test_timeout};

impl ChaosFixture {
    /// Returns the number of batches that the target's lane rows record as committed.
    async fn committed_batches(&self) -> Result<u64> {
        let sql = format!("SELECT CAST(SUM(seq) AS UNSIGNED) FROM dm_meta.{TASK}_lane WHERE lane>=0");
        self.query_target(&sql).await?.context("no lane row")
    }
}

/// The target is killed before it writes its latest commits to the kernel, so it loses acknowledged
/// transactions.
#[tokio::test(flavor = "multi_thread")]
async fn target_killed_with_relaxed_flush() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { flush: Flush::Lossy, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let mut lost = 0;
        // A kill directly after a flush loses nothing, so retry.
        for round in 1.. {
            ensure!(round <= 8, "the target lost nothing in 8 kills");
            fixture.write_and_catch_up(600).await?;
            let before = fixture.committed_batches().await?;
            fixture.deployment.target.kill9()?;
            // Keep the worker disconnected until the loss has been measured.
            fixture.proxy.cut();
            fixture.deployment.target.restart().await?;
            let after = fixture.committed_batches().await?;
            lost = before.saturating_sub(after);
            fixture.proxy.heal();
            if lost > 0 {
                break;
            }
        }
        println!("the target lost at least {lost} batches");
        fixture.write_and_catch_up(600).await
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("target killed with relaxed flush").await
}

/// The target is restored from an older copy, as in a failover to a lagging replica.
#[tokio::test(flavor = "multi_thread")]
async fn target_put_back_to_a_copy() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup::default()).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let copy = fixture.deployment.target.copy_datadir()?;
        fixture.write_and_catch_up(100).await?;
        let before = fixture.committed_batches().await?;
        fixture.deployment.target.kill9()?;
        fixture.proxy.cut();
        fixture.deployment.target.restore_datadir(&copy)?;
        fixture.deployment.target.restart().await?;
        let after = fixture.committed_batches().await?;
        ensure!(after < before, "the copy is not older: {after} batches, before {before}");
        println!("the copy is {} batches old", before - after);
        fixture.proxy.heal();
        fixture.write_and_catch_up(600).await
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("target put back to a copy").await
}
