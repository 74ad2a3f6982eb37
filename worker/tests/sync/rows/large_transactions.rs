//! Transactions that do not fit in memory.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor, wait_until};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    harness::fixture::{TASK, WorkerFixture, assert_same_rows},
    stream::relay::{RELAY, wait_for_relay_caught_up, wait_for_relayed_streams},
};

/// An expression that returns a different 8 KiB value for each row.
const ROW_VALUE: &str = "CONCAT(@n := @n + 1, REPEAT(SHA2(@n, 512), 63))";
pub(crate) const LARGE_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// The limit on the worker's memory growth in bytes, for a transaction of any size. It covers buffered events
/// (16 MiB, plus 8 MiB in the reader's queue) and several copies of the parts in flight to the target.
const MAX_MEMORY_GROWTH: u64 = 80 << 20;

/// Returns the size of the large transactions. Set `RAFT_DM_LARGE_MB` to reproduce docs/internals/test-results.md.
fn large_mb() -> u64 {
    std::env::var("RAFT_DM_LARGE_MB").ok().and_then(|mb| mb.parse().ok()).unwrap_or(192)
}

/// Returns the worker's peak resident memory in bytes.
fn peak_memory(fixture: &mut WorkerFixture) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", fixture.worker().pid()))?;
    let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
}

async fn count_target_rows(fixture: &WorkerFixture) -> Result<u64> {
    let mut conn = fixture.target.conn().await?;
    let count: Option<u64> = conn.query_first("SELECT COUNT(*) FROM shop.b").await?;
    conn.disconnect().await?;
    count.context("no count")
}

/// Runs the `before` statements on the source, then inserts `mb` MiB of rows into `table` in one transaction.
async fn commit_large_transaction(
    fixture: &WorkerFixture,
    before: &[&str],
    table: &str,
    mb: u64,
) -> Result<()> {
    let mut conn = begin_large_transaction(fixture, before, table, mb).await?;
    conn.query_drop("COMMIT").await?;
    conn.disconnect().await?;
    Ok(())
}

/// Runs the `before` statements on the source, inserts `mb` MiB of rows into `table`, and returns the
/// connection without committing.
pub(crate) async fn begin_large_transaction(
    fixture: &WorkerFixture,
    before: &[&str],
    table: &str,
    mb: u64,
) -> Result<Conn> {
    let mut conn = fixture.source.conn().await?;
    for sql in before {
        conn.query_drop(*sql).await?;
    }
    conn.query_drop("SET @n = 0").await?;
    conn.query_drop("BEGIN").await?;
    // Each statement inserts 512 rows, or 4 MiB.
    let numbers = "WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 512)";
    for _ in 0..mb / 4 {
        let select = format!("INSERT INTO {table} (v) {numbers} SELECT {ROW_VALUE} FROM n");
        conn.query_drop(select).await?;
    }
    Ok(conn)
}

pub(crate) const TABLE: &str =
    "CREATE TABLE shop.b (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(9000) CHARACTER SET latin1)";
const SUMS: &str = "SELECT COUNT(*), SUM(id), SUM(CRC32(v)), SUM(LENGTH(v)) FROM shop.b";

async fn killed_in_the_middle(source: Flavor, compressed: bool) -> Result<()> {
    // A fragmented heap exceeds the limit only after hundreds of requests.
    let mb = if compressed { large_mb().max(1024) } else { large_mb() };
    let options = DatabaseOptions { gtid: true, ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(source, options, Flavor::MariaDb).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", TABLE, "CREATE TABLE shop.s (v INT PRIMARY KEY)"]).await?;
    fixture.wait_caught_up().await?;
    let first = peak_memory(&mut fixture)?;
    let before: &[&str] = if compressed { &["SET SESSION binlog_transaction_compression = ON"] } else { &[] };
    let started = std::time::Instant::now();
    commit_large_transaction(&fixture, before, "shop.b", mb).await?;
    let written = started.elapsed();
    leader
        .wait_for_subtask("the transaction is spooled to disk", LARGE_TRANSACTION_TIMEOUT, |s| {
            s.sync.as_ref().is_some_and(|p| p.spool_bytes > 16 << 20)
        })
        .await?;
    wait_until(LARGE_TRANSACTION_TIMEOUT, "the first parts on the target", || async {
        Ok(count_target_rows(&fixture).await? > 2000)
    })
    .await?;
    let grown = peak_memory(&mut fixture)? - first;
    fixture.worker().kill9()?;
    drop(leader);
    let applied = count_target_rows(&fixture).await?;
    assert!(applied < mb * 128, "the worker was killed too late");
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    let second = peak_memory(&mut fixture)?;
    let started = std::time::Instant::now();
    wait_until(LARGE_TRANSACTION_TIMEOUT, "all rows on the target", || async {
        Ok(count_target_rows(&fixture).await? == mb * 128)
    })
    .await?;
    let elapsed = started.elapsed();
    fixture.source.run(&["INSERT INTO shop.s VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, SUMS, SUMS).await?;
    let report = leader.wait_for_subtask("nothing is on disk", LARGE_TRANSACTION_TIMEOUT, |s| {
        s.sync.as_ref().is_some_and(|p| p.spool_bytes == 0)
    });
    assert_eq!(report.await?.sync.unwrap().rows_missed, 0);
    let again = peak_memory(&mut fixture)? - second;
    println!(
        "{source:?} compressed={compressed}: {mb} MiB written in {written:?}; killed at {applied} rows with {} MiB more, \
         then {} MiB more and {elapsed:?}",
        grown >> 20,
        again >> 20
    );
    assert!(
        grown < MAX_MEMORY_GROWTH && again < MAX_MEMORY_GROWTH,
        "memory grew by {grown} and {again} bytes"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_large_transaction_killed_in_the_middle() -> Result<()> {
    killed_in_the_middle(Flavor::MySql, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_does_not_grow_with_the_compressed_size_of_a_transaction() -> Result<()> {
    apply_incompressible_transaction(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_does_not_grow_with_the_compressed_size_in_a_relay_log() -> Result<()> {
    apply_incompressible_transaction(true).await
}

/// Random bytes cannot be compressed, so the one event of this transaction is as large as its rows.
async fn apply_incompressible_transaction(is_relayed: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, false).await?;
    if is_relayed {
        fixture.source_lines = RELAY;
    }
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let table = "CREATE TABLE shop.b (id INT PRIMARY KEY AUTO_INCREMENT, v VARBINARY(1024))";
    fixture.source.run(&["CREATE DATABASE shop", table]).await?;
    fixture.wait_caught_up().await?;
    if is_relayed {
        wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    }
    let idle = peak_memory(&mut fixture)?;
    let numbers = "WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 1000)";
    let one_mb = format!("INSERT INTO shop.b (v) {numbers} SELECT RANDOM_BYTES(1024) FROM n");
    let mut statements = vec!["SET SESSION binlog_transaction_compression = ON", "BEGIN"];
    statements.extend(std::iter::repeat_n(one_mb.as_str(), large_mb() as usize / 2));
    statements.push("COMMIT");
    fixture.source.run(&statements).await?;
    // Once it is applied, the event is the fingerprint of the source, so the next owner reads it again.
    let applied = |field: &str| format!("JSON_VALUE(position_proof, '$.applied.{field}')");
    let size = format!("{} - {}", applied("end"), applied("begin"));
    fixture
        .target
        .wait_for_row(&format!("SELECT 1 FROM dm_meta.{TASK}_checkpoint WHERE {size} > 80e6"))
        .await?;
    let grown = peak_memory(&mut fixture)? - idle;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.source.run(&["INSERT INTO shop.b (v) VALUES ('last')"]).await?;
    fixture.wait_caught_up().await?;
    if is_relayed {
        wait_for_relay_caught_up(&fixture, &leader).await?;
        let log = std::fs::read_to_string(fixture.log_path())?;
        assert!(
            !log.contains("restarting the relay log") && !log.contains("cannot read the relay log"),
            "{log}"
        );
    }
    let again = peak_memory(&mut fixture)?.saturating_sub(idle);
    println!(
        "{} MB compressed: {} MiB more, and {} MiB after a restart",
        large_mb() / 2,
        grown >> 20,
        again >> 20
    );
    assert!(grown.max(again) < MAX_MEMORY_GROWTH, "memory grew by {grown} and {again} bytes");
    assert_same_rows(&fixture, SUMS, SUMS).await
}

/// The spool is limited to 1 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn rows_of_excluded_tables_are_not_spooled_and_a_full_spool_pauses_the_task() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture.worker().kill9()?;
    fixture.arguments = &["--spool-limit-mb", "1"];
    fixture.start_worker()?;
    fixture.set_rules(
        "    block-allow-list: l\n",
        "block-allow-list:\n  l:\n    ignore-tables:\n      - db-name: shop\n        tbl-name: ignored\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let ignored = TABLE.replace("shop.b", "shop.ignored");
    fixture.source.run(&["CREATE DATABASE shop", TABLE, &ignored]).await?;
    commit_large_transaction(&fixture, &[], "shop.ignored", 48).await?;
    fixture.wait_caught_up().await?;
    commit_large_transaction(&fixture, &[], "shop.b", 32).await?;
    let stopped = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(stopped.errors[0].code, 51030, "{stopped:?}");
    assert!(!stopped.errors[0].workaround.contains("binlog skip"), "{stopped:?}");
    assert!(stopped.errors[0].message.contains("1 MiB are allowed"), "{stopped:?}");
    assert_eq!(count_target_rows(&fixture).await?, 0);
    // Restart the worker with the default spool limit.
    fixture.worker().kill9()?;
    drop(leader);
    fixture.arguments = &[];
    fixture.start_worker()?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, SUMS, SUMS).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_rows_that_each_fit_into_a_packet_are_applied() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.target.run(&["SET GLOBAL max_allowed_packet = 4194304"]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT)",
            "BEGIN",
            "INSERT INTO shop.t VALUES (1, REPEAT('x', 1900000))",
            "INSERT INTO shop.t VALUES (2, REPEAT('y', 2300000))",
            "COMMIT",
            "INSERT INTO shop.t VALUES (3, REPEAT('x', 1900000)), (4, REPEAT('y', 2300000))",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id, MD5(v) FROM shop.t", "SELECT id, MD5(v) FROM shop.t").await
}

mod smoke {
    use super::*;

    /// Rows that were rolled back to a savepoint remain in the binlog if the transaction has created a temporary
    /// table.
    #[tokio::test(flavor = "multi_thread")]
    async fn rolled_back_rows_of_a_large_transaction_are_not_applied() -> Result<()> {
        let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(&["CREATE DATABASE shop", TABLE]).await?;
        let mut conn = fixture.source.conn().await?;
        let many = |from: u32, to: u32| {
            format!(
                "INSERT INTO shop.b (id, v) SELECT seq, REPEAT(SHA2(seq, 512), 63) FROM shop.seq_{from}_to_{to}"
            )
        };
        for sql in [
            "BEGIN",
            &many(1, 4000),
            "CREATE TEMPORARY TABLE shop.tmp (a INT)",
            "SAVEPOINT s",
            &many(4001, 9000),
            "ROLLBACK TO SAVEPOINT s",
            &many(5000, 6000),
            "SAVEPOINT t",
            &many(7000, 7001),
            "ROLLBACK TO SAVEPOINT s",
            &many(8000, 8999),
            "COMMIT",
        ] {
            conn.query_drop(sql).await?;
        }
        let logged: Vec<mysql_async::Row> = conn.query("SHOW BINLOG EVENTS LIMIT 100000").await?;
        let info = |row: &mysql_async::Row| row.get::<String, _>("Info").unwrap_or_default();
        assert!(
            logged.iter().any(|row| info(row).contains("ROLLBACK TO")),
            "the server did not log the rolled-back rows"
        );
        conn.disconnect().await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, SUMS, SUMS).await?;
        assert_eq!(count_target_rows(&fixture).await?, 5000);
        // The report is up to a second old.
        wait_until(LARGE_TRANSACTION_TIMEOUT, "the spool to be empty", || async {
            Ok(leader.reports.borrow().sources[0].subtasks[0]
                .sync
                .as_ref()
                .is_some_and(|s| s.spool_bytes == 0))
        })
        .await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_large_transaction_killed_in_the_middle() -> Result<()> {
        killed_in_the_middle(Flavor::MariaDb, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_large_compressed_transaction_killed_in_the_middle() -> Result<()> {
        killed_in_the_middle(Flavor::MySql, true).await
    }
}
