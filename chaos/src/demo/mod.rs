//! The demo migrates a real database while the leader and a worker are killed, verifies it and cuts over.
mod data;
mod screen;
mod shutdown;
mod status_lines;
mod text;
mod writer;

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail, ensure};
use dm_tests::{TaskFile, Writers, pairs, within};
use mysql_async::prelude::Queryable as _;
use serde_json::Value;

use self::{
    screen::Screen,
    text::{print_detail, print_step},
    writer::start_writers,
};
use crate::{
    deployment::{Deployment, SOURCE, TASK},
    probe::{self, Probe},
    signals::Signals,
};

const WRITES_PER_SECOND: u32 = 200;
const FILL_TIMEOUT: Duration = Duration::from_secs(300);
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the sync status is shown before and after each kill.
const DISPLAY_DURATION: Duration = Duration::from_secs(3);
const REFRESH_INTERVAL: Duration = Duration::from_millis(300);
/// The load is throttled to this duration so that its progress is visible.
const LOAD_SECONDS: u32 = 4;
/// Short enough that several frames show the load.
const LOAD_REFRESH_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the demo, and returns true if all tables match at the end. With `keep`, the cluster runs until SIGINT
/// or SIGTERM, even after a failure.
pub async fn run(rows: u32, keep: bool) -> Result<bool> {
    let mut signals = Signals::listen()?;
    print_step("starting two MariaDB servers, three masters and two workers");
    let mut deployment = tokio::select! {
        started = Deployment::start(pairs::MARIADB_TO_MARIADB, 3, 2) => started?,
        signal = signals.next() => bail!("interrupted by {signal}"),
    };

    let (outcome, interrupted) = tokio::select! {
        outcome = Box::pin(migrate_with_faults(&mut deployment, rows)) => (outcome, false),
        signal = signals.next() => (Err(anyhow!("interrupted by {signal}")), true),
    };

    let failed = !interrupted && !outcome.as_ref().is_ok_and(|equal| *equal);
    let outcome = match outcome {
        Err(error) if !interrupted => {
            Err(anyhow!("{error:#}\nlast log lines:\n{}", deployment.cluster.log_tails()))
        }
        outcome => outcome,
    };

    if keep && !interrupted {
        match &outcome {
            Ok(true) => restart_killed_members(&mut deployment).await?,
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

/// Runs the steps of the demo, and returns whether all tables match at the end.
async fn migrate_with_faults(deployment: &mut Deployment, rows: u32) -> Result<bool> {
    let writers = start_application(deployment, rows).await?;
    print_step("1/5 loading the tables, then following the binlog");
    start_task(deployment, rows).await?;
    let mut screen = Screen::new();
    watch_load(deployment, &mut screen, &writers).await?;
    show_status_for(deployment, &mut screen, &writers, DISPLAY_DURATION).await?;
    kill_leader_and_worker(deployment, &writers).await?;

    print_step("4/5 verifying every row while the application keeps writing");
    run_dmctl(deployment, &["diff", TASK]).await?;
    print_step("5/5 switching the application to the target, with a way back");
    run_dmctl(deployment, &["cutover", TASK, "--reverse", "--admin", "root", "--yes"]).await?;
    check_result(deployment, writers).await
}

async fn start_application(deployment: &Deployment, rows: u32) -> Result<Writers> {
    print_detail(&format!("the source gets about {rows} rows, and an application that changes them"));
    let mut conn = deployment.source.conn().await?;
    within(FILL_TIMEOUT, "fill the sample databases", async {
        data::create(&mut conn, rows).await?;
        probe::create_table(&mut conn, "audit").await?;
        anyhow::Ok(conn.disconnect().await?)
    })
    .await?;

    let source = data::create_accounts(&deployment.source, false).await?;
    let target = data::create_accounts(&deployment.target, true).await?;
    start_writers(&[source, target], WRITES_PER_SECOND).await
}

async fn start_task(deployment: &Deployment, rows: u32) -> Result<()> {
    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &data::SCHEMAS);
    task.instance.push("loader-config-name: \"shown\"".to_owned());
    task.extra.push(format!(
        "# Throttle the load so that its progress is visible.\nloaders:\n  shown:\n    max-rows-per-second: {}",
        rows / LOAD_SECONDS
    ));
    print_detail(&format!("$ dmctl operate-source create {SOURCE}.yaml\n$ dmctl start-task {TASK}.yaml"));
    deployment.run_task(&task).await
}

async fn kill_leader_and_worker(deployment: &mut Deployment, writers: &Writers) -> Result<()> {
    let probe = Probe::start(deployment.source.opts(), deployment.target.opts(), "audit").await?;
    let leader = deployment.cluster.leader().await?;
    print_step(&format!("2/5 killing the leader {leader} with SIGKILL"));
    let fault = kill_member(deployment, &leader, &probe).await?;
    let next = deployment.cluster.leader().await?;
    print_detail(&format!("{next} is the new leader after {}", format_millis(fault.elapsed())));
    show_status_for(deployment, &mut Screen::new(), writers, DISPLAY_DURATION).await?;

    let worker = deployment.worker().await?;
    print_step(&format!("3/5 killing the worker {worker}, which runs the task, with SIGKILL"));
    kill_member(deployment, &worker, &probe).await?;
    print_detail(&format!("{} has taken over", deployment.worker().await?));
    show_status_for(deployment, &mut Screen::new(), writers, DISPLAY_DURATION).await?;
    probe.stop().await?;
    Ok(())
}

/// Kills a member, waits until rows reach the target again, and returns the time of the kill.
async fn kill_member(deployment: &mut Deployment, name: &str, probe: &Probe) -> Result<Instant> {
    let fault = Instant::now();
    deployment.cluster.kill9(name)?;
    let delay = format_millis(probe.measure_failover(fault, FAILOVER_TIMEOUT).await?);
    print_detail(&format!("a row written after the kill reached the target after {delay}"));
    Ok(fault)
}

/// Completes the cluster again, so that the user who explores it is not warned about lost members.
async fn restart_killed_members(deployment: &mut Deployment) -> Result<()> {
    let cluster = &mut deployment.cluster;
    for name in [cluster.names(true), cluster.names(false)].concat() {
        if !cluster.member(&name)?.was_started() {
            cluster.restart(&name)?;
        }
    }
    cluster.wait_ready().await
}

/// Prints a dmctl command and its output. Fails unless the command exits with 0.
async fn run_dmctl(deployment: &Deployment, words: &[&str]) -> Result<()> {
    print_detail(&format!("$ dmctl {}", words.join(" ")));
    let output = deployment.cluster.dmctl(&[words, &["--output=table"]].concat()).await?;
    print_detail(&output.stdout);
    ensure!(output.code == 0, "dmctl exited with {}: {}", output.code, output.stderr);
    Ok(())
}

/// Lets the application write to the target, stops it, and checks both servers independently of raft-dm.
async fn check_result(deployment: &Deployment, mut writers: Writers) -> Result<bool> {
    print_step("the application writes to the target; stopping it for an independent check");
    let resumed = writers.wait_for_write(writers.count() + WRITES_PER_SECOND as usize).await;
    // A writer's own error explains more than the timeout does.
    let acknowledged = writers.stop().await?;
    resumed?;

    let mut conn = deployment.target.conn().await?;
    let entries = conn.query::<(u64, u64), _>("SELECT writer, serial FROM audit.entry");
    let stored: HashSet<(u64, u64)> =
        within(FILL_TIMEOUT, "read audit.entry", entries).await?.into_iter().collect();
    let lost = acknowledged.iter().filter(|id| !stored.contains(&(id.writer, id.serial))).count();
    print_detail(&format!("{} transactions committed, {lost} lost", acknowledged.len()));

    let diff = deployment.wait_equal(&data::SCHEMAS).await?;
    print_detail(&diff.to_string());
    Ok(lost == 0 && diff.is_equal())
}

/// Shows the load's progress until the task starts replicating the binlog.
async fn watch_load(deployment: &Deployment, screen: &mut Screen, writers: &Writers) -> Result<()> {
    let began = Instant::now();
    loop {
        let status = refresh(deployment, screen, writers).await?;
        if status["sources"][0]["subTaskStatus"][0]["unit"] == "Sync" {
            return Ok(());
        }
        ensure!(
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
    screen.show(&members, &status, writers.count() as u64);
    Ok(status)
}

fn format_millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}
