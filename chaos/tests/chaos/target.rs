//! Targets that forget.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::TASK;
use dm_tests::Flush;

use crate::fixture::{ChaosFixture, Setup, bounded};

impl ChaosFixture {
    /// Packets that the lane rows know of.
    async fn packets(&self) -> Result<u64> {
        let sql = format!("SELECT CAST(SUM(seq) AS UNSIGNED) FROM dm_meta.{TASK}_lane WHERE lane>=0");
        self.at_target(&sql).await?.context("no lane row")
    }
}

/// Killed while its commits are not even written to the kernel: the last ones are gone, although they were answered.
#[tokio::test(flavor = "multi_thread")]
async fn target_killed_with_relaxed_flush() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { flush: Flush::Lossy, ..Setup::default() }).await?;
    let outcome = bounded(fixture.left(), async {
        let mut lost = 0;
        // Now and then the kill comes right after a flush, and nothing is lost.
        for round in 1.. {
            ensure!(round <= 8, "the target lost nothing in 8 kills");
            fixture.flow(600).await?;
            let before = fixture.packets().await?;
            fixture.deployment.target.kill9()?;
            // The worker comes back only when the loss has been seen.
            fixture.proxy.cut();
            fixture.deployment.target.restart().await?;
            let after = fixture.packets().await?;
            lost = before.saturating_sub(after);
            fixture.proxy.heal();
            if lost > 0 {
                break;
            }
        }
        println!("the target lost at least {lost} packets");
        fixture.flow(600).await
    })
    .await;
    fixture.explained(outcome)?;
    fixture.finish("target killed with relaxed flush").await
}

/// Put back to a copy of itself, as a failover to a replica that lagged does it.
#[tokio::test(flavor = "multi_thread")]
async fn target_put_back_to_a_copy() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup::default()).await?;
    let outcome = bounded(fixture.left(), async {
        let copy = fixture.deployment.target.copy_datadir()?;
        fixture.flow(100).await?;
        let before = fixture.packets().await?;
        fixture.deployment.target.kill9()?;
        fixture.proxy.cut();
        fixture.deployment.target.restore_datadir(&copy)?;
        fixture.deployment.target.restart().await?;
        let after = fixture.packets().await?;
        ensure!(after < before, "the copy is not older: {after} packets, before {before}");
        println!("the copy is {} packets old", before - after);
        fixture.proxy.heal();
        fixture.flow(600).await
    })
    .await;
    fixture.explained(outcome)?;
    fixture.finish("target put back to a copy").await
}
