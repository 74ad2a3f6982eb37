//! Tests masters with a high network latency or slow disks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dm_tests::{Cluster, ClusterOptions, Link, Network, Scratch, wait_until, wait_until_value};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Three masters that share a configuration file, and a worker. The cluster is ready once the leader reaches
/// all masters and the worker is registered, which shows that the leader can commit.
struct DistantMasters {
    cluster: Cluster,
    file: PathBuf,
    _scratch: Scratch,
}

impl DistantMasters {
    async fn start(round_trip_ms: u64, settings: &str) -> Result<Self> {
        let network = Network::start(3, 0).await?;
        network.set_round_trip(Duration::from_millis(round_trip_ms));
        let scratch = Scratch::new("distant")?;
        let file = scratch.path().join("master.toml");
        std::fs::write(&file, settings)?;
        let options = ClusterOptions {
            masters: 3,
            workers: 1,
            network: Some(Arc::new(network)),
            master_args: vec![format!("--config={}", file.display())],
            ..ClusterOptions::default()
        };
        Ok(Self { cluster: Cluster::start_with(options).await?, file, _scratch: scratch })
    }
}

/// Kills the leader, and checks that its successor can register a new worker.
async fn assert_leader_failover(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader().await?;
    cluster.kill9(&leader)?;
    cluster.start_worker("later", &[])?;
    cluster.wait_ready().await.with_context(|| cluster.log_tails())
}

#[tokio::test]
async fn masters_200_ms_apart_work_with_the_defaults() -> Result<()> {
    assert_leader_failover(&mut DistantMasters::start(200, "").await?.cluster).await
}

#[tokio::test]
async fn masters_with_a_60_ms_fsync_work_with_the_defaults() -> Result<()> {
    let sync_delay = Some(Duration::from_millis(60));
    let options = ClusterOptions { masters: 3, workers: 1, sync_delay, ..ClusterOptions::default() };
    assert_leader_failover(&mut Cluster::start_with(options).await?).await
}

#[tokio::test]
async fn masters_with_too_high_a_latency_suggest_a_working_heartbeat_interval() -> Result<()> {
    let mut masters = DistantMasters::start(0, "").await?;
    let cluster = &mut masters.cluster;
    cluster.network()?.set_round_trip(Duration::from_millis(510));
    cluster.restart("m1")?;
    let heartbeat = wait_until_value(TIMEOUT, "advice", async || {
        let log = cluster.member("m1")?.log_text()?;
        let advice = log.split_once("is too high: set heartbeat-interval to ");
        Ok(advice.and_then(|(_, rest)| Some(rest.split_once(' ')?.0.to_owned())))
    })
    .await
    .with_context(|| cluster.log_tails())?;
    std::fs::write(&masters.file, format!("heartbeat-interval = \"{heartbeat}\"\n"))?;
    for master in cluster.names(true) {
        cluster.restart(&master)?;
    }
    cluster.start_worker("later", &[])?;
    cluster.wait_ready().await.with_context(|| cluster.log_tails())
}

/// Delays the leader's links, and checks that the other masters elect a new leader. The old leader's
/// heartbeats still renew the followers' leases, but the responses arrive too late for it to commit anything.
async fn assert_distant_leader_is_replaced(settings: &str, one_way_ms: u64) -> Result<()> {
    let mut masters = DistantMasters::start(0, settings).await?;
    let cluster = &mut masters.cluster;
    let far = cluster.leader().await?;
    let near: Vec<String> = cluster.names(true).into_iter().filter(|name| *name != far).collect();
    let link = Link { delay: Duration::from_millis(one_way_ms), ..Link::default() };
    for other in &near {
        cluster.network()?.set_both(&far, other, link)?;
    }
    wait_until(TIMEOUT, "one of the near masters to lead", async || {
        let members = cluster.dmctl_at(&near[0], &["list-member", "--leader"]).await?.success()?;
        Ok(near.iter().any(|name| members["members"][0]["leader"]["name"] == **name))
    })
    .await
    .with_context(|| cluster.log_tails())
}

#[tokio::test]
async fn a_leader_100_ms_away_with_a_short_heartbeat_lets_the_majority_elect() -> Result<()> {
    assert_distant_leader_is_replaced("heartbeat-interval = \"50ms\"\n", 100).await
}

#[tokio::test]
async fn a_leader_280_ms_away_lets_the_majority_elect() -> Result<()> {
    assert_distant_leader_is_replaced("", 280).await
}
