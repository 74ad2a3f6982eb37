//! `doctor` names the cause when the leader turns a running member away, and its advice ends the problem.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, ClusterOptions, free_port, wait_until};

use super::{TIMEOUT, run, wait_for_finding};

async fn wait_until_no_finding(cluster: &Cluster, kind: &str) -> Result<()> {
    wait_until(TIMEOUT, &format!("the end of {kind}"), async || {
        let report = cluster.dmctl(&["doctor"]).await?.json()?;
        let findings = report["findings"].as_array().context("no findings")?;
        Ok(findings.iter().all(|finding| finding["kind"] != kind))
    })
    .await
}

#[tokio::test]
async fn a_single_master_with_an_empty_disk_says_why_it_has_no_worker() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    cluster.lose_disk("m1")?;
    cluster.restart("m1")?;

    let rejected = wait_for_finding(&cluster, "worker-rejected", "an empty data directory").await?;
    ensure!(rejected["member"] == "w1" && rejected["code"] == 51059, "{rejected}");
    ensure!(rejected["advice"].to_string().contains("dm-master recover"), "{rejected}");
    wait_for_finding(&cluster, "no-spare-worker", "the leader rejects it").await?;
    let waited = cluster.dmctl(&["cluster", "status", "--wait=0s"]).await?;
    ensure!(waited.stderr.contains("worker w1 is running, but is rejected"), "{waited:?}");

    let source =
        cluster.write("s.yaml", "source-id: s\nfrom: {host: 127.0.0.1, port: 1, user: u, password: p}\n")?;
    run(&cluster, &["operate-source", "create", &source.display().to_string()]).await?;
    wait_for_finding(&cluster, "no-worker", "the leader rejects it").await?;

    cluster.lose_disk("w1")?;
    cluster.restart("w1")?;
    cluster.wait_ready().await?;
    wait_until_no_finding(&cluster, "worker-rejected").await
}

#[tokio::test]
async fn further_processes_that_cannot_join_are_named_while_they_run() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let spare = cluster.spare_host()?;
    let mut namesake = spare.worker("w1", &cluster.master_addrs());
    namesake.start()?;
    wait_until(TIMEOUT, "the second w1 to be named", || {
        // The process exits after each rejection, and systemd would restart it.
        let restarted =
            namesake.exit_status().and_then(|exited| exited.map_or(Ok(()), |_| namesake.restart()));
        let cluster = &cluster;
        async move {
            restarted?;
            Ok(cluster.dmctl(&["doctor"]).await?.stdout.contains("dm-worker with name w1 already exists"))
        }
    })
    .await?;

    let mut firewalled = spare.master("m2")?;
    firewalled.join(&cluster.master_addrs());
    firewalled.set_flag("--advertise-peer-urls", format!("http://127.0.0.1:{}", free_port()));
    firewalled.start()?;
    let rejected = wait_for_finding(&cluster, "master-rejected", "advertise-peer-urls").await?;
    ensure!(rejected["member"] == "m2", "{rejected}");

    firewalled.kill9()?;
    wait_until_no_finding(&cluster, "master-rejected").await?;
    wait_until_no_finding(&cluster, "worker-rejected").await?;
    cluster.wait_ready().await
}

#[tokio::test]
async fn a_master_that_waits_for_its_name_is_not_said_to_need_a_restart() -> Result<()> {
    let master_args = vec!["--wait-for-name".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { masters: 3, master_args, ..Default::default() }).await?;
    cluster.lose_disk("m3")?;
    cluster.restart("m3")?;

    let offline = wait_for_finding(&cluster, "master-offline", "waits for its name").await?;
    let command = offline["remedies"][0]["command"].as_str().context("no remedy")?;
    run(&cluster, &command.split(' ').skip(1).collect::<Vec<_>>()).await?;
    cluster.wait_ready().await?;
    wait_until_no_finding(&cluster, "master-offline").await
}

#[tokio::test]
async fn a_master_that_has_founded_a_second_cluster_is_named() -> Result<()> {
    let mut cluster = Cluster::start(1, 0).await?;
    for name in ["m2", "m3"] {
        cluster.add_master(name)?;
        cluster.wait_ready().await?;
    }
    // m1 lists only itself, and nobody tells it of its cluster while it starts.
    cluster.kill9("m2")?;
    cluster.kill9("m3")?;
    cluster.lose_disk("m1")?;
    cluster.restart("m1")?;
    wait_until(TIMEOUT, "the second cluster", async || {
        Ok(cluster.member("m1")?.status().await?["is_leader"] == true)
    })
    .await?;
    cluster.restart("m2")?;
    cluster.restart("m3")?;

    wait_until(TIMEOUT, "the cause", async || {
        let report = cluster.dmctl_via(&["m2"], &["doctor"]).await?;
        Ok(report.stdout.contains("the master is running, but belongs to cluster"))
    })
    .await
}
