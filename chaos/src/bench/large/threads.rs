//! Counts the writers that `dmctl migrate` keeps busy, through a proxy that gives each connection a fixed speed.
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dm_tests::{Proxy, within};

use super::{Migrate, SCHEMA, TIMEOUT, fill_table};
use crate::{
    bench::{
        Servers, server_options,
        table::{Goal, Table, format_seconds},
        usage::ProcessUsage,
    },
    deployment::Deployment,
};

/// At this speed, two cores can serve 32 connections.
const MBIT_PER_SECOND: u32 = 4;
const BYTES_PER_SECOND: f64 = MBIT_PER_SECOND as f64 * 125_000.0;

/// The options of `dm-chaos bench-threads`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    servers: Servers,
    /// The value for `dmctl migrate --threads`. By default, the flag is omitted.
    #[arg(long)]
    threads: Option<u32>,
    /// The numbers of tables to measure.
    #[arg(long, value_delimiter = ',', default_value = "1,100", value_parser = clap::value_parser!(u64).range(1..=1000))]
    tables: Vec<u64>,
    /// The rows of all tables, with 500 bytes each.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(100_000..))]
    rows: u64,
}

pub async fn run(options: &Options) -> Result<()> {
    let mut table = Table::default();
    for &tables in &options.tables {
        within(TIMEOUT, "the migration", Box::pin(measure(options, tables, &mut table))).await?;
    }
    table.print();
    Ok(())
}

async fn measure(options: &Options, tables: u64, table: &mut Table) -> Result<()> {
    let deployment = Deployment::start_with(options.servers.pair(), 1, 1, server_options()).await?;
    for number in 0..tables {
        let columns = "id BIGINT PRIMARY KEY, k INT, body VARCHAR(500), KEY (k)";
        fill_table(
            &deployment.source,
            &format!("t{number}"),
            columns,
            "i * 1000, i % 9973, REPEAT(SHA1(i), 12)",
            options.rows / tables,
        )
        .await?;
    }

    let proxy = Proxy::start(deployment.target.port()).await?;
    proxy.limit_each_connection(MBIT_PER_SECOND);
    let flag = options.threads.map(|threads| format!("--threads={threads}"));
    let mut migrate = Migrate::start(
        &deployment,
        proxy.port(),
        &Vec::from_iter(flag.as_deref().into_iter().chain(["--once"])),
    )?;

    let mut samples = Vec::new();
    while !migrate.poll("Copied ").await? {
        samples.push((Instant::now(), proxy.forwarded_bytes()[0]));
    }
    let copied = Instant::now();
    migrate.finish().await?;
    println!("{SCHEMA} in {tables} tables: verified in {}", format_seconds(copied.elapsed()));

    let (time, bytes) = central_span(&samples).context("the copy was too short to measure")?;
    let writers = bytes as f64 / BYTES_PER_SECOND / time.as_secs_f64();
    let goal = options.threads.map_or(Goal::None, |threads| Goal::AtLeast(f64::from(threads * 9) / 10.0));
    table.add(
        &format!("{tables} tables: busy writers"),
        [format_seconds(time), String::new()],
        writers,
        goal,
    );

    let peak = ProcessUsage::for_pid(deployment.cluster.member("w1")?.pid()?).peak_mib()?;
    table.add("the worker's peak memory in MiB", Default::default(), peak as f64, Goal::AtMost(1024.0));
    Ok(())
}

/// Returns the time and the bytes from 1% to 99% of the traffic, which excludes the checks and the last index build.
fn central_span(samples: &[(Instant, u64)]) -> Option<(Duration, u64)> {
    let (_, total) = samples.last()?;
    let at = |percent: u64| samples.iter().find(|(_, bytes)| bytes * 100 >= total * percent);
    let (start, bytes_at_start) = at(1)?;
    let (end, bytes_at_end) = at(99)?;
    Some((*end - *start, bytes_at_end - bytes_at_start))
}
