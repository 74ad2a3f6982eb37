//! The settings that do not change a task's result have the effect that their reference describes.
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dm_proto::worker::{LoadLimit, MetaStage, Stage, SubtaskReport, Validation};
use dm_tests::{Database, Flavor};
use mysql_async::prelude::Queryable as _;

use crate::{
    full_copy::load_resume::{TIMEOUT, assign_task, load_fixture, wait_for_sync_unit},
    harness::{fixture::WorkerFixture, leader::Leader},
    validator::validation::{validation_report, wait_for_row_errors},
};

const LOG_STATEMENTS: &str = "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON";

/// Returns how many logged statements of the task match a regular expression, and how many connections sent them.
async fn count_statements(server: &Database, pattern: &str) -> Result<(u32, u32)> {
    let sql = format!(
        "SELECT COUNT(*), COUNT(DISTINCT thread_id) FROM mysql.general_log \
         WHERE user_host LIKE 'dm%' AND argument REGEXP '{pattern}'"
    );
    server.conn().await?.query_first(sql).await?.context("no row")
}

/// Starts a task whose validator would compare only once an hour, and creates the table `shop.t`.
async fn start_slow_validator(settings: &str) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let section = format!("validators:\n  v: {{mode: full, validate-interval: 1h, {settings}}}\n");
    fixture.set_rules("    validator-config-name: v\n", &section);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    leader.wait_for_subtask("the validator", TIMEOUT, |s| !validation_report(s).binlog.is_empty()).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)"]).await?;
    Ok((fixture, leader))
}

fn pending_inserts(report: &SubtaskReport) -> u64 {
    validation_report(report).pending.unwrap_or_default().inserted
}

#[tokio::test(flavor = "multi_thread")]
async fn the_validator_compares_at_once_when_it_reaches_the_cutover_position() -> Result<()> {
    let (fixture, leader) = start_slow_validator("row-error-delay: 1h").await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 1), (2, 2)"]).await?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.t").await?;
    fixture.target.run(&["UPDATE shop.t SET v = 0 WHERE id = 2"]).await?;
    leader.wait_for_subtask("two pending rows", TIMEOUT, |s| pending_inserts(s) == 2).await?;

    let (file, pos) = fixture.binlog_end().await?;
    let desired = Validation { cutover_binlog: format!("{file}:{pos}"), ..Validation::default() };
    leader.update_subtask(|s| s.validation = Some(desired)).await?;
    assert_eq!(wait_for_row_errors(&leader, 1).await?.rows[0].target_data, "[2, 0]");
    let is_done =
        |s: &SubtaskReport| pending_inserts(s) == 0 && validation_report(s).cutover_binlog.is_empty();
    leader.wait_for_subtask("the cutover position", TIMEOUT, is_done).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_validator_waits_for_replication_and_compares_in_batches() -> Result<()> {
    let (fixture, leader) =
        start_slow_validator("max-pending-row-count: 10, batch-query-size: 5, worker-count: 1").await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&[LOG_STATEMENTS]).await?;
    let mut blocker = fixture.target.conn().await?;
    blocker.query_drop("LOCK TABLES shop.t READ").await?;
    fixture.source.run(&["INSERT INTO shop.t SELECT seq, 0 FROM shop.seq_1_to_100"]).await?;
    leader.wait_for_subtask("a full validator", TIMEOUT, |s| pending_inserts(s) >= 100).await?;
    blocker.disconnect().await?;
    leader.wait_for_subtask("the comparison", TIMEOUT, |s| pending_inserts(s) == 0).await?;
    assert_eq!(count_statements(&fixture.target, "SELECT .*`v`.* FROM `shop`.`t`").await?, (20, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_validator_compares_at_its_size_limit_and_skips_no_row() -> Result<()> {
    const ROWS: u64 = 20_000;
    let (fixture, leader) = start_slow_validator("max-pending-row-size: 1m").await?;
    fixture.source.run(&[&format!("INSERT INTO shop.t SELECT seq, 0 FROM shop.seq_1_to_{ROWS}")]).await?;
    let has_compared = |s: &SubtaskReport| {
        let compared = validation_report(s).processed.unwrap_or_default().inserted;
        compared > 0 && compared + pending_inserts(s) == ROWS
    };
    leader.wait_for_subtask("a comparison", TIMEOUT, has_compared).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_obeys_its_writers_its_bytes_per_second_and_its_meta_schema() -> Result<()> {
    const BYTES_PER_SECOND: u64 = 1 << 20;
    let mut fixture = load_fixture(Flavor::MariaDb, true, 8000, 0).await?;
    let instance =
        format!("    loader-thread: 1\n    loader: {{max-bytes-per-second: {BYTES_PER_SECOND}}}\n");
    fixture.set_rules(&instance, "meta-schema: elsewhere\n");
    fixture.target.run(&[LOG_STATEMENTS]).await?;
    let started = Instant::now();
    let leader = assign_task(&fixture, 1).await?;
    let has_loaded =
        |s: &SubtaskReport| s.load.as_ref().is_some_and(|load| load.bytes_done > 3 * BYTES_PER_SECOND);
    leader.wait_for_subtask("three seconds of data", TIMEOUT, |s| has_loaded(s) || s.unit == "Sync").await?;
    // The first batch is not delayed. A slower machine only adds time.
    assert!(started.elapsed() > Duration::from_secs(2));
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    wait_for_sync_unit(&leader).await?;
    let (statements, writers) = count_statements(&fixture.target, "INTO (TABLE )?`shop`.`k`").await?;
    assert!(statements > 1 && writers == 1, "{statements} statements from {writers} connections");
    let schemas = fixture.target.rows("SHOW DATABASES WHERE `Database` IN ('dm_meta', 'elsewhere')").await?;
    assert_eq!(schemas, ["'elsewhere'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_has_statements_and_files_of_the_configured_size() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 100, 0).await?;
    let dir = fixture.scratch.path().join("dump");
    fixture.dump_into(&dir);
    fixture.add_rules("    mydumper: {statement-size: 2000, chunk-filesize: 10KiB}\n", "");
    assign_task(&fixture, 1).await?.wait_for_stage(Stage::Finished).await?;
    let first = std::fs::read_to_string(dir.join("shop.k.0000000000000.sql"))?;
    let sizes = Vec::from_iter(first.split_inclusive("INSERT").skip(1).map(str::len));
    assert!(
        (10_000..13_000).contains(&first.len()) && sizes.iter().all(|size| (1900..3000).contains(size)),
        "{sizes:?}"
    );
    Ok(())
}
