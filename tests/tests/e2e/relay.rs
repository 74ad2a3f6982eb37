//! Tests the relay log commands while the source is under write load.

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
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn relay_commands_work_under_write_load() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MySql, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let workload = Workload::start(source.opts(), WorkloadOptions::default()).await?;
    let cluster = Cluster::start(3, 2).await?;
    let outcome = scenario(&cluster, &source, &target, workload).await;
    cluster.attach_logs(outcome)
}

async fn relay_status(cluster: &Cluster) -> Result<Value> {
    let status = cluster.dmctl(&["query-status", "-s", SOURCE]).await?.success()?;
    Ok(status["sources"][0]["sourceStatus"]["relayStatus"].clone())
}

/// Waits until the relay log has caught up with the source, and returns its status.
async fn wait_for_relay_catch_up(cluster: &Cluster) -> Result<Value> {
    wait_until_value(TIMEOUT, "the relay log", async || {
        let relay = relay_status(cluster).await?;
        // GTIDs are reported only once per second.
        let has_gtids = |r: &Value| r["relayBinlogGtid"].as_str().is_some_and(|gtids| !gtids.is_empty());
        Ok(Some(relay).filter(|r| r["relayCatchUpMaster"] == true && r["stage"] == "Running" && has_gtids(r)))
    })
    .await
}

async fn scenario(cluster: &Cluster, source: &Database, target: &Database, workload: Workload) -> Result<()> {
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    cluster.start_task(&TaskFile::new(TASK, SOURCE, target, &SCHEMAS)).await?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    ensure!(relay_status(cluster).await?.is_null());
    let started = cluster.dmctl(&["start-relay", "-s", SOURCE]).await?.success()?;
    ensure!(started["sources"] == serde_json::json!([]), "{started}");
    let status = wait_for_relay_catch_up(cluster).await?;
    ensure!(status["relaySubDir"].as_str().is_some_and(|d| d.ends_with(".000001")), "{status}");
    ensure!(status["result"].is_null(), "{status}");

    source.run(&["FLUSH BINARY LOGS"]).await?;
    let subdir = status["relaySubDir"].as_str().unwrap_or_default().to_owned();
    let second = ["purge-relay", "-s", SOURCE, "-f", "binlog.000002", "--sub-dir", &subdir];
    wait_until(TIMEOUT, "the second file", async || {
        Ok(cluster.dmctl(&second).await?.json()?["sources"][0]["result"] == true)
    })
    .await?;

    // The next worker of the source starts its own relay log at the task's checkpoint.
    let worker = cluster.bound_worker(SOURCE).await?.context("the source has no worker")?;
    let other = if worker == "w1" { "w2" } else { "w1" };
    cluster.dmctl(&["transfer-source", SOURCE, other]).await?.success()?;
    wait_for_relay_catch_up(cluster).await?;

    let paused = cluster.dmctl(&["pause-relay", "-s", SOURCE]).await?.success()?;
    ensure!(paused["op"] == "PauseRelay", "{paused}");
    ensure!(relay_status(cluster).await?["stage"] == "Paused");
    cluster.dmctl(&["resume-relay", "-s", SOURCE]).await?.success()?;
    wait_for_relay_catch_up(cluster).await?;
    let file = cluster.dmctl(&["config", "source", SOURCE]).await?;
    ensure!(file.stdout.contains("enable-relay: true"), "{file:?}");
    cluster.dmctl(&["stop-relay", "-s", SOURCE]).await?.success()?;
    ensure!(relay_status(cluster).await?.is_null());

    workload.stop().await?;
    wait_until(TIMEOUT, "target equal to source", async || {
        let diff = compare_databases(source, target, &SCHEMAS).await?;
        ensure!(diff.is_equal(), "{diff}");
        Ok(true)
    })
    .await?;
    let violations = check_workload(target.opts(), "work").await?;
    ensure!(violations.is_empty(), "{violations:?}");
    Ok(())
}
