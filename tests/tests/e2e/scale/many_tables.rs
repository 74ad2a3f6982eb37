//! The load of many small tables, which several connections create.

use anyhow::{Context as _, Result};
use dm_tests::{Fixture, Pair, pairs, wait_until, wait_until_value};
use mysql_async::{Conn, prelude::Queryable as _};

use super::{TIMEOUT, load, logged, start};

const TABLES: u64 = 110;
const CREATE: &str = "CREATE TABLE IF NOT EXISTS `shop`.";

async fn start_with_tables(pair: Pair, workers: usize) -> Result<Fixture> {
    let fixture = start(pair, workers).await?;
    create_tables(&fixture, TABLES).await?;
    Ok(fixture)
}

/// Creates `count` tables of one row on the source.
pub(super) async fn create_tables(fixture: &Fixture, count: u64) -> Result<()> {
    let table = |n| {
        format!(
            "CREATE TABLE shop.t{n:03} (id INT PRIMARY KEY) COMMENT 'é;'; INSERT INTO shop.t{n:03} VALUES ({n})"
        )
    };
    fixture.source.run(&[&(0..count).map(table).collect::<Vec<_>>().join(";")]).await
}

async fn load_small_tables(pair: Pair) -> Result<()> {
    let fixture = start_with_tables(pair, 1).await?;
    load(&fixture).await?;
    let (source, target) = (&fixture.source, &fixture.target);
    assert_eq!(logged(source, "COUNT(*)", "SELECT %HIGH_PRIORITY % FROM `shop`.%").await?, 2 * TABLES);
    // Each of the four readers commits once or twice for each of the two batches of CREATE TABLE.
    let commits = logged(target, "COUNT(*)", "%SET `pieces` = `pieces` + 1%").await?;
    assert!((5..=16).contains(&commits), "{commits}");
    // The intent record contains the statements too.
    let creators = "COUNT(DISTINCT IF(argument LIKE '%intent%', NULL, thread_id))";
    assert_eq!(logged(target, creators, &format!("%{CREATE}%")).await?, 4);
    let sql = "SELECT COUNT(*) FROM information_schema.TABLES WHERE HEX(TABLE_COMMENT) = 'C3A93B'";
    assert_eq!(target.value::<u64>(sql).await?, TABLES);
    fixture.wait_equal(TIMEOUT, &["shop"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn small_tables_are_opened_twice_and_created_concurrently() -> Result<()> {
    load_small_tables(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_table_of_a_group_is_named_and_the_resumed_load_copies_each_row_once() -> Result<()> {
    let fixture = start_with_tables(pairs::MYSQL_57_TO_80, 1).await?;
    let varied = [
        "ALTER TABLE shop.t010 DROP PRIMARY KEY",
        "INSERT INTO shop.t010 VALUES (1), (1)",
        "DELETE FROM shop.t014",
        "ALTER TABLE shop.t018 ADD twice INT AS (2 * id) STORED",
        "ALTER TABLE shop.t022 ADD e ENUM('a'), ENGINE=MyISAM",
        "UPDATE IGNORE shop.t022 SET e = ''",
        "ALTER TABLE shop.t026 ADD body MEDIUMTEXT",
        "UPDATE shop.t026 SET body = REPEAT('x', 300000)",
    ];
    fixture.source.run(&varied).await?;
    let rejecting = "CREATE TABLE shop.t050 (id INT PRIMARY KEY, CONSTRAINT small CHECK (id < 5))";
    fixture.target.run(&["CREATE DATABASE shop", rejecting]).await?;
    fixture.start_task("t", "s", &["shop"]).await?;
    let status = fixture.cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Paused", "Load")).await?;
    assert!(status["result"]["errors"].to_string().contains("`shop`.`t050`"), "{status}");
    fixture.target.run(&["ALTER TABLE shop.t050 DROP CHECK small"]).await?;
    fixture.cluster.dmctl(&["resume-task", "t"]).await?.success()?;
    fixture.wait_replicating(TIMEOUT, "t", "s").await?;
    let recorded = "SELECT SUM(row_count) FROM dm_meta.t_load WHERE chunk >= 0";
    assert_eq!(fixture.target.value::<u64>(recorded).await?, TABLES + 1);
    fixture.wait_equal(TIMEOUT, &["shop"]).await
}

/// Starts a load that cannot create `t005`, the second table of an extra connection, until the returned
/// connection is closed. MySQL locks the parent of a foreign key even if that table does not exist.
async fn start_blocked_load(workers: usize) -> Result<(Fixture, Conn)> {
    let fixture = start_with_tables(pairs::MARIADB_TO_80, workers).await?;
    let mut blocker = fixture.target.conn().await?;
    let sql = "SET foreign_key_checks = 0; CREATE DATABASE shop; CREATE DATABASE other; \
        CREATE TABLE other.child (id INT, FOREIGN KEY (id) REFERENCES shop.t005 (id)); LOCK TABLES other.child WRITE";
    blocker.query_drop(sql).await?;
    fixture.start_task("t", "s", &["shop"]).await?;
    Ok((fixture, blocker))
}

/// Waits until a connection other than `except` is creating `t005`, and returns its id.
async fn blocked_connection(fixture: &Fixture, except: u64) -> Result<u64> {
    let sql = format!(
        "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE '{CREATE}`t005`%' AND ID <> {except}"
    );
    wait_until_value(TIMEOUT, "a blocked CREATE TABLE", async || {
        Ok(fixture.target.conn().await?.query_first(&sql).await?)
    })
    .await
}

async fn count_sessions(fixture: &Fixture, condition: &str) -> Result<u64> {
    fixture
        .target
        .value::<u64>(&format!("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE {condition}"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_closes_the_extra_connections_of_a_frozen_worker() -> Result<()> {
    let (fixture, blocker) = start_blocked_load(2).await?;
    let stale = blocked_connection(&fixture, 0).await?;
    fixture.cluster.freeze(&fixture.cluster.bound_worker("s").await?.context("no worker")?)?;
    blocked_connection(&fixture, stale).await?;
    assert_eq!(count_sessions(&fixture, &format!("ID = {stale}")).await?, 0);
    blocker.disconnect().await?;
    fixture.wait_equal(TIMEOUT, &["shop"]).await
}

/// A worker of an earlier release kills only the DDL connection, as this test does.
#[tokio::test(flavor = "multi_thread")]
async fn an_extra_connection_starts_no_statement_without_the_ddl_connection() -> Result<()> {
    let (fixture, blocker) = start_blocked_load(1).await?;
    let target = &fixture.target;
    let extra = blocked_connection(&fixture, 0).await?;
    let main = wait_until_value(TIMEOUT, "the first table", async || {
        logged(target, "thread_id", &format!("{CREATE}`t000`%")).await.map(Some)
    })
    .await?;
    fixture.cluster.freeze("w1")?;
    target.run(&[&format!("KILL {main}")]).await?;
    let wait_for_none = async |condition: String| {
        wait_until(TIMEOUT, &condition, async || Ok(count_sessions(&fixture, &condition).await? == 0)).await
    };
    wait_for_none(format!("ID = {main}")).await?;
    blocker.disconnect().await?;
    wait_for_none(format!("ID = {extra} AND COMMAND <> 'Sleep'")).await?;
    let next = "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_NAME = 't009'";
    assert_eq!(target.value::<u64>(next).await?, 0);
    fixture.cluster.thaw("w1")?;
    fixture.wait_equal(TIMEOUT, &["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extra_connection_retries_a_locked_table_and_names_a_rejected_table() -> Result<()> {
    let (fixture, mut blocker) = start_blocked_load(1).await?;
    wait_until(TIMEOUT, "a retry", async || {
        let retries = "COUNT(*) - COUNT(DISTINCT thread_id)";
        Ok(logged(&fixture.target, retries, &format!("{CREATE}`t005`%")).await? > 0)
    })
    .await?;
    // The server rejects a parent table that lacks the referenced column.
    let orphan = "CREATE TABLE other.orphan (id INT, FOREIGN KEY (id) REFERENCES shop.t013 (missing))";
    fixture.target.run(&["SET foreign_key_checks = 0", orphan]).await?;
    blocker.query_drop("UNLOCK TABLES").await?;
    let status = fixture.cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Paused", "Load")).await?.to_string();
    assert!(status.contains("cannot create `shop`.`t013`"), "{status}");
    fixture.target.run(&["DROP DATABASE other"]).await?;
    fixture.cluster.dmctl(&["resume-task", "t"]).await?.success()?;
    fixture.wait_equal(TIMEOUT, &["shop"]).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn load_small_tables_from_mysql_80_to_57() -> Result<()> {
        load_small_tables(pairs::MYSQL_80_TO_57).await
    }
}
