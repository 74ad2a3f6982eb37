//! Kills the leader and the worker during the full load.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_chaos::deployment::{Deployment, SOURCE, TASK};
use dm_tests::{SourceFile, TaskFile, Workload, WorkloadOptions, pairs, wait_until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Throttles the load, so that both kills happen before it finishes.
const SLOW_LOADER: &str = "loaders: {slow: {max-rows-per-second: 4000}}";
/// How many times the rows of each table are doubled.
const DOUBLINGS: u32 = 16;

async fn fill(deployment: &Deployment) -> Result<()> {
    let mut statements = vec![
        "CREATE DATABASE shop".to_owned(),
        "CREATE TABLE shop.k (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(99) NOT NULL)".to_owned(),
        "CREATE TABLE shop.n (a INT, v VARCHAR(99))".to_owned(),
        "INSERT INTO shop.k (v) VALUES (REPEAT('x', 90))".to_owned(),
        "INSERT INTO shop.n VALUES (1, REPEAT('y', 90))".to_owned(),
    ];
    for n in 0..DOUBLINGS {
        statements.push("INSERT INTO shop.k (v) SELECT v FROM shop.k".to_owned());
        statements.push(format!("INSERT INTO shop.n SELECT a + {n} DIV 3, v FROM shop.n"));
    }
    deployment.source.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Waits until the load has copied more than `more_than` bytes, and returns the bytes copied.
async fn wait_bytes_copied(deployment: &Deployment, more_than: u64) -> Result<u64> {
    dm_tests::wait_until_value(WAIT_TIMEOUT, "rows to be copied", || async {
        let Some(status) = deployment.cluster.subtask(TASK, SOURCE).await? else { return Ok(None) };
        ensure!(status["unit"] != "Sync", "the load finished before both members were killed");
        let done = status["load"]["finishedBytes"].as_str().and_then(|bytes| bytes.parse::<u64>().ok());
        Ok(done.filter(|done| *done > more_than))
    })
    .await
}

async fn kill_members_during_load(deployment: &mut Deployment) -> Result<()> {
    fill(deployment).await?;
    let options = WorkloadOptions { schema: "work".to_owned(), ..WorkloadOptions::default() };
    let writers = Workload::start(deployment.source.opts(), options).await?;
    deployment.cluster.create_source(&SourceFile::new(SOURCE, &deployment.source)).await?;
    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &["shop", "work"]);
    task.extra.push(SLOW_LOADER.to_owned());
    task.instance.push("loader-config-name: slow".to_owned());
    deployment.cluster.start_task(&task).await?;

    let first = wait_bytes_copied(deployment, 0).await?;
    let leader = deployment.cluster.leader().await?;
    deployment.cluster.kill9(&leader)?;
    wait_bytes_copied(deployment, first).await?;
    let worker = deployment.worker().await?;
    deployment.cluster.kill9(&worker)?;
    wait_until(WAIT_TIMEOUT, "another worker to copy", || async {
        let bound = deployment.cluster.bound_worker(SOURCE).await?;
        Ok(bound.is_some_and(|bound| bound != worker))
    })
    .await?;
    wait_bytes_copied(deployment, 0).await?;
    // Remove the throttle, with which the load would take minutes.
    deployment.cluster.dmctl(&["limit-load", TASK]).await?.success()?;
    deployment.wait_syncing(WAIT_TIMEOUT).await?;
    writers.stop().await?;
    let diff = deployment.wait_equal(&["shop", "work"]).await?;
    ensure!(diff.is_equal(), "{diff}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_and_worker_die_while_tables_are_copied() -> Result<()> {
    let mut deployment = Deployment::start(pairs::MARIADB_TO_MARIADB, 3, 2).await?;
    let ended = kill_members_during_load(&mut deployment).await;
    if ended.is_err() {
        deployment.cluster.keep();
    }
    ended.with_context(|| deployment.cluster.log_tails())
}

async fn load_under_faults(seed: u64, auto_repair: bool) -> Result<()> {
    let servers = dm_chaos::deployment::Servers::default();
    dm_chaos::load::run(&dm_chaos::load::Options { servers, seconds: 0, seed, positions: false, auto_repair })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_in_rounds_survives_ddl_cascades_xa_purges_and_kills() -> Result<()> {
    load_under_faults(1, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_that_heals_keeps_what_a_second_client_owns() -> Result<()> {
    load_under_faults(2302, true).await
}
