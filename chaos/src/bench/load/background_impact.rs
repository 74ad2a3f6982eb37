//! Measures what an application on the source notices of the background verification, with its default share.
//!
//! The task runs with and without the verification in turn. Short turns spread the machine's noise over both.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    BACKGROUND_REST, Cluster, ClusterOptions, Database, Migration, SourceFile, TaskFile, wait_until,
};
use futures::future::try_join_all;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::{
    TIMEOUT,
    impact_setup::{CLIENTS, Options, run_client, start_source},
    rivals::run_command,
    wait_for_load_record,
};
use crate::bench::setting::Setting;

const TURNS: u32 = 12;

pub(super) async fn run(options: &Options) -> Result<()> {
    let (from, to) = options.servers.pair();
    let source = start_source(options).await?;
    let target = Database::start(to, Setting::default().server(to, "1G")).await?;
    let env = vec![(BACKGROUND_REST.to_owned(), "0".to_owned())];
    let cluster =
        Cluster::start_with(ClusterOptions { masters: 1, workers: 1, env, ..ClusterOptions::default() })
            .await?;

    cluster.create_source(&SourceFile::new("sbtest", &source)).await?;
    let task = TaskFile::new("sbtest", "sbtest", &target, &["sbtest"]);
    let mut migration = Migration { cluster, source, extra_sources: Vec::new(), target, task };
    migration.cluster.start_task(&migration.task).await?;
    wait_for_load_record(&mut migration.target.conn().await?, "sbtest", "chunk = -1 AND state = 'finished'")
        .await?;

    separate_cores(&migration).await?;
    let turn = Duration::from_secs(options.seconds) / TURNS;
    let mut without = Vec::new();
    let mut with = Vec::new();
    for _ in 0..TURNS {
        without.extend(measure_turn(&mut migration, "off", turn).await?);
        with.extend(measure_turn(&mut migration, "5%", turn).await?);
    }
    let passes = migration.cluster.background_log()?.passes;

    println!(
        "| {from} to {to} | statements | median latency | p99 latency | longest wait |\n|---|---|---|---|---|"
    );
    let p99_without = print_row("replication alone", without)?;
    let p99_with = print_row("with the background verification", with)?;
    let change = (p99_with.as_secs_f64() / p99_without.as_secs_f64() - 1.0) * 100.0;
    println!("The p99 latency changes by {change:+.1}%. Passes that have ended: {passes}.");
    Ok(())
}

/// Gives the source and the application one core, and the target and the cluster another. They would be on separate machines
/// in production, so the target's and the worker's share of the comparison must not count against the application.
async fn separate_cores(migration: &Migration) -> Result<()> {
    let application = [migration.source.pid()?, std::process::id()];
    let others = [
        migration.target.pid()?,
        migration.cluster.member("m1")?.pid()?,
        migration.cluster.member("w1")?.pid()?,
    ];
    for (core, pids) in [("0", &application[..]), ("1", &others)] {
        for pid in pids {
            let mut command = Command::new("taskset");
            command.args(["--all-tasks", "--cpu-list", "--pid", core, &pid.to_string()]);
            command.stdout(std::process::Stdio::null());
            run_command(command, "taskset").await?;
        }
    }
    Ok(())
}

/// Restarts the task with a share, and returns the application's latencies for one turn.
async fn measure_turn(migration: &mut Migration, share: &str, duration: Duration) -> Result<Vec<Duration>> {
    migration.command(&["stop-task", "sbtest"]).await?;
    migration.task.extra = vec![format!("diff: {{background: {share}}}")];
    migration.start_task().await?;

    let wanted = if share == "off" { "off" } else { "comparing" };
    wait_until(TIMEOUT, "the state of the verification", async || {
        let status = migration.cluster.subtask("sbtest", "sbtest").await?.unwrap_or_default();
        ensure!(status["verification"]["background"]["state"] == wanted, "{status}");
        Ok(true)
    })
    .await?;

    let stop = CancellationToken::new();
    let clients = try_join_all((1..=CLIENTS).map(|client| run_client(&migration.source, client, &stop)));
    let timer = async {
        tokio::time::sleep(duration).await;
        stop.cancel();
    };
    let (latencies, ()) = tokio::join!(clients, timer);
    Ok(latencies?.concat())
}

/// Prints one row of results, and returns its p99 latency.
fn print_row(label: &str, mut latencies: Vec<Duration>) -> Result<Duration> {
    latencies.sort();
    let longest = latencies.last().context("the application has run no statement")?;
    let median = latencies[latencies.len() / 2];
    let p99 = latencies[latencies.len() * 99 / 100];

    println!("| {label} | {} | {median:.2?} | {p99:.2?} | {longest:.1?} |", latencies.len());
    Ok(p99)
}
