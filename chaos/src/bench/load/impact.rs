//! Measures what an application on the source notices of a copy, and of the background verification.
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dm_tests::{Cluster, ClusterOptions, Database, Proxy, Scratch, SourceFile, TaskFile, within};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use tokio_util::sync::CancellationToken;

pub use super::impact_setup::Options;
use super::{
    TIMEOUT,
    impact_setup::{CLIENTS, run_client, start_source},
    rivals::{mydumper_command, run_command},
    wait_for_load_record,
};
use crate::bench::setting::Setting;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The application deploys a schema change this long after the start.
const DEPLOYMENT_DELAY: Duration = Duration::from_secs(5);
/// The approximate size of a row on the wire.
const ROW_BYTES: u64 = 200;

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

/// Returns the longest InnoDB history list, and the highest age of a transaction in seconds.
async fn sample_source(source: &Database, stop: &CancellationToken) -> Result<(u64, u64)> {
    let mut conn = source.conn().await?;
    let sql = "SELECT (SELECT COUNT FROM information_schema.INNODB_METRICS WHERE NAME = 'trx_rseg_history_len'), \
               (SELECT GREATEST(IFNULL(MAX(TIMESTAMPDIFF(SECOND, trx_started, NOW())), 0), 0) FROM information_schema.INNODB_TRX)";

    let mut longest_history = 0;
    let mut highest_age = 0;
    while stop.run_until_cancelled(tokio::time::sleep(SAMPLE_INTERVAL)).await.is_some() {
        let (history, age): (u64, u64) = conn.query_first(sql).await?.context("no sample")?;
        longest_history = longest_history.max(history);
        highest_age = highest_age.max(age);
    }
    Ok((longest_history, highest_age))
}
