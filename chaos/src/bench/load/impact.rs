//! Measures what an application on the source notices of a copy, and of the background verification.
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use dm_tests::{Cluster, ClusterOptions, Database, Proxy, Scratch, SourceFile, TaskFile, within};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use tokio_util::sync::CancellationToken;

use super::{
    TIMEOUT,
    rivals::{mydumper_command, run_command},
    shape::{Shape, fill},
    wait_for_load_record,
};
use crate::{bench::setting::Setting, deployment::Servers};

pub(super) const CLIENTS: u32 = 4;
const CLIENT_INTERVAL: Duration = Duration::from_millis(20);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The application deploys a schema change this long after the start.
const DEPLOYMENT_DELAY: Duration = Duration::from_secs(5);
/// The approximate size of a row on the wire.
const ROW_BYTES: u64 = 200;

/// The options of `dm-chaos bench-impact`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub servers: Servers,
    #[arg(long, default_value_t = 500_000)]
    pub rows: u32,
    /// Slow each copy down so that it takes about this long, as a large database would.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(10..))]
    pub seconds: u64,
    /// Also measure the programs in this directory, such as those of an earlier release.
    #[arg(long, value_name = "DIR")]
    pub baseline: Option<PathBuf>,
    /// Measure the background verification instead of a copy, for `--seconds` with it and as long without.
    #[arg(long, conflicts_with = "baseline")]
    pub background: bool,
}

pub async fn run(options: &Options) -> Result<()> {
    if options.background {
        return Box::pin(super::background_impact::run(options)).await;
    }
    let (from, to) = options.servers.pair();
    let rows_per_second = u64::from(options.rows) / options.seconds;
    println!(
        "| {from} to {to} | time | longest wait | p99 latency | history length \
         | oldest transaction |\n|---|---|---|---|---|---|"
    );
    observe("no load", &start_source(options).await?, async {
        tokio::time::sleep(Duration::from_secs(options.seconds / 2)).await;
        Ok(())
    })
    .await?;

    let baseline = options.baseline.clone().map(|programs| ("baseline", Some(programs)));
    for (label, programs) in [("raft-dm", None)].into_iter().chain(baseline) {
        let source = start_source(options).await?;
        let target = Database::start(to, Setting::default().server(to, "1G")).await?;
        let cluster = Cluster::start_with(ClusterOptions {
            masters: 1,
            workers: 1,
            programs,
            ..ClusterOptions::default()
        })
        .await?;
        cluster.create_source(&SourceFile::new("sbtest", &source)).await?;
        let mut task = TaskFile::new("sbtest", "sbtest", &target, &["sbtest"]);
        task.instance.push(format!("loader: {{max-rows-per-second: {rows_per_second}}}"));
        observe(label, &source, async {
            cluster.start_task(&task).await?;
            wait_for_load_record(&mut target.conn().await?, "sbtest", "chunk = -1 AND state = 'finished'")
                .await
        })
        .await?;
    }

    let source = start_source(options).await?;
    // mydumper has no rate limit, so a proxy limits its link.
    let proxy = Proxy::start(source.port()).await?;
    proxy.limit_bandwidth((rows_per_second * ROW_BYTES * 8 / 1_000_000).max(1).try_into()?);
    let scratch = Scratch::new("bench-impact")?;
    let mut dumper = mydumper_command("mydumper", &source, proxy.port(), 1);
    dumper.args(["-B", "sbtest", "-o"]).arg(scratch.path().join("dump"));
    observe("mydumper", &source, run_command(dumper, "mydumper")).await
}

/// Starts and fills a source. Each copy gets its own, because the undo history of a copy outlasts it.
pub(super) async fn start_source(options: &Options) -> Result<Database> {
    let server = options.servers.source;
    let source = Database::start(server, Setting::default().server(server, "1G")).await?;
    fill(&source, &Shape::OneTable.tables(None, Some(options.rows))).await?;
    let counters = "CREATE TABLE sbtest.counters (id INT PRIMARY KEY, n INT) \
                    SELECT id, 0 AS n FROM sbtest.sbtest1 LIMIT 10";
    source.run(&[counters]).await?;
    Ok(source)
}

/// Runs the application during `copy`, and prints one row of results.
async fn observe(label: &str, source: &Database, copy: impl Future<Output = Result<()>>) -> Result<()> {
    let stop = CancellationToken::new();
    let started = Instant::now();
    let copying = async {
        let _stop = stop.drop_guard_ref();
        within(TIMEOUT, label.to_owned(), copy).await
    };
    let deploying = async {
        tokio::time::sleep(DEPLOYMENT_DELAY).await;
        source.run(&[&format!("ALTER TABLE sbtest.sbtest1 ALTER pad SET DEFAULT '{label}'")]).await
    };
    let clients = try_join_all((1..=CLIENTS).map(|client| run_client(source, client, &stop)));
    let ((), (), latencies, (history, age)) =
        tokio::try_join!(copying, deploying, clients, sample_source(source, &stop))?;
    let mut latencies = latencies.concat();
    latencies.sort();
    let longest = latencies.last().context("the application has run no statement")?;
    let p99 = latencies[latencies.len() * 99 / 100];
    println!("| {label} | {:.0?} | {longest:.1?} | {p99:.1?} | {history} | {age} s |", started.elapsed());
    Ok(())
}

/// Updates one table at a fixed rate. A latency counts from the time at which the statement was due, because a real
/// application keeps receiving requests while it is blocked.
pub(super) async fn run_client(
    source: &Database,
    client: u32,
    stop: &CancellationToken,
) -> Result<Vec<Duration>> {
    let mut conn = source.conn().await?;
    let change = if client.is_multiple_of(2) { "sbtest1 SET k = k + 1" } else { "counters SET n = n + 1" };
    let sql = format!("UPDATE sbtest.{change} LIMIT 1");
    let mut ticks = tokio::time::interval(CLIENT_INTERVAL);
    let mut latencies = Vec::new();
    loop {
        let due = ticks.tick().await;
        if stop.is_cancelled() && due.elapsed() < CLIENT_INTERVAL {
            return Ok(latencies);
        }
        conn.query_drop(&sql).await?;
        latencies.push(due.elapsed());
    }
}

/// Returns the longest InnoDB history list, and the highest age of a transaction in seconds.
async fn sample_source(source: &Database, stop: &CancellationToken) -> Result<(u64, u64)> {
    let mut conn = source.conn().await?;
    let sql = "SELECT (SELECT COUNT FROM information_schema.INNODB_METRICS WHERE NAME = 'trx_rseg_history_len'), \
               (SELECT GREATEST(IFNULL(MAX(TIMESTAMPDIFF(SECOND, trx_started, NOW())), 0), 0) FROM information_schema.INNODB_TRX)";
    let mut highest = (0, 0);
    while stop.run_until_cancelled(tokio::time::sleep(SAMPLE_INTERVAL)).await.is_some() {
        let (history, age): (u64, u64) = conn.query_first(sql).await?.context("no sample")?;
        highest = (highest.0.max(history), highest.1.max(age));
    }
    Ok(highest)
}
