//! The masters are lost: a new cluster goes on where the targets stand.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, Workload, WorkloadOptions,
    check_workload, compare_databases, wait_until,
};
use mysql_async::prelude::Queryable as _;

const SOURCE: &str = "source-01";
const TASK: &str = "kept";
const SCHEMAS: [&str; 1] = ["work"];
const LONG: Duration = Duration::from_secs(120);

#[tokio::test]
async fn a_new_cluster_goes_on_where_the_target_stands() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let load = Workload::start(source.opts(), WorkloadOptions::default()).await?;
    let mut cluster = Cluster::start(3, 2).await?;
    let outcome = scenario(&mut cluster, &source, &target, load).await;
    cluster.attach_logs(outcome)
}

/// Rows that are committed at the source now come to the target.
async fn goes_on(load: &Workload, target: &Database) -> Result<()> {
    let committed = load.committed();
    wait_until(LONG, "new rows at the target", async || {
        let there: Option<u64> = target.conn().await?.query_first("SELECT COUNT(*) FROM work.ledger").await?;
        Ok(there.unwrap_or_default() > committed)
    })
    .await
}

/// The cluster to which the task belongs at the target.
async fn owner(target: &Database) -> Result<String> {
    let sql = format!("SELECT cluster_id FROM dm_meta.{TASK}_lane WHERE lane = -1");
    target.conn().await?.query_first(sql).await?.context("no row of lane -1")
}

/// Stage and errors of the task's subtask.
async fn state(cluster: &Cluster) -> Result<(String, String)> {
    let status = cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
    Ok((status["stage"].as_str().unwrap_or_default().to_owned(), status["result"]["errors"].to_string()))
}

async fn gives_way(cluster: &Cluster, to: &str) -> Result<()> {
    wait_until(LONG, "the other cluster's task to stop", async || {
        let (stage, errors) = state(cluster).await?;
        ensure!(stage == "Paused" && errors.contains("51002") && errors.contains(to), "{stage}: {errors}");
        Ok(true)
    })
    .await
}

/// A person in each of two clusters wants the same task at one target.
#[tokio::test]
async fn a_living_cluster_gives_way_and_never_takes_back_by_itself() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let load = Workload::start(source.opts(), WorkloadOptions::default()).await?;
    let (mut first, second) = tokio::try_join!(Cluster::start(1, 1), Cluster::start(1, 1))?;
    let task = TaskFile::new(TASK, SOURCE, &target, &SCHEMAS);
    first.create_source(&SourceFile::new(SOURCE, &source)).await?;
    first.start_task(&task).await?;
    first.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;
    let one = owner(&target).await?;

    second.create_source(&SourceFile::new(SOURCE, &source)).await?;
    let file = second.write("task.yaml", &task.yaml())?.display().to_string();
    let answer = second.dmctl(&["start-task", &file]).await?.success()?;
    ensure!(answer["sources"][0]["msg"].as_str().is_some_and(|msg| msg.contains(&one)), "{answer}");
    let two = owner(&target).await?;
    ensure!(one != two);
    gives_way(&first, &two).await?;
    for member in ["w1", "m1"] {
        first.kill9(member)?;
        first.restart(member)?;
        first.wait_ready().await?;
        gives_way(&first, &two).await.with_context(|| format!("after a restart of {member}"))?;
    }
    goes_on(&load, &target).await?;
    ensure!(owner(&target).await? == two && state(&second).await?.0 == "Running");

    // Only a person's word counts, and it does at once.
    first.dmctl(&["resume-task", TASK]).await?.success()?;
    gives_way(&second, &one).await?;
    goes_on(&load, &target).await?;
    ensure!(owner(&target).await? == one);

    load.stop().await?;
    wait_until(LONG, "everything to be applied", async || {
        let status = first.subtask(TASK, SOURCE).await?.context("no subtask")?;
        ensure!(status["sync"]["synced"] == true, "{status}");
        Ok(true)
    })
    .await?;
    let diff = compare_databases(&source, &target, &SCHEMAS).await?;
    ensure!(diff.is_equal(), "{diff}");
    let wrong = check_workload(target.opts(), "work").await?;
    ensure!(wrong.is_empty(), "{wrong:?}");
    Ok(())
}

async fn scenario(cluster: &mut Cluster, source: &Database, target: &Database, load: Workload) -> Result<()> {
    let task = TaskFile::new(TASK, SOURCE, target, &SCHEMAS);
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    cluster.start_task(&task).await?;
    cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;

    let lost = owner(target).await?;

    // Nothing is left, neither of masters nor of workers.
    let members = [cluster.names(true), cluster.names(false)].concat();
    for member in &members {
        cluster.lose_disk(member)?;
    }
    for member in &members {
        cluster.restart(member)?;
    }
    cluster.wait_ready().await?;
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    let file = cluster.write("again.yaml", &task.yaml())?.display().to_string();
    // As DM's own client asks for it.
    let answer = cluster.dmctl(&["start-task", &file]).await?.success()?;
    let said = answer["sources"][0]["msg"].as_str().unwrap_or_default();
    ensure!(said.contains(&format!("taken over from cluster {lost}")), "{answer}");
    cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;
    goes_on(&load, target).await?;

    // One data directory is left: nobody has to type anything else, and the workers come by themselves.
    cluster.recover_from("m2").await?;
    cluster.wait_ready().await?;
    cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await?;
    goes_on(&load, target).await?;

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
