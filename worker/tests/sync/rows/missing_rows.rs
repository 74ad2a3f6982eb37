//! Changes that match no row on the target.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind};
use dm_tests::Flavor;

use crate::{
    harness::fixture::{WorkerFixture, assert_same_rows},
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed, wait_for_stop_point},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Updates a row that was deleted from the target. The miss is counted or, with `strict`, pauses the task
/// with an error that names the transaction.
async fn update_missing_row(strict: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    if strict {
        fixture.set_rules("    syncer-config-name: s\n", "syncers:\n  s:\n    strict: true\n");
    }
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.k VALUES (1, 1), (2, 2)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["DELETE FROM shop.k WHERE id = 1"]).await?;
    fixture.source.run(&["UPDATE shop.k SET v = 3 WHERE id = 1"]).await?;
    if !strict {
        fixture.wait_caught_up().await?;
        leader
            .wait_for_subtask("the miss is counted", TIMEOUT, |s| {
                s.sync.as_ref().is_some_and(|s| s.rows_missed == 1)
            })
            .await?;
        return Ok(());
    }
    let last = fixture.source.rows("SELECT SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1)").await?;
    let seen = leader.wait_for_subtask("the miss stops the task", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = format!("{:?}", seen.errors[0]);
    assert_eq!(seen.errors[0].code, 51006, "{error}");
    // The failed transaction is the source's last transaction.
    let named = error.split("transaction ").nth(1).unwrap_or_default();
    let gtid: String = named.chars().take_while(|c| c.is_ascii_digit() || *c == '-').collect();
    let number = gtid.rsplit('-').next().filter(|n| !n.is_empty()).context("no GTID")?;
    assert!(last.concat().contains(&format!("'{number}'")), "{last:?}: {error}");
    // Once the row is restored, the task resumes with the failed change.
    fixture.target.run(&["INSERT INTO shop.k VALUES (1, 1)"]).await?;
    leader.update_subtask(|s| s.resume_serial += 1).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.k", "SELECT * FROM shop.k").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_hits_no_row_stops_a_strict_task() -> Result<()> {
    update_missing_row(true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_hits_no_row_is_counted() -> Result<()> {
    update_missing_row(false).await
}

/// If a column differs on the target, the worker checks warnings, and a warning reports the miss.
#[tokio::test(flavor = "multi_thread")]
async fn a_miss_in_a_table_with_a_wider_column_names_its_transaction() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (a INT)"]).await?;
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (a BIGINT)"]).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (1), (2)"]).await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["DELETE FROM shop.n WHERE a = 1"]).await?;
    fixture.source.run(&["UPDATE shop.n SET a = 3 WHERE a = 1", "INSERT INTO shop.n VALUES (4)"]).await?;
    // `binlog skip` uses this position by default.
    let at = wait_for_stop_point(&leader, 51013).await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT a FROM shop.n").await?, ["'2'", "'4'"]);
    Ok(())
}
