//! The privileges, locks and binlogs that a full load needs on the source.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{Flavor, wait_until};
use mysql_async::{Conn, Opts, prelude::Queryable};
use tokio::task::JoinSet;

use crate::{
    full_copy::{
        load_resume::{KEYED, KEYLESS, TIMEOUT, assign_task, load_fixture, wait_for_sync_unit},
        load_rounds::{finish_and_compare, start_slow_load},
    },
    harness::fixture::{WorkerFixture, assert_same_rows, run_pre_check},
};

const WRITERS: u32 = 4;

/// Switches to a source account that can read and replicate, but cannot take locks.
pub(super) async fn use_account_without_reload(fixture: &mut WorkerFixture) -> Result<()> {
    let user = format!("CREATE USER few IDENTIFIED BY '{}'", fixture.source.password());
    fixture.source.run(&[&user, "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO few"]).await?;
    fixture.source_user = "few";
    Ok(())
}

/// Changes rows of `shop.k` until `stop` is set, and returns the number of rounds.
async fn write_until_stopped(opts: Opts, writer: u32, stop: Arc<AtomicBool>) -> Result<u32> {
    let mut conn = Conn::new(opts).await?;
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        n += 1;
        let (id, free) = (n * 2 % 4000 * WRITERS + writer * 2, n * 8 + writer * 2 + 1);
        for sql in [
            format!("UPDATE shop.k SET v = CONCAT('changed ', {n}) WHERE id = {id}"),
            format!("INSERT INTO shop.k VALUES ({free}, -{free}, 'new')"),
            format!("DELETE FROM shop.k WHERE id = {}", id + 8),
        ] {
            conn.query_drop(&sql).await.with_context(|| sql.clone())?;
        }
    }
    conn.disconnect().await?;
    Ok(n)
}

/// The binlog supplies the rows of the transactions that commit while the snapshot is being opened.
#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_copied_without_a_lock_under_writes() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MySql, true, 20_000, 1).await?;
    fixture.source.run(&["DROP TABLE shop.n"]).await?;
    use_account_without_reload(&mut fixture).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write_until_stopped(fixture.source.opts(), writer, Arc::clone(&stop)));
    }
    let leader = assign_task(&fixture, 1).await?;
    wait_for_sync_unit(&leader).await?;
    stop.store(true, Ordering::Relaxed);
    while let Some(written) = tokio::time::timeout(TIMEOUT, writers.join_next()).await? {
        assert!(written?? > 0);
    }
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(log.contains("snapshot, no lock"), "the account could lock the source");
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await
}

/// Without GTIDs and RELOAD, a `full` task briefly locks the migrated tables. Clients keep writing to these and to
/// other tables.
#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_copied_under_a_lock_of_its_tables() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MySql, false, 20_000, 1000).await?;
    fixture
        .source
        .run(&[
            "SET GLOBAL gtid_mode = OFF_PERMISSIVE",
            "CREATE DATABASE other",
            "CREATE TABLE other.beat (id INT PRIMARY KEY AUTO_INCREMENT)",
        ])
        .await?;
    use_account_without_reload(&mut fixture).await?;
    fixture.add_rules("    block-allow-list: own\n", "block-allow-list: {own: {do-dbs: [shop, marker]}}\n");
    fixture.load_only();
    // The statement that the pre-check advises must fix the failure.
    let lock = async || -> Result<_> {
        let items = run_pre_check(&fixture).await?.items;
        items.into_iter().find(|i| i.name == "dump_lock").context("the pre-check has no dump_lock item")
    };
    let refused = lock().await?;
    assert_eq!(refused.state, "failure", "{refused:?}");
    let advice = refused.instruction.split_once("Run \"").and_then(|(_, rest)| rest.split_once(";\""));
    let (grant, _) = advice.with_context(|| format!("no statement in {refused:?}"))?;
    assert!(grant.starts_with("GRANT LOCK TABLES"), "{grant}");
    fixture.source.run(&[grant]).await?;
    let allowed = lock().await?;
    assert!(allowed.state == "success" && allowed.message.contains("LOCK TABLES"), "{allowed:?}");

    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write_until_stopped(fixture.source.opts(), writer, Arc::clone(&stop)));
    }
    let (opts, ends) = (fixture.source.opts(), Arc::clone(&stop));
    writers.spawn(async move {
        let mut conn = Conn::new(opts).await?;
        let mut n = 0;
        while !ends.load(Ordering::Relaxed) {
            n += 1;
            // A keyless table reveals every row that is applied twice.
            for sql in [
                "BEGIN",
                "INSERT INTO shop.n VALUES (0, 'new')",
                "INSERT INTO other.beat VALUES ()",
                "COMMIT",
            ] {
                conn.query_drop(sql).await.context(sql)?;
            }
            conn.query_drop("INSERT INTO other.beat VALUES ()").await?;
        }
        conn.disconnect().await?;
        Ok(n)
    });
    let leader = assign_task(&fixture, 1).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    fixture.load_first();
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    wait_for_sync_unit(&leader).await?;
    stop.store(true, Ordering::Relaxed);
    while let Some(written) = tokio::time::timeout(TIMEOUT, writers.join_next()).await? {
        assert!(written?? > 0);
    }
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(
        log.contains("LOCK TABLES ... READ while the snapshot was opened"),
        "the load used another locking method"
    );
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

/// Without concurrent commits the snapshot has an exact position, so a keyless table can be copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_mysql_needs_no_lock() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MySql, true, 1000, 1000).await?;
    use_account_without_reload(&mut fixture).await?;
    let leader = assign_task(&fixture, 1).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.n SELECT * FROM shop.n LIMIT 10"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

/// Asserts that the source can purge the binlog in which the load has started, and that the load still resumes.
async fn binlogs_are_released(source: Flavor) -> Result<()> {
    let mut fixture = load_fixture(source, source == Flavor::MariaDb, 6000, 0).await?;
    let leader = start_slow_load(&fixture).await?;
    fixture
        .source
        .run(&["FLUSH BINARY LOGS", "UPDATE shop.k SET v = 'changed' WHERE id IN (2, 12000)"])
        .await?;
    fixture
        .target
        .wait_for_row("SELECT 1 FROM dm_meta.t1_checkpoint WHERE position_proof LIKE '%binlog.000002%'")
        .await?;
    wait_until(TIMEOUT, "the binlog to be released", || async {
        fixture.source.run(&["PURGE BINARY LOGS TO 'binlog.000002'"]).await?;
        Ok(fixture.source.rows("SHOW BINARY LOGS").await?.len() == 1)
    })
    .await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    finish_and_compare(&fixture, &assign_task(&fixture, 2).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_purges_its_binlogs_while_a_load_runs() -> Result<()> {
    binlogs_are_released(Flavor::MariaDb).await
}

/// `LOAD DATA` alone does not identify the row.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_row_is_named() -> Result<()> {
    let fixture = load_fixture(Flavor::MariaDb, true, 10, 1).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (4, NULL, 'of somebody else')",
        ])
        .await?;
    let leader = assign_task(&fixture, 1).await?;
    let stopped = |s: &dm_proto::worker::SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    let seen = leader.wait_for_subtask("the row is rejected", TIMEOUT, stopped).await?;
    assert!(seen.errors[0].raw_cause.contains("Duplicate entry '4'"), "{:?}", seen.errors);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn target_rows_are_replaced_if_configured() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 10, 1).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (4, NULL, 'of an earlier load')",
        ])
        .await?;
    fixture.add_rules("    loader: {on-duplicate-logical: replace}\n", "");
    let leader = assign_task(&fixture, 1).await?;
    wait_for_sync_unit(&leader).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

/// Definitions are read after the snapshot is opened. A DDL in between would not match the snapshot's rows,
/// and the sync would apply it again.
#[tokio::test(flavor = "multi_thread")]
async fn ddl_between_the_snapshot_and_the_definitions_forces_another_snapshot() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.a (id INT PRIMARY KEY)",
            "CREATE TABLE shop.b (id INT PRIMARY KEY)",
            "CREATE TABLE shop.c (id INT PRIMARY KEY)",
            "INSERT INTO shop.b VALUES (1)",
        ])
        .await?;
    fixture.load_first();
    let mut lock = fixture.source.conn().await?;
    lock.query_drop("LOCK TABLES shop.a WRITE").await?;
    let leader = assign_task(&fixture, 1).await?;
    wait_until(TIMEOUT, "the load at the first table", || async {
        let waiting =
            "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE 'SELECT % 1 FROM `shop`.`a`%'";
        Ok(!fixture.source.rows(waiting).await?.is_empty())
    })
    .await?;
    fixture
        .source
        .run(&[
            "ALTER TABLE shop.b ADD v INT DEFAULT 7",
            "DROP TABLE shop.c",
            "CREATE TABLE shop.d (id INT PRIMARY KEY)",
            "INSERT INTO shop.d VALUES (1)",
        ])
        .await?;
    lock.query_drop("UNLOCK TABLES").await?;
    lock.disconnect().await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    let tables = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'";
    for sql in [tables, "SELECT * FROM shop.b", "SELECT * FROM shop.d"] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_purges_its_binlogs_while_a_load_runs() -> Result<()> {
        binlogs_are_released(Flavor::MySql).await
    }
}
