//! Tests that a new cluster resumes from the checkpoints on the target after all masters are lost.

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
const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the target has a row that the workload commits after this call.
async fn wait_for_new_rows(workload: &Workload, target: &Database) -> Result<()> {
    let committed = workload.committed();
    wait_until(TIMEOUT, "new rows on the target", async || {
        let count: Option<u64> = target.conn().await?.query_first("SELECT COUNT(*) FROM work.ledger").await?;
        Ok(count.unwrap_or_default() > committed)
    })
    .await
}

/// Returns the ID of the cluster that owns the task according to the target.
async fn owning_cluster(target: &Database) -> Result<String> {
    let sql = format!("SELECT cluster_id FROM dm_meta.{TASK}_lane WHERE lane = -1");
    target.conn().await?.query_first(sql).await?.context("no row of lane -1")
}

/// Returns the stage of the subtask, and its errors as JSON text.
async fn stage_and_errors(cluster: &Cluster) -> Result<(String, String)> {
    let status = cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
    Ok((status["stage"].as_str().unwrap_or_default().to_owned(), status["result"]["errors"].to_string()))
}

/// Waits until the task in `cluster` has stopped with an error that names the cluster `new_owner`.
async fn wait_until_taken_over(cluster: &Cluster, new_owner: &str) -> Result<()> {
    wait_until(TIMEOUT, "the other cluster's task to stop", async || {
        let (stage, errors) = stage_and_errors(cluster).await?;
        ensure!(
            stage == "Paused" && errors.contains("51002") && errors.contains(new_owner),
            "{stage}: {errors}"
        );
        Ok(true)
    })
    .await
}

/// Operators start the same task, with the same target, in two clusters.
#[tokio::test]
async fn a_running_cluster_yields_its_task_and_never_reclaims_it_automatically() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let workload = Workload::start(source.opts(), WorkloadOptions::default()).await?;
    let (mut first, second) = tokio::try_join!(Cluster::start(1, 1), Cluster::start(1, 1))?;
    let task = TaskFile::new(TASK, SOURCE, &target, &SCHEMAS);
    first.create_source(&SourceFile::new(SOURCE, &source)).await?;
    first.start_task(&task).await?;
    first.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    let one = owning_cluster(&target).await?;

    second.create_source(&SourceFile::new(SOURCE, &source)).await?;
    let file = second.write("task.yaml", &task.yaml())?.display().to_string();
    let response = second.dmctl(&["start-task", &file]).await?.success()?;
    ensure!(response["sources"][0]["msg"].as_str().is_some_and(|msg| msg.contains(&one)), "{response}");
    let two = owning_cluster(&target).await?;
    ensure!(one != two);
    wait_until_taken_over(&first, &two).await?;
    for member in ["w1", "m1"] {
        first.kill9(member)?;
        first.restart(member)?;
        first.wait_ready().await?;
        wait_until_taken_over(&first, &two).await.with_context(|| format!("after a restart of {member}"))?;
    }
    wait_for_new_rows(&workload, &target).await?;
    ensure!(owning_cluster(&target).await? == two && stage_and_errors(&second).await?.0 == "Running");

    // Only an operator's command reclaims the task, and it takes effect immediately.
    first.dmctl(&["resume-task", TASK]).await?.success()?;
    wait_until_taken_over(&second, &one).await?;
    wait_for_new_rows(&workload, &target).await?;
    ensure!(owning_cluster(&target).await? == one);

    workload.stop().await?;
    wait_until(TIMEOUT, "everything to be applied", async || {
        let status = first.subtask(TASK, SOURCE).await?.context("no subtask")?;
        ensure!(status["sync"]["synced"] == true, "{status}");
        Ok(true)
    })
    .await?;
    let diff = compare_databases(&source, &target, &SCHEMAS).await?;
    ensure!(diff.is_equal(), "{diff}");
    let violations = check_workload(target.opts(), "work").await?;
    ensure!(violations.is_empty(), "{violations:?}");
    Ok(())
}

async fn scenario(
    cluster: &mut Cluster,
    source: &Database,
    target: &Database,
    workload: Workload,
) -> Result<()> {
    let task = TaskFile::new(TASK, SOURCE, target, &SCHEMAS);
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    cluster.start_task(&task).await?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;

    let lost = owning_cluster(target).await?;

    // All masters and workers lose their data directories.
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
    // Use no flag that DM's own client lacks.
    let response = cluster.dmctl(&["start-task", &file]).await?.success()?;
    let message = response["sources"][0]["msg"].as_str().unwrap_or_default();
    ensure!(message.contains(&format!("taken over from cluster {lost}")), "{response}");
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    wait_for_new_rows(&workload, target).await?;

    // If one data directory survives, recovering from it is enough, and the workers rejoin automatically.
    cluster.recover_from("m2").await?;
    cluster.wait_ready().await?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    wait_for_new_rows(&workload, target).await?;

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

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_new_cluster_resumes_from_the_checkpoint_on_the_target() -> Result<()> {
        let (source, target) = tokio::try_join!(
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        )?;
        let workload = Workload::start(source.opts(), WorkloadOptions::default()).await?;
        let mut cluster = Cluster::start(3, 2).await?;
        let outcome = scenario(&mut cluster, &source, &target, workload).await;
        cluster.attach_logs(outcome)
    }
}
