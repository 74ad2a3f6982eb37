//! The options, the source and the application that both measurements of `dm-chaos bench-impact` use.
use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use dm_tests::Database;
use mysql_async::prelude::Queryable;
use tokio_util::sync::CancellationToken;

use super::shape::{Shape, fill};
use crate::{bench::setting::Setting, deployment::Servers};

pub(super) const CLIENTS: u32 = 4;
const CLIENT_INTERVAL: Duration = Duration::from_millis(20);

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
