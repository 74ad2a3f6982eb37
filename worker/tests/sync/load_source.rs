//! What a full load asks of its source, and what it can do without.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use anyhow::{Context, Result};
use dm_proto::worker::Stage;
use dm_tests::{Flavor, wait_until};
use mysql_async::{Conn, Opts, prelude::Queryable};
use tokio::task::JoinSet;

use crate::{
    fixture::{WorkerFixture, checked, rows, same},
    load_resume::{DEADLINE, KEYED, KEYLESS, assign, fixture, until_sync},
};

const WRITERS: u32 = 4;

/// An account of the source that may read and follow, and lock nothing.
async fn without_reload(fixture: &mut WorkerFixture) -> Result<()> {
    let user = format!("CREATE USER few IDENTIFIED BY '{}'", fixture.source.password());
    fixture.source.run(&[&user, "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO few"]).await?;
    fixture.source_user = "few";
    Ok(())
}

async fn write(opts: Opts, writer: u32, stop: Arc<AtomicBool>) -> Result<u32> {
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

/// Whatever is committed while the snapshot is opened is written again by the stream.
#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_copied_without_a_lock_under_writes() -> Result<()> {
    let mut fixture = fixture(Flavor::MySql, true, 20_000, 1).await?;
    fixture.source.run(&["DROP TABLE shop.n"]).await?;
    without_reload(&mut fixture).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write(fixture.source.opts(), writer, Arc::clone(&stop)));
    }
    let leader = assign(&fixture, 1).await?;
    until_sync(&leader).await?;
    stop.store(true, Ordering::Relaxed);
    while let Some(written) = tokio::time::timeout(DEADLINE, writers.join_next()).await? {
        assert!(written?? > 0);
    }
    let log = std::fs::read_to_string(fixture.log())?;
    assert!(log.contains("no lock, "), "the account could lock the source");
    fixture.caught_up().await?;
    same(&fixture, KEYED, KEYED).await
}

/// Without GTIDs, and without RELOAD: the tables that are copied are locked for a moment, while everybody writes to them and to others.
#[tokio::test(flavor = "multi_thread")]
async fn mysql_is_copied_under_a_lock_of_its_tables() -> Result<()> {
    let mut fixture = fixture(Flavor::MySql, false, 20_000, 1000).await?;
    fixture
        .source
        .run(&[
            "SET GLOBAL gtid_mode = OFF_PERMISSIVE",
            "CREATE DATABASE other",
            "CREATE TABLE other.beat (id INT PRIMARY KEY AUTO_INCREMENT)",
        ])
        .await?;
    without_reload(&mut fixture).await?;
    fixture.with_more_rules(
        "    block-allow-list: own\n",
        "block-allow-list: {own: {do-dbs: [shop, marker]}}\n",
    );
    // What the check advises is what helps.
    let lock = async || -> Result<_> {
        let items = checked(&fixture).await?.items;
        items.into_iter().find(|i| i.name == "dump_lock").context("the check says nothing of the lock")
    };
    let refused = lock().await?;
    assert_eq!(refused.state, "failure", "{refused:?}");
    let advice = refused.instruction.split_once("execute '").and_then(|(_, rest)| rest.split_once(";'"));
    let (grant, _) = advice.with_context(|| format!("no statement in {refused:?}"))?;
    assert!(grant.starts_with("GRANT LOCK TABLES"), "{grant}");
    fixture.source.run(&[grant]).await?;
    let allowed = lock().await?;
    assert!(allowed.state == "success" && allowed.message.contains("LOCK TABLES"), "{allowed:?}");

    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write(fixture.source.opts(), writer, Arc::clone(&stop)));
    }
    let (opts, ends) = (fixture.source.opts(), Arc::clone(&stop));
    writers.spawn(async move {
        let mut conn = Conn::new(opts).await?;
        let mut n = 0;
        while !ends.load(Ordering::Relaxed) {
            n += 1;
            // Of a table without a key every row counts.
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
    let leader = assign(&fixture, 1).await?;
    until_sync(&leader).await?;
    stop.store(true, Ordering::Relaxed);
    while let Some(written) = tokio::time::timeout(DEADLINE, writers.join_next()).await? {
        assert!(written?? > 0);
    }
    let log = std::fs::read_to_string(fixture.log())?;
    assert!(log.contains("LOCK TABLES ... READ while the snapshot was opened"), "another way was taken");
    fixture.caught_up().await?;
    same(&fixture, KEYED, KEYED).await?;
    same(&fixture, KEYLESS, KEYLESS).await
}

/// Nothing is committed meanwhile: the snapshot has an exact place, and a table without a key can be copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_mysql_needs_no_lock() -> Result<()> {
    let mut fixture = fixture(Flavor::MySql, true, 1000, 1000).await?;
    without_reload(&mut fixture).await?;
    let leader = assign(&fixture, 1).await?;
    until_sync(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.n SELECT * FROM shop.n LIMIT 10"]).await?;
    fixture.caught_up().await?;
    same(&fixture, KEYED, KEYED).await?;
    same(&fixture, KEYLESS, KEYLESS).await
}

/// The stream will begin where the load did.
async fn binlogs_are_kept(source: Flavor) -> Result<()> {
    let fixture = fixture(source, true, 40_000, 10).await?;
    fixture.hold("before_chunk")?;
    let leader = assign(&fixture, 1).await?;
    fixture.held("before_chunk").await?;
    fixture.source.run(&["FLUSH BINARY LOGS", "PURGE BINARY LOGS TO 'binlog.000002'"]).await?;
    let there = || async { anyhow::Ok(rows(&fixture.source, "SHOW BINARY LOGS").await?.len()) };
    assert_eq!(there().await?, 2, "the source has purged what the stream needs");
    fixture.release("before_chunk")?;
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    wait_until(DEADLINE, "the binlog to be let go of", || async {
        fixture.source.run(&["PURGE BINARY LOGS TO 'binlog.000002'"]).await?;
        Ok(there().await? == 1)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_keeps_its_binlogs_while_a_load_runs() -> Result<()> {
    binlogs_are_kept(Flavor::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_keeps_its_binlogs_while_a_load_runs() -> Result<()> {
    binlogs_are_kept(Flavor::MySql).await
}

/// MariaDB would read a table that was altered instantly under an older snapshot without an error, and give other rows. An ALTER that
/// waits keeps nobody from reading on.
#[tokio::test(flavor = "multi_thread")]
async fn an_instant_alter_waits_for_the_load() -> Result<()> {
    let fixture = fixture(Flavor::MariaDb, true, 20_000, 5000).await?;
    fixture.hold("before_chunk")?;
    let leader = assign(&fixture, 1).await?;
    fixture.held("before_chunk").await?;
    let alter = "ALTER TABLE shop.k ADD COLUMN more INT DEFAULT 7 AFTER id, ALGORITHM=INSTANT";
    let mut conn = fixture.source.conn().await?;
    conn.query_drop("SET SESSION lock_wait_timeout = 1").await?;
    let refused = conn.query_drop(alter).await;
    assert!(matches!(&refused, Err(mysql_async::Error::Server(e)) if e.code == 1205), "{refused:?}");
    conn.query_drop("SET SESSION lock_wait_timeout = 120").await?;
    let waiting = tokio::spawn(async move { conn.query_drop(alter).await });
    wait_until(DEADLINE, "the ALTER to wait", || async {
        let waits = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table metadata lock%'";
        Ok(!rows(&fixture.source, waits).await?.is_empty())
    })
    .await?;
    fixture.release("before_chunk")?;
    until_sync(&leader).await?;
    tokio::time::timeout(DEADLINE, waiting).await???;
    fixture.caught_up().await?;
    let log = std::fs::read_to_string(fixture.log())?;
    assert_eq!(log.matches("snapshot opened").count(), 1, "the load began anew");
    let altered = "SELECT id, more, u, v FROM shop.k";
    same(&fixture, altered, altered).await?;
    same(&fixture, KEYLESS, KEYLESS).await
}

/// `LOAD DATA` only says that something is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_row_is_named() -> Result<()> {
    let fixture = fixture(Flavor::MariaDb, true, 10, 1).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (4, NULL, 'of somebody else')",
        ])
        .await?;
    let leader = assign(&fixture, 1).await?;
    let stopped = |s: &dm_proto::worker::SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    let seen = leader.until("the row is refused", DEADLINE, stopped).await?;
    assert!(seen.errors[0].raw_cause.contains("Duplicate entry '4'"), "{:?}", seen.errors);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_the_target_are_replaced_where_the_task_wants_it() -> Result<()> {
    let mut fixture = fixture(Flavor::MariaDb, true, 10, 1).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (4, NULL, 'of an earlier load')",
        ])
        .await?;
    fixture.with_more_rules("    loader: {on-duplicate-logical: replace}\n", "");
    let leader = assign(&fixture, 1).await?;
    until_sync(&leader).await?;
    same(&fixture, KEYED, KEYED).await?;
    same(&fixture, KEYLESS, KEYLESS).await
}

/// Definitions are read after the snapshot is opened: what was changed between does not fit its rows, and comes again in the stream.
#[tokio::test(flavor = "multi_thread")]
async fn ddl_between_the_snapshot_and_the_definitions_asks_for_another_snapshot() -> Result<()> {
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
    let leader = assign(&fixture, 1).await?;
    wait_until(DEADLINE, "the load at the first table", || async {
        let waiting =
            "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE 'SELECT % 1 FROM `shop`.`a`%'";
        Ok(!rows(&fixture.source, waiting).await?.is_empty())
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
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    let tables = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'";
    for sql in [tables, "SELECT * FROM shop.b", "SELECT * FROM shop.d"] {
        same(&fixture, sql, sql).await?;
    }
    Ok(())
}
