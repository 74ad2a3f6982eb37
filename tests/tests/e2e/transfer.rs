//! Tests that `transfer-source` under write load neither loses nor repeats a row, and measures the
//! interruption.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, Workload, WorkloadOptions,
    check_workload, compare_databases, wait_until,
};
use mysql_async::prelude::Queryable as _;
use tokio::{sync::watch, task::JoinHandle};

const SOURCE: &str = "source-01";
const TASK: &str = "moved";
const SCHEMAS: [&str; 1] = ["work"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts measuring the longest interval without a new row on the target. Sending `true` ends the
/// measurement, and the task then returns the interval.
async fn measure_longest_pause(
    target: &Database,
) -> Result<(watch::Sender<bool>, JoinHandle<Result<Duration>>)> {
    let (end, ended) = watch::channel(false);
    let mut conn = target.conn().await?;
    let measured = tokio::spawn(async move {
        let (mut last, mut at, mut longest) = (0_u64, Instant::now(), Duration::ZERO);
        while !*ended.borrow() {
            let now: Option<u64> = conn.query_first("SELECT COUNT(*) FROM work.ledger").await?;
            let now = now.unwrap_or_default();
            if now != last {
                longest = longest.max(at.elapsed());
                (last, at) = (now, Instant::now());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(longest)
    });
    Ok((end, measured))
}

async fn scenario(cluster: &Cluster, source: &Database, target: &Database, workload: Workload) -> Result<()> {
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    cluster.start_task(&TaskFile::new(TASK, SOURCE, target, &SCHEMAS)).await?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    for _ in 0..4 {
        let from = cluster.bound_worker(SOURCE).await?.context("the source has no worker")?;
        let to = if from == "w1" { "w2" } else { "w1" };
        let (end, measured) = measure_longest_pause(target).await?;
        let response = cluster.dmctl(&["transfer-source", SOURCE, to]).await?.success()?;
        ensure!(response["msg"] == "", "{response}");
        ensure!(cluster.bound_worker(SOURCE).await?.as_deref() == Some(to));
        let committed = workload.committed();
        wait_until(TIMEOUT, "rows written after the transfer", async || {
            let mut conn = target.conn().await?;
            let count: Option<u64> = conn.query_first("SELECT COUNT(*) FROM work.ledger").await?;
            Ok(count.unwrap_or_default() > committed)
        })
        .await?;
        end.send_replace(true);
        println!("{from} to {to}: no row for {} ms", measured.await??.as_millis());
    }
    let even = cluster.dmctl(&["balance-sources"]).await?.success()?;
    ensure!(even["moves"].as_array().is_some_and(Vec::is_empty), "{even}");
    cluster.create_source(&SourceFile::new("source-02", source)).await?;
    let (first, second) = (cluster.bound_worker(SOURCE).await?, cluster.bound_worker("source-02").await?);
    ensure!(first != second, "the new source must go to the less loaded worker");
    let both = first.context("the source has no worker")?;
    cluster.dmctl(&["transfer-source", "source-02", &both]).await?.success()?;
    let planned = cluster.dmctl(&["balance-sources", "--dry-run"]).await?.success()?;
    let moved = cluster.dmctl(&["balance-sources"]).await?.success()?;
    ensure!(moved["moves"].as_array().is_some_and(|m| m.len() == 1 && moved == planned), "{moved} {planned}");
    ensure!(cluster.bound_worker(SOURCE).await? != cluster.bound_worker("source-02").await?);

    workload.stop().await?;
    wait_until(TIMEOUT, "target equal to source", async || {
        let diff = compare_databases(source, target, &SCHEMAS).await?;
        ensure!(diff.is_equal(), "{diff}");
        Ok(true)
    })
    .await?;
    let violations = check_workload(target.opts(), "work").await?;
    ensure!(violations.is_empty(), "{violations:?}");

    let unknown = cluster.dmctl(&["transfer-source", SOURCE, "w9"]).await?;
    let response = unknown.json()?;
    ensure!(unknown.code == 0 && response["result"] == false, "{unknown:?}");
    ensure!(response["msg"].as_str().is_some_and(|m| m.contains("code=46004")), "{response}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_source_is_transferred_back_and_forth_under_write_load() -> Result<()> {
        let (source, target) = tokio::try_join!(
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        )?;
        let workload = Workload::start(source.opts(), WorkloadOptions::default()).await?;
        let cluster = Cluster::start(3, 2).await?;
        let outcome = scenario(&cluster, &source, &target, workload).await;
        cluster.attach_logs(outcome)
    }
}
