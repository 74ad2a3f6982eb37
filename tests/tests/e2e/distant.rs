//! Masters in places that are far apart, or on slow disks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dm_tests::{Cluster, ClusterOptions, Link, Network, Scratch, wait_until, wait_until_value};

const LONG: Duration = Duration::from_secs(60);

/// Three masters with a configuration file, and a worker. Ready means that the leader hears all masters, and that the worker was
/// registered: it leads and commits.
struct Masters {
    cluster: Cluster,
    file: PathBuf,
    _scratch: Scratch,
}

impl Masters {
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

async fn the_leader_is_replaced(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader().await?;
    cluster.kill9(&leader)?;
    cluster.start_worker("later", &[])?;
    cluster.wait_ready().await.with_context(|| cluster.last_words())
}

#[tokio::test]
async fn masters_200_ms_apart_need_no_setting() -> Result<()> {
    the_leader_is_replaced(&mut Masters::start(200, "").await?.cluster).await
}

#[tokio::test]
async fn masters_whose_syncs_take_60_ms_need_no_setting() -> Result<()> {
    let sync_delay = Some(Duration::from_millis(60));
    let options = ClusterOptions { masters: 3, workers: 1, sync_delay, ..ClusterOptions::default() };
    the_leader_is_replaced(&mut Cluster::start_with(options).await?).await
}

#[tokio::test]
async fn masters_that_are_too_far_apart_name_a_setting_that_works() -> Result<()> {
    let mut masters = Masters::start(0, "").await?;
    let cluster = &mut masters.cluster;
    cluster.network()?.set_round_trip(Duration::from_millis(510));
    cluster.restart("m1")?;
    let heartbeat = wait_until_value(LONG, "advice", async || {
        let log = cluster.member("m1")?.log_text()?;
        let advice = log.split_once("too far away: set heartbeat-interval to ");
        Ok(advice.and_then(|(_, rest)| Some(rest.split_once(' ')?.0.to_owned())))
    })
    .await
    .with_context(|| cluster.last_words())?;
    std::fs::write(&masters.file, format!("heartbeat-interval = \"{heartbeat}\"\n"))?;
    for master in cluster.names(true) {
        cluster.restart(&master)?;
    }
    cluster.start_worker("later", &[])?;
    cluster.wait_ready().await.with_context(|| cluster.last_words())
}

/// Its heartbeats arrive and renew the others' leases, but their answers come too late for it to get anything done.
async fn a_leader_that_is_too_far_away_is_replaced(settings: &str, one_way_ms: u64) -> Result<()> {
    let mut masters = Masters::start(0, settings).await?;
    let cluster = &mut masters.cluster;
    let far = cluster.leader().await?;
    let near: Vec<String> = cluster.names(true).into_iter().filter(|name| *name != far).collect();
    let link = Link { delay: Duration::from_millis(one_way_ms), ..Link::default() };
    for other in &near {
        cluster.network()?.set_both(&far, other, link)?;
    }
    wait_until(LONG, "one of the near masters to lead", async || {
        let members = cluster.dmctl_at(&near[0], &["list-member", "--leader"]).await?.success()?;
        Ok(near.iter().any(|name| members["members"][0]["leader"]["name"] == **name))
    })
    .await
    .with_context(|| cluster.last_words())
}

#[tokio::test]
async fn a_leader_100_ms_away_with_a_short_heartbeat_lets_the_majority_elect() -> Result<()> {
    a_leader_that_is_too_far_away_is_replaced("heartbeat-interval = \"50ms\"\n", 100).await
}

#[tokio::test]
async fn a_leader_280_ms_away_lets_the_majority_elect() -> Result<()> {
    a_leader_that_is_too_far_away_is_replaced("", 280).await
}
