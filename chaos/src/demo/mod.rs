//! The demo: a real database is copied and followed while things are killed.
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
/// How long sync is watched before and after each kill, so that there is something to see.
const WATCH: Duration = Duration::from_secs(3);
const REFRESH: Duration = Duration::from_millis(300);
/// Rows per second of the load, which copies about 200,000.
const SHOWN_RATE: u32 = 60_000;
/// A few frames have to show the load.
const LOAD_REFRESH: Duration = Duration::from_millis(50);

/// Runs the demo; true when every table is equal at the end. With `keep` everything goes on running, also after a
/// failure, until a signal comes.
pub async fn run(keep: bool) -> Result<bool> {
    let mut signals = Signals::listen()?;
    say("starting two MariaDB servers, three masters and two workers");
    let mut deployment = tokio::select! {
        started = Deployment::start(pairs::MARIADB_TO_MARIADB, 3, 2) => started?,
        signal = signals.next() => bail!("ended by {signal}"),
    };
    let (outcome, ended) = tokio::select! {
        outcome = play(&mut deployment) => (outcome, false),
        signal = signals.next() => (Err(anyhow!("ended by {signal}")), true),
    };
    let failed = !ended && !outcome.as_ref().is_ok_and(|equal| *equal);
    let outcome = outcome.map_err(|e| match ended {
        true => e,
        false => anyhow!("{e:#}\nlast log lines:\n{}", deployment.cluster.last_words()),
    });
    if keep && !ended {
        match &outcome {
            Ok(true) => {}
            Ok(false) => say("FAILED: source and target differ"),
            Err(error) => say(&format!("FAILED: {error:#}")),
        }
        ending::explain(&deployment)?;
        let signal = signals.next().await;
        say(&format!("{signal}: ending everything"));
    }
    ending::close(deployment, failed)?;
    outcome
}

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
    say("creating the source and starting the task; the files are yours to read, also afterwards:");
    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &data::SCHEMAS);
    task.instance.push("loader-config-name: \"shown\"".to_owned());
    task.extra.push(format!(
        "# Without this bound the load takes a second, and there is nothing to see.\nloaders:\n  shown:\n    \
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
        "{next} leads and answers after {}; a row written after the kill was at the target after {}",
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
        "{next} has taken over; a row written after the kill was at the target after {}",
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

/// Shows the load until the binlog is followed.
async fn watch_load(deployment: &Deployment, screen: &mut Screen, writers: &Writers) -> Result<()> {
    let began = Instant::now();
    loop {
        let status = refresh(deployment, screen, writers).await?;
        if status["sources"][0]["subTaskStatus"][0]["unit"] == "Sync" {
            return Ok(());
        }
        anyhow::ensure!(
            began.elapsed() < LOAD_DEADLINE,
            "the load takes longer than {LOAD_DEADLINE:?}: {status:#}"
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
