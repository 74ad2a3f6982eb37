//! Kills and freezes masters and workers.

use anyhow::{Result, ensure};
use dm_tests::{Pair, pairs};

use crate::fixture::{ChaosFixture, Setup, with_test_timeout};
use crate::pause::FENCED_LOG_LINE;

async fn leader_killed(servers: Pair) -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { servers, masters: 3, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let owner = fixture.owner().await?;
        let old = fixture.deployment.cluster.leader().await?;
        fixture.deployment.cluster.kill9(&old)?;
        fixture.write_and_catch_up(600).await?;
        let new = fixture.deployment.cluster.leader().await?;
        ensure!(new != old, "the dead {old} is still named as the leader");
        ensure!(fixture.owner().await? == owner, "the worker was disturbed by the leader's death");
        fixture.deployment.cluster.restart(&old)?;
        fixture.deployment.cluster.wait_ready().await?;
        // Kill the second leader too. The next election needs the restarted master to have caught up.
        fixture.deployment.cluster.kill9(&new)?;
        fixture.write_and_catch_up(600).await?;
        fixture.deployment.cluster.leader().await.map(drop)
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("leader killed, twice").await
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_killed_from_mysql_57_to_80() -> Result<()> {
    leader_killed(pairs::MYSQL_57_TO_80).await
}

async fn worker_killed(servers: Pair) -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { servers, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        for _ in 0..2 {
            let (old, owner) = (fixture.deployment.worker().await?, fixture.owner().await?);
            fixture.deployment.cluster.kill9(&old)?;
            fixture.wait_takeover(owner).await?;
            fixture.wait_reassigned(&old).await?;
            fixture.write_and_catch_up(600).await?;
            fixture.deployment.cluster.restart(&old)?;
            fixture.deployment.cluster.wait_ready().await?;
        }
        anyhow::Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("worker killed, twice").await
}

/// A worker is frozen past its lease and thawed after the takeover. It must be fenced, and must later be able
/// to serve the source again.
#[tokio::test(flavor = "multi_thread")]
async fn worker_frozen_and_thawed_from_mysql_80_to_57() -> Result<()> {
    let mut fixture =
        ChaosFixture::start(Setup { servers: pairs::MYSQL_80_TO_57, masters: 3, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let (old, owner) = (fixture.deployment.worker().await?, fixture.owner().await?);
        fixture.freeze_and_partition(&old)?;
        let new = fixture.wait_reassigned(&old).await?;
        let (epoch, _) = fixture.wait_takeover(owner).await?;
        ensure!(epoch > owner.0, "epoch {epoch} after {}", owner.0);
        fixture.write_and_catch_up(600).await?;
        let from = fixture.log_length(&old)?;
        fixture.deployment.cluster.thaw(&old)?;
        // The worker's connections are closed. It reconnects with its stale epoch and finds that the target
        // has a new owner.
        fixture.wait_fenced(&old, from, FENCED_LOG_LINE).await?;
        fixture.write_and_catch_up(600).await?;
        fixture.deployment.cluster.wait_ready().await?;
        ensure!(fixture.owner().await?.0 == epoch, "the thawed worker has taken the target back");
        // The worker has rejoined, so it can take the source back.
        fixture.deployment.cluster.kill9(&new)?;
        ensure!(fixture.wait_reassigned(&new).await? == old, "{old} doesn't serve again");
        fixture.write_and_catch_up(600).await
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("worker frozen and thawed").await
}

/// A worker that can send to the masters but receives nothing from them loses its source, and the target
/// fences it.
#[tokio::test(flavor = "multi_thread")]
async fn worker_that_receives_nothing_loses_its_source() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { lease: "2s", ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let (old, owner) = (fixture.deployment.worker().await?, fixture.owner().await?);
        fixture.session(&old).black_hole_to_server();
        fixture.wait_reassigned(&old).await?;
        let (epoch, _) = fixture.wait_takeover(owner).await?;
        ensure!(epoch > owner.0, "epoch {epoch} after {}", owner.0);
        fixture.write_and_catch_up(600).await?;
        fixture.session(&old).heal();
        fixture.deployment.cluster.wait_ready().await
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("a worker that receives nothing").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn worker_killed_from_mysql_80_to_84() -> Result<()> {
        worker_killed(pairs::MYSQL_80_TO_84).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn worker_killed_from_mariadb_to_mariadb() -> Result<()> {
        worker_killed(pairs::MARIADB_TO_MARIADB).await
    }
}
