//! Tests that workers rejoin automatically, and only their own cluster.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, Member, wait_until, wait_until_value};
use serde_json::Value as Json;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the worker's stage in `list-member`, or `None` if it is not listed.
async fn worker_stage(cluster: &Cluster, worker: &str) -> Result<Option<String>> {
    Ok(find_worker_stage(&cluster.list_member().await?, worker))
}

fn find_worker_stage(members: &Json, worker: &str) -> Option<String> {
    let sections = members["members"].as_array().cloned().unwrap_or_default();
    let workers = sections.iter().find_map(|section| section["worker"]["workers"].as_array());
    let found = workers.into_iter().flatten().find(|w| w["name"] == worker);
    found.and_then(|w| w["stage"].as_str()).map(str::to_owned)
}

#[tokio::test]
async fn a_worker_removed_while_it_was_frozen_registers_again() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let outcome = remove_frozen_worker_and_wait_for_rejoin(&mut cluster).await;
    outcome.with_context(|| cluster.log_tails())
}

/// This happens when a unit file is copied without changing the name. If a flag is repeated, the last value
/// wins, as in DM.
#[tokio::test]
async fn a_worker_with_a_duplicate_name_is_rejected_and_the_first_keeps_running() -> Result<()> {
    let mut cluster = Cluster::start(3, 1).await?;
    let twin = ["--name=w1".to_owned()];
    cluster.start_worker("twin", &twin)?;
    let ended = wait_until_value(TIMEOUT, "the second process to exit", || {
        std::future::ready(cluster.member_mut("twin").and_then(Member::exit_status))
    })
    .await?;
    let text = cluster.member("twin")?.log_tail(20);
    ensure!(!ended.success() && text.contains("already exists at"), "{ended}: {text}");
    ensure!(worker_stage(&cluster, "w1").await?.as_deref() == Some("free"));
    Ok(())
}

/// The first master loses its disk while the others are down. Restarted with the same flags, it forms a new
/// cluster.
#[tokio::test]
async fn a_worker_stays_with_its_cluster_when_a_foreign_master_responds_first() -> Result<()> {
    let mut cluster = Cluster::start(1, 0).await?;
    for master in ["m2", "m3"] {
        cluster.add_master(master)?;
        cluster.wait_ready().await?;
    }
    cluster.add_worker("w1", &[]).await?;
    for master in ["m2", "m3"] {
        cluster.kill9(master)?;
    }
    cluster.lose_disk("m1")?;
    cluster.restart("m1")?;
    let members = async |cluster: &Cluster, master| {
        cluster.dmctl_via(&[master], &["list-member", "--worker"]).await?.success()
    };
    wait_until(TIMEOUT, "the foreign cluster", async || members(&cluster, "m1").await.map(|_| true)).await?;
    for member in ["m2", "m3", "w1"] {
        cluster.restart(member)?;
    }
    let back = wait_until(TIMEOUT, "the worker to be back", async || {
        Ok(find_worker_stage(&members(&cluster, "m2").await?, "w1").as_deref() == Some("free"))
    });
    back.await.with_context(|| cluster.log_tails())?;
    ensure!(
        find_worker_stage(&members(&cluster, "m1").await?, "w1").is_none(),
        "the worker joined the foreign cluster"
    );
    Ok(())
}

async fn remove_frozen_worker_and_wait_for_rejoin(cluster: &mut Cluster) -> Result<()> {
    let worker = cluster.names(false).remove(0);
    cluster.freeze(&worker)?;
    wait_until(TIMEOUT, "the frozen worker to be offline", async || {
        Ok(worker_stage(cluster, &worker).await?.as_deref() == Some("offline"))
    })
    .await?;
    cluster.dmctl(&["offline-member", "--worker", "--name", &worker]).await?.success()?;
    wait_until(TIMEOUT, "the worker to be forgotten", async || {
        Ok(worker_stage(cluster, &worker).await?.is_none())
    })
    .await?;
    cluster.thaw(&worker)?;
    wait_until(TIMEOUT, "the worker to be back", async || {
        Ok(worker_stage(cluster, &worker).await?.as_deref() == Some("free"))
    })
    .await
}
