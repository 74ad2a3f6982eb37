//! What the cluster says about masters that run, but cannot reach each other.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Link, Network, wait_until};
use serde_json::Value as Json;

use super::{TIMEOUT, roles, run, wait_for_finding, wait_for_metric};

async fn start_in_network(masters: usize) -> Result<Cluster> {
    let network = Some(Arc::new(Network::start(masters, 1).await?));
    let cluster =
        Cluster::start_with(ClusterOptions { masters, workers: 1, network, ..Default::default() }).await?;
    run(&cluster, &["cluster", "status", "--wait"]).await?;
    Ok(cluster)
}

/// Returns the tolerance in the status, and the summaries of its findings about absent or separated masters.
async fn read_status(cluster: &Cluster) -> Result<(Json, Vec<String>)> {
    let status = cluster.dmctl(&["cluster", "status"]).await?.success()?;
    let findings = status["findings"].as_array().context("no findings")?.iter();
    let summaries = findings
        .filter(|finding| finding["kind"] == "masters-separated" || finding["kind"] == "master-offline")
        .filter_map(|finding| finding["summary"].as_str().map(str::to_owned));
    Ok((status["failureTolerance"].clone(), summaries.collect()))
}

async fn wait_for_status(cluster: &Cluster, tolerance: u32, summaries: &[&str]) -> Result<()> {
    wait_until(TIMEOUT, &format!("a tolerance of {tolerance} with {summaries:?}"), async || {
        let status = read_status(cluster).await?;
        ensure!(status.0 == tolerance && status.1 == summaries, "{status:?}");
        Ok(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn separated_followers_are_named_and_leave_no_spare() -> Result<()> {
    let cluster = start_in_network(3).await?;
    let [leader, one, other] = roles(&cluster).await?;
    cluster.network()?.set_both(&one, &other, Link::CUT)?;

    let summary = format!("masters {one} and {other} cannot reach each other");
    wait_for_status(&cluster, 0, &[&summary]).await?;
    let table = run(&cluster, &["--output=table", "cluster", "status"]).await?;
    println!("{table}");
    ensure!(table.contains("tolerates no further master failure"), "{table}");
    wait_for_finding(&cluster, "masters-separated", &cluster.member(&other)?.peer_addr().to_string()).await?;
    wait_for_finding(&cluster, "no-spare-master", "although 3 of 3 are online").await?;
    wait_for_metric(cluster.member(&leader)?, "dm_master_failure_tolerance", "", 0.0).await?;

    let waited = cluster.dmctl(&["cluster", "status", "--wait=0s"]).await?;
    let problem = format!("master {one} has not reached master {other}");
    ensure!(waited.code != 0 && format!("{waited:?}").contains(&problem), "{waited:?}");
    let removed = cluster.dmctl(&["offline-member", "--master", "--name", &leader]).await?;
    ensure!(removed.code != 0 && format!("{removed:?}").contains("might elect no leader"), "{removed:?}");

    cluster.network()?.heal();
    run(&cluster, &["cluster", "status", "--wait"]).await?;
    wait_for_status(&cluster, 1, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_one_way_firewall_is_told_from_a_master_that_is_down() -> Result<()> {
    let mut cluster = start_in_network(3).await?;
    let [leader, one, other] = roles(&cluster).await?;
    let port = cluster.member(&other)?.peer_addr().port();
    let firewall = Link { blocked_ports: [port, 0, 0, 0], ..Link::default() };

    cluster.network()?.set(&one, &other, firewall)?;
    wait_for_status(&cluster, 0, &[&format!("master {one} cannot reach master {other}")]).await?;
    cluster.network()?.heal();

    // The leader alone cannot tell this from an exit.
    cluster.network()?.set(&leader, &other, firewall)?;
    wait_for_status(&cluster, 0, &[&format!("master {leader} cannot reach master {other}")]).await?;

    cluster.kill9(&other)?;
    wait_for_status(&cluster, 0, &[&format!("master {other} is offline")]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_of_a_master_separates_no_pair() -> Result<()> {
    let mut cluster = start_in_network(3).await?;
    let [_, witness, victim] = roles(&cluster).await?;

    cluster.kill9(&victim)?;
    wait_for_metric(cluster.member(&witness)?, "dm_master_peer_up", "", 2.0).await?;
    watch_until_tolerance(&cluster, 0).await?;
    cluster.restart(&victim)?;
    watch_until_tolerance(&cluster, 1).await?;

    cluster.freeze(&victim)?;
    wait_for_metric(cluster.member(&witness)?, "dm_master_peer_up", "", 2.0).await?;
    cluster.thaw(&victim)?;
    watch_until_tolerance(&cluster, 1).await
}

/// Waits for this tolerance, and fails if `doctor` names a pair meanwhile.
async fn watch_until_tolerance(cluster: &Cluster, tolerance: u32) -> Result<()> {
    let alarm = dm_tests::wait_until_value(TIMEOUT, format!("a tolerance of {tolerance}"), async || {
        let report = cluster.dmctl(&["doctor"]).await?.stdout;
        if report.contains("masters-separated") {
            return Ok(Some(Some(report)));
        }
        // The masters have replaced their reports of the outage only when `--wait` succeeds.
        let is_settled =
            tolerance == 0 || cluster.dmctl(&["cluster", "status", "--wait=0s"]).await?.code == 0;
        Ok((is_settled && read_status(cluster).await?.0 == tolerance).then_some(None))
    })
    .await?;
    ensure!(alarm.is_none(), "{alarm:?}");
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn five_masters_with_a_separated_pair_survive_the_one_failure_that_they_promise() -> Result<()> {
        let mut cluster = start_in_network(5).await?;
        wait_for_status(&cluster, 2, &[]).await?;
        let leader = cluster.leader().await?;
        let mut followers = cluster.names(true);
        followers.retain(|name| *name != leader);

        cluster.network()?.set_both(&followers[0], &followers[1], Link::CUT)?;
        let summary = format!("masters {} and {} cannot reach each other", followers[0], followers[1]);
        wait_for_status(&cluster, 1, &[&summary]).await?;

        cluster.kill9(&leader)?;
        wait_until(TIMEOUT, "a successor that promises no more", async || {
            Ok(read_status(&cluster).await?.0 == 0)
        })
        .await
    }
}
