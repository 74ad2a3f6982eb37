//! Measures for how long a switch pauses the application's writes, and how soon they resume if it fails.
mod figures;
mod writers;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::value_parser;
use dm_proto::{cutover::DEFAULT_TIMEOUT, pb::CutoverStage};
use dm_tests::{Writers, wait_until, wait_until_value};
use mysql_async::prelude::Queryable as _;

use self::{
    figures::Figures,
    writers::{IDLE_TABLE, SCHEMA},
};
use super::{Servers, server_options};
use crate::{
    cutover::{Operator, STEP_TIMEOUT, Side},
    deployment::Deployment,
};

/// The options of `dm-chaos bench-cutover`.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Options {
    /// Transactions per second, each of which inserts a row into a random table.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub tps: u32,
    /// The number of written tables. Each has an AUTO_INCREMENT column.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..))]
    pub tables: u32,
    /// The number of triggers.
    #[arg(long, default_value_t = 50)]
    pub triggers: u32,
    /// The number of switches, alternately forward and back.
    #[arg(long, default_value_t = 50)]
    pub switches: u32,
    /// The number of failed attempts, and of attempts whose worker is killed.
    #[arg(long, default_value_t = 10)]
    pub failures: u32,
    /// Add another database to both servers, so that each switch uses a write barrier.
    #[arg(long)]
    pub shared: bool,
    #[command(flatten)]
    pub servers: Servers,
}

/// What ends an attempt while both sides are closed.
#[derive(Clone, Copy)]
enum Interruption {
    FailedStatement,
    KilledWorker,
}

/// Runs the benchmark. Prints each measurement at once, and Markdown tables at the end, even after a failure.
pub async fn run(options: Options) -> Result<()> {
    ensure!(
        options.triggers > 0 || options.failures == 0,
        "a failed attempt needs a trigger; add `--failures 0` to `--triggers 0`"
    );

    let deployment = Deployment::start_with(options.servers.pair(), 3, 2, server_options()).await?;
    writers::install(&deployment.source, &options).await?;
    if options.shared {
        for side in Side::BOTH {
            side.server(&deployment)
                .run(&["CREATE DATABASE crm", "CREATE TABLE crm.visits (id INT PRIMARY KEY)"])
                .await?;
        }
    }

    let operator = deployment.cluster.attach_logs(Operator::start_task(&deployment, SCHEMA).await)?;
    let writers = writers::start(&deployment, &options).await?;
    let mut bench = Bench {
        options,
        writers,
        operator,
        deployment,
        in_charge: Side::Source,
        figures: Figures::default(),
    };

    let outcome = Box::pin(bench.measure()).await;
    bench.figures.print(&options);
    bench.deployment.cluster.attach_logs(outcome)
}

struct Bench {
    options: Options,
    writers: Writers,
    operator: Operator,
    deployment: Deployment,
    in_charge: Side,
    figures: Figures,
}

impl Bench {
    async fn measure(&mut self) -> Result<()> {
        for number in 1..=self.options.switches {
            self.measure_switch(number).await?;
        }
        for _ in 0..self.options.failures {
            let failed = self.measure_recovery(Interruption::FailedStatement).await?;
            let killed = self.measure_recovery(Interruption::KilledWorker).await?;
            println!(
                "writes resumed {} ms after a failed statement, and {} ms after a kill",
                failed.as_millis(),
                killed.as_millis()
            );
            self.figures.after_failure.push(failed);
            self.figures.after_kill.push(killed);
        }

        let acknowledged = self.writers.stop().await?;
        writers::verify(self.in_charge.server(&self.deployment), &self.options, &acknowledged).await?;
        let diff = self.deployment.wait_equal(&[SCHEMA]).await?;
        ensure!(diff.is_equal(), "the two sides differ: {diff}");
        Ok(())
    }

    /// Waits until the checklist has no blocker, and then for a second's worth of writes.
    async fn wait_ready(&self) -> Result<()> {
        let direction = if self.in_charge == Side::Source { "--reverse" } else { "--back" };
        wait_until(STEP_TIMEOUT, "a checklist without blockers", || async {
            let dry_run = self.operator.start_command(&["--dry-run", "--admin=root", direction])?;
            dry_run.output().await?.success().map(|_| true)
        })
        .await?;
        self.writers.wait_for_write(self.writers.count() + self.options.tps as usize).await.map(drop)
    }

    async fn measure_switch(&mut self, number: u32) -> Result<()> {
        self.wait_ready().await?;

        let started = Instant::now();
        let first = self.writers.count();
        let report =
            self.operator.start_switch(self.in_charge, DEFAULT_TIMEOUT)?.output().await?.success()?;
        self.figures.commands.push(started.elapsed());
        self.in_charge = self.in_charge.other();

        self.writers.wait_for_write(self.writers.count()).await?;
        let observed = self.writers.longest_gap(first);
        let reported = report["pauseMs"].as_u64().context("dmctl has reported no pause")?;

        self.figures.writes += self.writers.count() - first;
        self.figures.writing_time += started.elapsed().saturating_sub(observed);
        self.figures.observed_pauses.push(observed);
        self.figures.reported_pauses.push(Duration::from_millis(reported));
        self.figures.add_timeline(&self.operator.status().await?.timeline);
        println!(
            "switch {number} to {}: paused for {} ms, reported {reported} ms",
            self.in_charge,
            observed.as_millis()
        );
        Ok(())
    }

    /// Returns the time from the interruption to the next write. Released programs have no hold points, so a metadata
    /// lock on the new side holds the switch at a CREATE TRIGGER.
    async fn measure_recovery(&mut self, interruption: Interruption) -> Result<Duration> {
        self.wait_ready().await?;
        let worker = self.deployment.worker().await?;

        let mut reader = self.in_charge.other().server(&self.deployment).conn().await?;
        reader.query_drop("BEGIN").await?;
        reader.query_drop(format!("SELECT * FROM {SCHEMA}.{IDLE_TABLE}")).await?;

        let command = self.operator.start_switch(self.in_charge, DEFAULT_TIMEOUT)?;
        let blocked = wait_until_value(STEP_TIMEOUT, "a blocked CREATE TRIGGER", || async {
            Ok(if command.has_exited() { Some(None) } else { self.blocked_session().await?.map(Some) })
        });
        let Some(session) = blocked.await? else {
            anyhow::bail!("the switch ended before it was interrupted: {}", command.output().await?.stdout);
        };

        let interrupted = Instant::now();
        let next = self.writers.count();
        match interruption {
            Interruption::FailedStatement => reader.query_drop(format!("KILL QUERY {session}")).await?,
            Interruption::KilledWorker => self.deployment.cluster.kill9(&worker)?,
        }
        let resumed = self.writers.wait_for_write(next).await?;

        reader.disconnect().await?;
        let output = command.output().await?;
        let cutover = self.operator.wait_settled(STEP_TIMEOUT).await?;
        ensure!(
            cutover.stage() == CutoverStage::CutoverUndone,
            "the switch was not undone: {}",
            output.stdout
        );

        if matches!(interruption, Interruption::KilledWorker) {
            self.deployment.cluster.restart(&worker)?;
            self.deployment.cluster.wait_ready().await?;
        }
        Ok(resumed - interrupted)
    }

    /// Returns the session that waits to create the idle table's trigger during the pause.
    async fn blocked_session(&self) -> Result<Option<u64>> {
        if self.operator.status().await?.stage() != CutoverStage::CutoverSealing {
            return Ok(None);
        }
        let sql = format!(
            "SELECT ID FROM information_schema.PROCESSLIST \
             WHERE STATE LIKE '%metadata lock' AND INFO LIKE '%TRIGGER%{IDLE_TABLE}%'"
        );
        Ok(self.in_charge.other().server(&self.deployment).conn().await?.query_first(sql).await?)
    }
}
