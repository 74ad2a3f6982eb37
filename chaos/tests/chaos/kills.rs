//! Members killed and frozen.

use anyhow::{Result, ensure};
use dm_tests::{Pair, pairs};

use crate::pause::FENCED;
use crate::scene::{Scene, Setup, bounded};

async fn leader_killed(servers: Pair) -> Result<()> {
    let mut scene = Scene::start(Setup { servers, masters: 3, ..Setup::default() }).await?;
    let outcome = bounded(scene.left(), async {
        let owner = scene.owner().await?;
        let old = scene.deployment.cluster.leader().await?;
        scene.deployment.cluster.kill9(&old)?;
        scene.flow(600).await?;
        let new = scene.deployment.cluster.leader().await?;
        ensure!(new != old, "the dead {old} is still named as the leader");
        ensure!(scene.owner().await? == owner, "the worker was disturbed by the leader's death");
        scene.deployment.cluster.restart(&old)?;
        scene.deployment.cluster.wait_ready().await?;
        // The second leader, too: the first one has to have caught up again.
        scene.deployment.cluster.kill9(&new)?;
        scene.flow(600).await?;
        scene.deployment.cluster.leader().await.map(drop)
    })
    .await;
    scene.explained(outcome)?;
    scene.finish("leader killed, twice").await
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_killed_from_mysql_57_to_80() -> Result<()> {
    leader_killed(pairs::MYSQL_57_TO_80).await
}

async fn worker_killed(servers: Pair) -> Result<()> {
    let mut scene = Scene::start(Setup { servers, ..Setup::default() }).await?;
    let outcome = bounded(scene.left(), async {
        for _ in 0..2 {
            let (old, owner) = (scene.deployment.worker().await?, scene.owner().await?);
            scene.deployment.cluster.kill9(&old)?;
            scene.taken_over(owner).await?;
            scene.bound_elsewhere(&old).await?;
            scene.flow(600).await?;
            scene.deployment.cluster.restart(&old)?;
            scene.deployment.cluster.wait_ready().await?;
        }
        anyhow::Ok(())
    })
    .await;
    scene.explained(outcome)?;
    scene.finish("worker killed, twice").await
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_killed_from_mariadb_to_mariadb() -> Result<()> {
    worker_killed(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_killed_from_mysql_80_to_84() -> Result<()> {
    worker_killed(pairs::MYSQL_80_TO_84).await
}

/// Frozen for longer than the lease, thawed when another one has long been at work; then needed again.
#[tokio::test(flavor = "multi_thread")]
async fn worker_frozen_and_thawed_from_mysql_80_to_57() -> Result<()> {
    let mut scene =
        Scene::start(Setup { servers: pairs::MYSQL_80_TO_57, masters: 3, ..Setup::default() }).await?;
    let outcome = bounded(scene.left(), async {
        let (old, owner) = (scene.deployment.worker().await?, scene.owner().await?);
        scene.freeze_unaware(&old)?;
        let new = scene.bound_elsewhere(&old).await?;
        let (epoch, _) = scene.taken_over(owner).await?;
        ensure!(epoch > owner.0, "epoch {epoch} after {}", owner.0);
        scene.flow(600).await?;
        let from = scene.log_length(&old)?;
        scene.deployment.cluster.thaw(&old)?;
        // Its connections are closed; it tries anew with the epoch that it knows, and learns who owns the target.
        scene.refused(&old, from, FENCED).await?;
        scene.flow(600).await?;
        scene.deployment.cluster.wait_ready().await?;
        ensure!(scene.owner().await?.0 == epoch, "the thawed worker has taken the target back");
        // It has rejoined for good: it can serve again.
        scene.deployment.cluster.kill9(&new)?;
        ensure!(scene.bound_elsewhere(&new).await? == old, "{old} doesn't serve again");
        scene.flow(600).await
    })
    .await;
    scene.explained(outcome)?;
    scene.finish("worker frozen and thawed").await
}

/// A worker that is heard but hears nothing can't be told anything: its source moves, and the target refuses it.
#[tokio::test(flavor = "multi_thread")]
async fn worker_that_hears_nothing() -> Result<()> {
    let mut scene = Scene::start(Setup { lease: "2s", ..Setup::default() }).await?;
    let outcome = bounded(scene.left(), async {
        let (old, owner) = (scene.deployment.worker().await?, scene.owner().await?);
        scene.session(&old).black_hole_to_server();
        scene.bound_elsewhere(&old).await?;
        let (epoch, _) = scene.taken_over(owner).await?;
        ensure!(epoch > owner.0, "epoch {epoch} after {}", owner.0);
        scene.flow(600).await?;
        scene.session(&old).heal();
        scene.deployment.cluster.wait_ready().await
    })
    .await;
    scene.explained(outcome)?;
    scene.finish("a worker that hears nothing").await
}
