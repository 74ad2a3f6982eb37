//! The demo migrates a real database while the leader and a worker are killed.
mod data;
mod screen;
mod shutdown;
mod status_lines;
mod writer;

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use dm_tests::{TaskFile, pairs, within};
use serde_json::Value;

use self::{screen::Screen, shutdown::Signals, writer::Writers};
use crate::{
    deployment::{Deployment, SOURCE, TASK},
    probe::{self, Probe},
};

const WRITES_PER_SECOND: u32 = 200;
const FILL_TIMEOUT: Duration = Duration::from_secs(300);
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the sync status is shown before and after each kill.
const DISPLAY_DURATION: Duration = Duration::from_secs(3);
const REFRESH_INTERVAL: Duration = Duration::from_millis(300);
/// The load of about 200,000 rows is throttled so that its progress is visible.
const LOAD_ROWS_PER_SECOND: u32 = 60_000;
/// Short enough that several frames show the load.
const LOAD_REFRESH_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the demo, and returns true if all tables match at the end. With `keep`, the cluster runs until SIGINT
/// or SIGTERM, even after a failure.
pub async fn run(keep: bool) -> Result<bool> {
    let mut signals = Signals::listen()?;
    print_step("starting two MariaDB servers, three masters and two workers");
    let mut deployment = tokio::select! {
        started = Deployment::start(pairs::MARIADB_TO_MARIADB, 3, 2) => started?,
        signal = signals.next() => bail!("interrupted by {signal}"),
    };
    let (outcome, interrupted) = tokio::select! {
        outcome = migrate_with_faults(&mut deployment) => (outcome, false),
        signal = signals.next() => (Err(anyhow!("interrupted by {signal}")), true),
    };
    let failed = !interrupted && !outcome.as_ref().is_ok_and(|equal| *equal);
    let outcome = outcome.map_err(|e| match interrupted {
        true => e,
        false => anyhow!("{e:#}\nlast log lines:\n{}", deployment.cluster.log_tails()),
    });
    if keep && !interrupted {
        match &outcome {
            Ok(true) => {}
            Ok(false) => print_step("FAILED: source and target differ"),
            Err(error) => print_step(&format!("FAILED: {error:#}")),
        }
        shutdown::print_instructions(&deployment)?;
        let signal = signals.next().await;
        print_step(&format!("{signal}: shutting down"));
    }
    shutdown::close(deployment, failed)?;
    outcome
}

/// Migrates the sample databases, kills the leader and the worker, and returns whether all tables match.
async fn migrate_with_faults(deployment: &mut Deployment) -> Result<bool> {
    print_step("creating the sample databases shop and audit, about 200,000 rows");
    let mut conn = deployment.source.conn().await?;
    within(FILL_TIMEOUT, "fill the sample databases", async {
        data::create(&mut conn).await?;
        probe::create_table(&mut conn, "audit").await?;
        anyhow::Ok(conn.disconnect().await?)
    })
    .await?;

    let writers = Writers::start(&deployment.source.opts(), WRITES_PER_SECOND).await?;
    print_step("creating the source and starting the task from these files, which are kept after the demo:");
    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &data::SCHEMAS);
    task.instance.push("loader-config-name: \"shown\"".to_owned());
    task.extra.push(format!(
        "# Throttle the load so that its progress is visible.\nloaders:\n  shown:\n    \
         max-rows-per-second: {LOAD_ROWS_PER_SECOND}"
    ));
    deployment.run_task(&task).await?;
    for entry in std::fs::read_dir(deployment.cluster.dir())? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "yaml") {
            println!("    {}", path.display());
        }
    }

    let mut screen = Screen::new();
    watch_load(deployment, &mut screen, &writers).await?;
    show_status_for(deployment, &mut screen, &writers, DISPLAY_DURATION).await?;

    let probe = Probe::start(deployment.source.opts(), deployment.target.opts(), "audit").await?;
    let leader = deployment.cluster.leader().await?;
    screen.keep_frame();
    print_step(&format!("killing the leader {leader} with SIGKILL"));
    let fault = Instant::now();
    deployment.cluster.kill9(&leader)?;
    let flowed = probe.measure_failover(fault, FAILOVER_TIMEOUT).await?;
    let next = deployment.cluster.leader().await?;
    print_step(&format!(
        "{next} is the new leader after {}; a row written after the kill reached the target after {}",
        format_millis(fault.elapsed()),
        format_millis(flowed)
    ));
    show_status_for(deployment, &mut screen, &writers, DISPLAY_DURATION).await?;

    let worker = deployment.worker().await?;
    screen.keep_frame();
    print_step(&format!("killing {worker}, which runs the task, with SIGKILL"));
    let fault = Instant::now();
    deployment.cluster.kill9(&worker)?;
    let flowed = probe.measure_failover(fault, FAILOVER_TIMEOUT).await?;
    let next = deployment.worker().await?;
    print_step(&format!(
        "{next} has taken over; a row written after the kill reached the target after {}",
        format_millis(flowed)
    ));
    show_status_for(deployment, &mut screen, &writers, DISPLAY_DURATION).await?;

    screen.keep_frame();
    probe.stop().await?;
    let written = writers.stop().await?;
    print_step(&format!("writers stopped after {written} transactions; comparing every table row by row"));
    let diff = deployment.wait_equal(&data::SCHEMAS).await?;
    println!("{diff}");
    Ok(diff.is_equal())
}

/// Shows the load's progress until the task starts replicating the binlog.
async fn watch_load(deployment: &Deployment, screen: &mut Screen, writers: &Writers) -> Result<()> {
    let began = Instant::now();
    loop {
        let status = refresh(deployment, screen, writers).await?;
        if status["sources"][0]["subTaskStatus"][0]["unit"] == "Sync" {
            return Ok(());
        }
        anyhow::ensure!(
            began.elapsed() < LOAD_TIMEOUT,
            "the load did not finish within {LOAD_TIMEOUT:?}: {status:#}"
        );
        tokio::time::sleep(LOAD_REFRESH_INTERVAL).await;
    }
}

async fn show_status_for(
    deployment: &Deployment,
    screen: &mut Screen,
    writers: &Writers,
    time: Duration,
) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < time {
        refresh(deployment, screen, writers).await?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
    Ok(())
}

/// Queries the cluster, redraws the screen and returns the `query-status` output.
async fn refresh(deployment: &Deployment, screen: &mut Screen, writers: &Writers) -> Result<Value> {
    let members = deployment.cluster.list_member().await?;
    let status = deployment.cluster.dmctl(&["query-status", TASK]).await?.json()?;
    screen.show(&members, &status, writers.committed());
    Ok(status)
}

fn format_millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

fn print_step(text: &str) {
    println!("==> {text}");
}
