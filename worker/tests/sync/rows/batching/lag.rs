//! The causes of lag.
use anyhow::Result;
use dm_tests::{Flavor, pairs, wait_until};
use mysql_async::prelude::Queryable;

use super::start_strict;
use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture};

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_task_names_the_table_without_a_key() -> Result<()> {
    let (fixture, leader) = start_strict(pairs::MARIADB_TO_MARIADB).await?;
    fixture
        .source
        .run(&["CREATE TABLE shop.t (n INT)", "INSERT INTO shop.t SELECT i FROM tools.numbers"])
        .await?;
    // Each change needs the previous one, and so a scan of its own.
    fixture.source.run(&["UPDATE shop.t SET n = n + 1 WHERE n >= 39999"; 60]).await?;
    fixture.wait_caught_up().await?;
    fixture.hold_task("before_send")?;
    fixture.source.run(&["SET timestamp = UNIX_TIMESTAMP() - 100", "INSERT INTO shop.t VALUES (1)"]).await?;
    let wait_for_tables = |lags: bool| {
        leader.wait_for_subtask("the slow tables", CATCH_UP_TIMEOUT, move |report| {
            report.sync.as_ref().is_some_and(|sync| sync.slow_tables.is_empty() != lags)
        })
    };
    let slowest = wait_for_tables(true).await?.sync.unwrap().slow_tables.remove(0);
    assert!(slowest.starts_with("`shop`.`t` takes ") && slowest.contains("no primary key"), "{slowest}");
    fixture.wait_until_held("before_send").await?;
    fixture.release("before_send")?;
    wait_for_tables(false).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn create_table_does_not_wait_for_the_comparison_of_objects() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules("", "objects: [views, routines]\n");
    fixture.source_user = "root";
    fixture.target_user = "root";
    let _leader = fixture.replicate_keyless_table().await?;
    let mut blocker = fixture.source.conn().await?;
    blocker.query_drop("LOCK TABLES mysql.proc WRITE").await?;
    fixture.source.run(&["CREATE VIEW shop.v AS SELECT 1"]).await?;
    let waiting = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%'";
    let blocked = async || fixture.source.rows(waiting).await;
    wait_until(CATCH_UP_TIMEOUT, "a blocked comparison", async || Ok(!blocked().await?.is_empty())).await?;
    let comparison = blocked().await?.remove(0);
    fixture.source.run(&["CREATE TABLE shop.later (id INT PRIMARY KEY)"]).await?;
    let wait_for = async |query| {
        wait_until(CATCH_UP_TIMEOUT, query, async || fixture.target.run(&[query]).await.map(|()| true)).await
    };
    wait_for("SELECT * FROM shop.later").await?;
    assert!(blocked().await?.contains(&comparison));
    blocker.query_drop("UNLOCK TABLES").await?;
    wait_for("SELECT * FROM shop.v").await
}
