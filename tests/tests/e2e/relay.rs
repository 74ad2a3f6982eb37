//! The commands on relay logs, on a source that is written to.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, Workload, WorkloadOptions,
    check_workload, compare_databases, wait_until, wait_until_value,
};
use serde_json::Value;

const SOURCE: &str = "source-01";
const TASK: &str = "relayed";
const SCHEMAS: [&str; 1] = ["work"];
const LONG: Duration = Duration::from_secs(120);

#[tokio::test]
async fn a_relay_log_is_operated_while_the_source_is_written() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MySql, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let load = Workload::start(source.opts(), WorkloadOptions::default()).await?;
    let cluster = Cluster::start(3, 2).await?;
    let outcome = scenario(&cluster, &source, &target, load).await;
    cluster.attach_logs(outcome)
}

async fn relay(cluster: &Cluster) -> Result<Value> {
    let status = cluster.dmctl(&["query-status", "-s", SOURCE]).await?.success()?;
    Ok(status["sources"][0]["sourceStatus"]["relayStatus"].clone())
}

/// Waits for a relay log that has all that the source had a moment ago.
async fn caught_up(cluster: &Cluster) -> Result<Value> {
    wait_until_value(LONG, "the relay log", async || {
        let relay = relay(cluster).await?;
        // GTIDs are told once a second.
        let told = |r: &Value| r["relayBinlogGtid"].as_str().is_some_and(|gtids| !gtids.is_empty());
        Ok(Some(relay).filter(|r| r["relayCatchUpMaster"] == true && r["stage"] == "Running" && told(r)))
    })
    .await
}

async fn scenario(cluster: &Cluster, source: &Database, target: &Database, load: Workload) -> Result<()> {
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    cluster.start_task(&TaskFile::new(TASK, SOURCE, target, &SCHEMAS)).await?;
    cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;
    ensure!(relay(cluster).await?.is_null());
    let started = cluster.dmctl(&["start-relay", "-s", SOURCE]).await?.success()?;
    ensure!(started["sources"] == serde_json::json!([]), "{started}");
    let status = caught_up(cluster).await?;
    ensure!(status["relaySubDir"].as_str().is_some_and(|d| d.ends_with(".000001")), "{status}");
    ensure!(status["result"].is_null(), "{status}");

    source.run(&["FLUSH BINARY LOGS"]).await?;
    let folder = status["relaySubDir"].as_str().unwrap_or_default().to_owned();
    let second = ["purge-relay", "-s", SOURCE, "-f", "binlog.000002", "--sub-dir", &folder];
    wait_until(LONG, "the second file", async || {
        Ok(cluster.dmctl(&second).await?.json()?["sources"][0]["result"] == true)
    })
    .await?;

    // Whoever has the source next keeps its own, from where the task stands.
    let worker = cluster.bound_worker(SOURCE).await?.context("a worker")?;
    let other = if worker == "w1" { "w2" } else { "w1" };
    cluster.dmctl(&["transfer-source", SOURCE, other]).await?.success()?;
    caught_up(cluster).await?;

    let paused = cluster.dmctl(&["pause-relay", "-s", SOURCE]).await?.success()?;
    ensure!(paused["op"] == "PauseRelay", "{paused}");
    ensure!(relay(cluster).await?["stage"] == "Paused");
    cluster.dmctl(&["resume-relay", "-s", SOURCE]).await?.success()?;
    caught_up(cluster).await?;
    let file = cluster.dmctl(&["config", "source", SOURCE]).await?;
    ensure!(file.stdout.contains("enable-relay: true"), "{file:?}");
    cluster.dmctl(&["stop-relay", "-s", SOURCE]).await?.success()?;
    ensure!(relay(cluster).await?.is_null());

    load.stop().await?;
    wait_until(LONG, "target equal to source", async || {
        let diff = compare_databases(source, target, &SCHEMAS).await?;
        ensure!(diff.is_equal(), "{diff}");
        Ok(true)
    })
    .await?;
    let wrong = check_workload(target.opts(), "work").await?;
    ensure!(wrong.is_empty(), "{wrong:?}");
    Ok(())
}
