//! The statements with which the worker keeps large loads and backlogs fast. The tests count statements and
//! connections, and measure no time.

mod large_table;
mod many_tables;
mod range_updates;
mod snapshot_connections;

use std::time::Duration;

use anyhow::Result;
use dm_tests::{ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Pair};

const TIMEOUT: Duration = Duration::from_secs(240);

/// Starts a cluster with the source `s`, which has the empty database `shop`. Both servers log all statements.
async fn start((source, target): Pair, workers: usize) -> Result<Fixture> {
    let options =
        DatabaseOptions::default().line("local-infile=ON").line("general-log=ON").line("log-output=TABLE");
    let fixture = Fixture::start_with(FixtureOptions {
        source: (source, options.clone()),
        target: (target, options),
        ..FixtureOptions::new(ClusterOptions { masters: 1, workers, ..ClusterOptions::default() })
    })
    .await?;
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    fixture.create_source("s").await?;
    Ok(fixture)
}

/// Starts the task `t`, and waits for the end of its load.
async fn load(fixture: &Fixture) -> Result<()> {
    fixture.start_task("t", "s", &["shop"]).await?;
    fixture.cluster.attach_logs(fixture.wait_replicating(TIMEOUT, "t", "s").await)
}

/// Computes `aggregate` over the worker's logged statements that match the LIKE pattern.
async fn logged(server: &Database, aggregate: &str, pattern: &str) -> Result<u64> {
    let condition = format!("user_host NOT LIKE 'root%' AND argument LIKE '{pattern}'");
    server.value::<u64>(&format!("SELECT {aggregate} FROM mysql.general_log WHERE {condition}")).await
}

/// Returns a derived table whose column `n` counts from 0 to `count - 1`.
fn numbers(count: u32) -> String {
    let rows: Vec<String> = (0..count).map(|n| format!("SELECT {n} n")).collect();
    format!("({})", rows.join(" UNION ALL "))
}
