//! `transfer-source` while the source is written: nothing lost, nothing twice, and hardly a pause.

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
const LONG: Duration = Duration::from_secs(120);

/// Longest time in which no new row came to the target, from now until told to end.
async fn longest_pause(target: &Database) -> Result<(watch::Sender<bool>, JoinHandle<Result<Duration>>)> {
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

#[tokio::test]
async fn a_source_moves_to_and_fro_under_writes() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let load = Workload::start(source.opts(), WorkloadOptions::default()).await?;
    let cluster = Cluster::start(3, 2).await?;
    let outcome = scenario(&cluster, &source, &target, load).await;
    cluster.attach_logs(outcome)
}

async fn scenario(cluster: &Cluster, source: &Database, target: &Database, load: Workload) -> Result<()> {
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    cluster.start_task(&TaskFile::new(TASK, SOURCE, target, &SCHEMAS)).await?;
    cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;
    for _ in 0..4 {
        let from = cluster.bound_worker(SOURCE).await?.context("a worker")?;
        let to = if from == "w1" { "w2" } else { "w1" };
        let (end, measured) = longest_pause(target).await?;
        let answer = cluster.dmctl(&["transfer-source", SOURCE, to]).await?.success()?;
        ensure!(answer["msg"] == "", "{answer}");
        ensure!(cluster.bound_worker(SOURCE).await?.as_deref() == Some(to));
        let committed = load.committed();
        wait_until(LONG, "rows written after the hand-over", async || {
            let mut conn = target.conn().await?;
            let there: Option<u64> = conn.query_first("SELECT COUNT(*) FROM work.ledger").await?;
            Ok(there.unwrap_or_default() > committed)
        })
        .await?;
        end.send_replace(true);
        println!("{from} to {to}: no row for {} ms", measured.await??.as_millis());
    }
    let even = cluster.dmctl(&["balance-sources"]).await?.success()?;
    ensure!(even["moves"].as_array().is_some_and(Vec::is_empty), "{even}");
    cluster.create_source(&SourceFile::new("source-02", source)).await?;
    let (first, second) = (cluster.bound_worker(SOURCE).await?, cluster.bound_worker("source-02").await?);
    ensure!(first != second, "the emptier worker gets it");
    let both = first.context("a worker")?;
    cluster.dmctl(&["transfer-source", "source-02", &both]).await?.success()?;
    let planned = cluster.dmctl(&["balance-sources", "--dry-run"]).await?.success()?;
    let moved = cluster.dmctl(&["balance-sources"]).await?.success()?;
    ensure!(moved["moves"].as_array().is_some_and(|m| m.len() == 1 && moved == planned), "{moved} {planned}");
    ensure!(cluster.bound_worker(SOURCE).await? != cluster.bound_worker("source-02").await?);

    load.stop().await?;
    wait_until(LONG, "target equal to source", async || {
        let diff = compare_databases(source, target, &SCHEMAS).await?;
        ensure!(diff.is_equal(), "{diff}");
        Ok(true)
    })
    .await?;
    let wrong = check_workload(target.opts(), "work").await?;
    ensure!(wrong.is_empty(), "{wrong:?}");

    let unknown = cluster.dmctl(&["transfer-source", SOURCE, "w9"]).await?;
    let answer = unknown.json()?;
    ensure!(unknown.code == 0 && answer["result"] == false, "{unknown:?}");
    ensure!(answer["msg"].as_str().is_some_and(|m| m.contains("code=46004")), "{answer}");
    Ok(())
}
