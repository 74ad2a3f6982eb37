//! The demo migrates a real database while the leader and a worker are killed.
mod compose;
mod data;
mod ending;
mod screen;
mod writer;

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use dm_tests::{TaskFile, pairs, within};
use serde_json::Value;

use self::{ending::Signals, screen::Screen, writer::Writers};
use crate::{
    deployment::{Deployment, SOURCE, TASK},
    probe::{self, Probe},
};

const WRITES_PER_SECOND: u32 = 200;
const FILL_DEADLINE: Duration = Duration::from_secs(300);
const LOAD_DEADLINE: Duration = Duration::from_secs(300);
const FAILOVER_DEADLINE: Duration = Duration::from_secs(60);
/// How long the sync status is shown before and after each kill.
const WATCH: Duration = Duration::from_secs(3);
const REFRESH: Duration = Duration::from_millis(300);
/// The load of about 200,000 rows is throttled so that its progress is visible.
const SHOWN_RATE: u32 = 60_000;
/// Short enough that several frames show the load.
const LOAD_REFRESH: Duration = Duration::from_millis(50);

/// Runs the demo, and returns true if all tables match at the end. With `keep`, the cluster runs until SIGINT
/// or SIGTERM, even after a failure.
pub async fn run(keep: bool) -> Result<bool> {
    let mut signals = Signals::listen()?;
    say("starting two MariaDB servers, three masters and two workers");
    let mut deployment = tokio::select! {
        started = Deployment::start(pairs::MARIADB_TO_MARIADB, 3, 2) => started?,
        signal = signals.next() => bail!("interrupted by {signal}"),
    };
    let (outcome, interrupted) = tokio::select! {
        outcome = play(&mut deployment) => (outcome, false),
        signal = signals.next() => (Err(anyhow!("interrupted by {signal}")), true),
    };
    let failed = !interrupted && !outcome.as_ref().is_ok_and(|equal| *equal);
    let outcome = outcome.map_err(|e| match interrupted {
        true => e,
        false => anyhow!("{e:#}\nlast log lines:\n{}", deployment.cluster.last_words()),
    });
    if keep && !interrupted {
        match &outcome {
            Ok(true) => {}
            Ok(false) => say("FAILED: source and target differ"),
            Err(error) => say(&format!("FAILED: {error:#}")),
        }
        ending::explain(&deployment)?;
        let signal = signals.next().await;
        say(&format!("{signal}: shutting down"));
    }
    ending::close(deployment, failed)?;
    outcome
}

/// Migrates the sample databases, kills the leader and the worker, and returns whether all tables match.
async fn play(deployment: &mut Deployment) -> Result<bool> {
    say("creating the sample databases shop and audit, about 200,000 rows");
    let mut conn = deployment.source.conn().await?;
    within(FILL_DEADLINE, "fill the sample databases", async {
        data::create(&mut conn).await?;
        probe::create_table(&mut conn, "audit").await?;
        anyhow::Ok(conn.disconnect().await?)
    })
    .await?;

    let writers = Writers::start(&deployment.source.opts(), WRITES_PER_SECOND).await?;
    say("creating the source and starting the task from these files, which are kept after the demo:");
    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &data::SCHEMAS);
    task.instance.push("loader-config-name: \"shown\"".to_owned());
    task.extra.push(format!(
        "# Throttle the load so that its progress is visible.\nloaders:\n  shown:\n    \
         max-rows-per-second: {SHOWN_RATE}"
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
    watch(deployment, &mut screen, &writers, WATCH).await?;

    let probe = Probe::start(deployment.source.opts(), deployment.target.opts(), "audit").await?;
    let leader = deployment.cluster.leader().await?;
    screen.leave();
    say(&format!("killing the leader {leader} with SIGKILL"));
    let fault = Instant::now();
    deployment.cluster.kill9(&leader)?;
    let flowed = probe.failover(fault, FAILOVER_DEADLINE).await?;
    let next = deployment.cluster.leader().await?;
    say(&format!(
        "{next} is the new leader after {}; a row written after the kill reached the target after {}",
        ms(fault.elapsed()),
        ms(flowed)
    ));
    watch(deployment, &mut screen, &writers, WATCH).await?;

    let worker = deployment.worker().await?;
    screen.leave();
    say(&format!("killing {worker}, which runs the task, with SIGKILL"));
    let fault = Instant::now();
    deployment.cluster.kill9(&worker)?;
    let flowed = probe.failover(fault, FAILOVER_DEADLINE).await?;
    let next = deployment.worker().await?;
    say(&format!(
        "{next} has taken over; a row written after the kill reached the target after {}",
        ms(flowed)
    ));
    watch(deployment, &mut screen, &writers, WATCH).await?;

    screen.leave();
    probe.stop().await?;
    let written = writers.stop().await?;
    say(&format!("writers stopped after {written} transactions; comparing every table row by row"));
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
            began.elapsed() < LOAD_DEADLINE,
            "the load did not finish within {LOAD_DEADLINE:?}: {status:#}"
        );
        tokio::time::sleep(LOAD_REFRESH).await;
    }
}

async fn watch(
    deployment: &Deployment,
    screen: &mut Screen,
    writers: &Writers,
    time: Duration,
) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < time {
        refresh(deployment, screen, writers).await?;
        tokio::time::sleep(REFRESH).await;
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

fn ms(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

fn say(text: &str) {
    println!("==> {text}");
}
