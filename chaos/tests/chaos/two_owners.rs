//! Two workers take over the target concurrently.

use anyhow::{Result, ensure};

use crate::fixture::{ChaosFixture, Setup, with_test_timeout};

/// The previous owner is thawed in the middle of its successor's takeover. In the last round, the successor
/// is also killed there.
#[tokio::test(flavor = "multi_thread")]
async fn two_concurrent_takeovers() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { lease: "2s", ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        for (failpoint, kill) in
            [("before_kill", false), ("before_take_over", false), ("before_take_over", true)]
        {
            let (old, owner) = (fixture.deployment.worker().await?, fixture.owner().await?);
            let other = if old == "w1" { "w2" } else { "w1" };
            fixture.arm(other, failpoint)?;
            fixture.freeze_and_partition(&old)?;
            fixture.wait_held(other, failpoint).await?;
            fixture.deployment.cluster.thaw(&old)?;
            if kill {
                fixture.deployment.cluster.kill9(other)?;
                fixture.deployment.cluster.restart(other)?;
                fixture.release(other, failpoint)?;
            } else {
                fixture.release(other, failpoint)?;
            }
            let (epoch, _) = fixture.wait_takeover(owner).await?;
            ensure!(epoch >= owner.0, "epoch {epoch} after {}", owner.0);
            fixture.write_and_catch_up(600).await?;
            fixture.session(&old).heal();
            fixture.deployment.cluster.wait_ready().await?;
        }
        anyhow::Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("two concurrent takeovers").await
}
