//! Workers that must stay online, and the causes for which a running worker is offline.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Proxy, Scratch, free_port, wait_until};

use super::{TIMEOUT, wait_for_finding, wait_for_http, wait_for_log};

#[tokio::test]
async fn a_worker_returns_after_every_master_was_replaced() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    cluster.add_master("m2")?;
    cluster.wait_ready().await?;
    let evict =
        async || cluster.dmctl_via(&["m1"], &["operate-leader", "evict"]).await?.success().map(|_| true);
    wait_until(TIMEOUT, "m2 to take over", evict).await?;
    cluster.dmctl_via(&["m2"], &["offline-member", "--master", "--name", "m1"]).await?.success()?;
    cluster.kill9("m1")?;
    let file = cluster.member("w1")?.data_dir().join("authority.json");
    let successor = cluster.member("m2")?.addr();
    wait_until(TIMEOUT, "the worker to learn of m2", async || {
        Ok(std::fs::read_to_string(&file)?.contains(&successor))
    })
    .await?;
    cluster.restart("w1")?;
    wait_for_http(cluster.member("w1")?, "/ready", 200).await
}

#[tokio::test]
async fn a_worker_stores_new_terms_on_a_full_disk() -> Result<()> {
    let options = ClusterOptions { masters: 1, workers: 1, disks: Some(32), ..Default::default() };
    let mut cluster = Cluster::start_with(options).await?;
    for _ in 0..3 {
        cluster.disk("w1")?.fill()?;
        cluster.restart("m1")?;
        cluster.wait_ready().await?;
        let worker = cluster.member("w1")?;
        let stored: serde_json::Value =
            serde_json::from_slice(&std::fs::read(worker.data_dir().join("authority.json"))?)?;
        ensure!(stored["term"] == cluster.member("m1")?.status().await?["term"], "{stored}");
        ensure!(!worker.log_text()?.contains("in memory only"));
    }
    Ok(())
}

#[tokio::test]
async fn a_worker_is_ready_while_the_leader_can_use_it_or_there_is_none() -> Result<()> {
    let port = free_port();
    let firewall = Proxy::start(port).await?;
    let options = ClusterOptions {
        masters: 1,
        workers: 1,
        worker_ports: vec![(port, firewall.port())],
        ..Default::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.kill9("m1")?;
    wait_for_log(cluster.member("w1")?, "registering again").await?;
    ensure!(cluster.member("w1")?.http_status("/ready").await? == 200);

    firewall.cut();
    cluster.restart("m1")?;
    wait_for_http(cluster.member("w1")?, "/ready", 503).await?;
    wait_for_finding(&cluster, "worker-offline", "firewall").await?;
    cluster.restart("w1")?;
    wait_for_http(cluster.member("w1")?, "/health", 200).await?;
    ensure!(cluster.member("w1")?.http_status("/ready").await? == 503);
    firewall.heal();
    wait_for_http(cluster.member("w1")?, "/ready", 200).await
}

#[tokio::test]
async fn doctor_names_why_each_worker_is_offline() -> Result<()> {
    let tokens = Scratch::new("tokens")?;
    let [right, wrong] = ["1", "2"].map(|digit| tokens.path().join(digit));
    std::fs::write(&right, "1".repeat(64))?;
    std::fs::write(&wrong, "2".repeat(64))?;
    let worker_args = vec![format!("--join-token-path={}", right.display())];
    let master_args = [&worker_args[..], &["--join-token-optional".to_owned()]].concat();
    let mut cluster = Cluster::start_with(ClusterOptions {
        masters: 1,
        workers: 6,
        master_args,
        worker_args,
        ..Default::default()
    })
    .await?;
    cluster.freeze("w2")?;
    for name in ["w1", "w3", "w4", "w5", "w6"] {
        cluster.lose_disk(name)?;
    }
    cluster.member_mut("w3")?.set_flag("--join-token-path", wrong.display());
    cluster.member_mut("w4")?.set_flag("--join", format!("127.0.0.1:{}", free_port()));
    cluster.write("w5/authority.json", r#"{"cluster_id": "staging", "term": 1, "revision": 1}"#)?;
    cluster.member_mut("w6")?.set_flag("--name", "renamed");
    for name in ["w3", "w4", "w5", "w6"] {
        cluster.restart(name)?;
    }
    for (worker, cause) in [
        ("w3", "authentication fails"),
        ("w4", "has not registered"),
        ("w5", "belongs to cluster staging"),
        ("w6", "worker renamed responds"),
        ("w2", "does not respond"),
        ("w1", "refuses connections"),
    ] {
        let finding = wait_for_finding(&cluster, "worker-offline", cause).await?;
        let advises_restart = finding["advice"].to_string().contains("Restart dm-worker");
        ensure!(finding["member"] == worker && advises_restart == (worker == "w1"), "{finding}");
    }
    Ok(())
}

#[tokio::test]
async fn a_new_worker_waits_until_the_operator_retires_one_of_two_listed_clusters() -> Result<()> {
    let (old, new) = tokio::try_join!(Cluster::start(1, 0), Cluster::start(1, 0))?;
    let mut worker =
        new.spare_host()?.worker("w1", &format!("{},{}", old.master_addrs(), new.master_addrs()));
    worker.start()?;
    wait_for_log(&worker, "51173").await?;

    let old_status = old.member("m1")?.status().await?;
    let old_id = old_status["cluster_id"].as_str().unwrap_or_default();
    ensure!(new.dmctl(&["cluster", "retire", old_id]).await?.code == 1, "the wrong cluster has retired");
    super::run(&old, &["cluster", "retire", old_id]).await?;
    wait_for_http(&worker, "/ready", 200).await?;
    ensure!(worker.status().await?["cluster_id"] == new.member("m1")?.status().await?["cluster_id"]);
    wait_for_http(old.member("m1")?, "/health", 503).await?;
    super::run(&old, &["cluster", "retire", old_id, "--cancel"]).await?;
    old.list_member().await.map(drop)
}

mod extended {
    use dm_tests::{FixtureOptions, Migration};

    use super::*;

    #[tokio::test]
    async fn a_stopping_worker_repeats_its_final_report_to_the_next_leader() -> Result<()> {
        let options = FixtureOptions::new(ClusterOptions { masters: 3, workers: 2, ..Default::default() });
        let mut migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
        let owner = migration.bound_worker().await?;
        let cluster = &mut migration.cluster;
        // This leader receives the final report, but never commits it.
        cluster.freeze(&cluster.leader().await?)?;
        cluster.stop(&owner).await?;
        let logs = || {
            cluster
                .names(true)
                .iter()
                .map(|name| cluster.member(name)?.log_text())
                .collect::<Result<String>>()
        };
        wait_until(TIMEOUT, "the final report", async || Ok(logs()?.contains("worker has left"))).await
    }
}
