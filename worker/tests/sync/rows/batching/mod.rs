//! Statements for many rows, and batches that overlap.
mod histories;
mod keyless;
mod lag;
mod overlap;
mod types;

use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::Pair;
use mysql_async::prelude::Queryable;

use crate::harness::{fixture::WorkerFixture, leader::Leader};

/// The log message for a scan that has not matched the expected rows.
const FALLBACK: &str = "repeating a batch with a statement for each row";

/// Starts a task that stops at any missed row, and replicates the database `shop` with a table of 40,000 numbers.
async fn start_strict((source, target): Pair) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.set_rules("    syncer:\n      strict: true\n      worker-count: 4\n", "");
    fixture.enable_failpoints = true;
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let digits: Vec<_> = (0..200).map(|n| format!("({n})")).collect();
    let setup = [
        "CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
        "SET sql_log_bin = 0",
        "CREATE DATABASE tools",
        "CREATE TABLE tools.digits (i INT)",
        &format!("INSERT INTO tools.digits VALUES {}", digits.join(",")),
        "CREATE TABLE tools.numbers (i INT PRIMARY KEY)",
        "INSERT INTO tools.numbers SELECT a.i * 200 + b.i FROM tools.digits a, tools.digits b ORDER BY 1",
    ];
    fixture.source.run(&setup).await?;
    Ok((fixture, leader))
}

/// Returns a status variable of the target, once it has caught up.
async fn counter(fixture: &WorkerFixture, name: &str) -> Result<u64> {
    fixture.wait_caught_up().await?;
    let sql = format!("SHOW GLOBAL STATUS LIKE '{name}'");
    let row: Option<(String, u64)> = fixture.target.conn().await?.query_first(sql).await?;
    Ok(row.context("no such variable")?.1)
}

/// Asserts that the tables are equal, and that no statement has failed on the way.
async fn assert_applied_at_once(fixture: &WorkerFixture, schema: &str) -> Result<()> {
    fixture.wait_caught_up().await?;
    let diff = fixture.compare(&[schema]).await?;
    assert!(diff.is_equal(), "{diff}");
    let log = std::fs::read_to_string(fixture.log_path())?;
    let failures =
        Vec::from_iter(log.lines().filter(|line| line.contains(FALLBACK) || line.contains("after an error")));
    assert!(failures.is_empty(), "{failures:#?}");
    Ok(())
}

/// Defines a test of `$check` for each named pair of servers.
macro_rules! on_pairs {
    ($check:ident: $($name:ident = $pair:ident),+) => {
        mod $check {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $name() -> anyhow::Result<()> {
                super::$check(dm_tests::pairs::$pair).await
            })+
        }
    };
}
use on_pairs;
