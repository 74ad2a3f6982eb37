//! A prepared XA transaction is held, across restarts, until the source commits it or rolls it back.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::Flavor;
use mysql_async::{Conn, prelude::Queryable};

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows},
    leader::Leader,
};

pub(crate) const XA_TIMEOUT: Duration = Duration::from_secs(30);

/// Prepares an XA transaction on the source and disconnects without committing it.
pub(crate) async fn prepare_xa(fixture: &WorkerFixture, xid: &str, statements: &[&str]) -> Result<()> {
    let mut conn = fixture.source.conn().await?;
    run_statements(&mut conn, &[&format!("XA START {xid}")]).await?;
    run_statements(&mut conn, statements).await?;
    run_statements(&mut conn, &[&format!("XA END {xid}"), &format!("XA PREPARE {xid}")]).await?;
    conn.disconnect().await?;
    Ok(())
}

async fn run_statements(conn: &mut Conn, statements: &[&str]) -> Result<()> {
    for sql in statements {
        conn.query_drop(*sql).await.with_context(|| (*sql).to_owned())?;
    }
    Ok(())
}

/// Runs XA COMMIT or XA ROLLBACK on a new connection. Retries, because the server may still be closing the
/// preparing connection.
pub(crate) async fn finish_xa(fixture: &WorkerFixture, sql: &str) -> Result<()> {
    dm_tests::wait_until(XA_TIMEOUT, sql, || async {
        let mut conn = fixture.source.conn().await?;
        let done = conn.query_drop(sql).await;
        conn.disconnect().await?;
        Ok(done.is_ok())
    })
    .await
}

/// Waits until the reported list of undecided XA transactions contains `wanted`, or is empty if `wanted` is
/// empty.
pub(crate) async fn wait_for_undecided_xa(leader: &Leader, wanted: &str) -> Result<()> {
    let what = format!("the status shows {wanted:?}");
    let report = leader.wait_for_subtask(&what, XA_TIMEOUT, |s| {
        s.sync.as_ref().is_some_and(|p| match wanted {
            "" => p.undecided_xa.is_empty(),
            _ => p.undecided_xa.contains(wanted),
        })
    });
    report.await.map(drop)
}

const KEYED: &str = "SELECT * FROM shop.k";
const KEYLESS: &str = "SELECT * FROM shop.n";

/// Prepares transactions, restarts the worker several times, then commits or rolls them back. A keyless table
/// reveals rows that are applied twice.
async fn decided_after_restarts(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    let mut leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.n (v INT)",
            "INSERT INTO shop.k VALUES (1, 1), (2, 2)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    prepare_xa(
        &fixture,
        "'one','b',7",
        &["UPDATE shop.k SET v = 10 WHERE id = 1", "INSERT INTO shop.n VALUES (1), (1)"],
    )
    .await?;
    prepare_xa(&fixture, "'two'", &["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    fixture
        .source
        .run(&["INSERT INTO shop.n VALUES (3), (3)", "UPDATE shop.k SET v = 20 WHERE id = 2"])
        .await?;
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, "X'6f6e65',X'62',7").await?;
    wait_for_undecided_xa(&leader, "X'74776f',X'',1").await?;
    assert_eq!(fixture.target.rows(KEYLESS).await?.len(), 2);
    for epoch in 2..4 {
        fixture.worker().kill9()?;
        drop(leader);
        fixture.start_worker()?;
        leader = fixture.start_sync(epoch, epoch, MetaStage::MetaCreated).await?;
        fixture.source.run(&["INSERT INTO shop.n VALUES (4), (4)"]).await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
        wait_for_undecided_xa(&leader, "X'6f6e65',X'62',7").await?;
    }
    finish_xa(&fixture, "XA ROLLBACK 'two'").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (5), (5)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
    finish_xa(&fixture, "XA COMMIT 'one','b',7").await?;
    // Change the same row after the commit.
    fixture.source.run(&["UPDATE shop.k SET v = v + 1 WHERE id = 1"]).await?;
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, "").await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert!(
        fixture.target.rows(KEYED).await?.contains(&"Int(1), Int(11)".to_owned()) || {
            // The text protocol returns numbers as strings.
            fixture.target.rows(KEYED).await?.contains(&"'1', '11'".to_owned())
        }
    );
    // All transactions are in the executed set, so nothing is read or applied again.
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    prepare_xa(&fixture, "'three'", &["INSERT INTO shop.n VALUES (6)", "DELETE FROM shop.k WHERE id = 2"])
        .await?;
    finish_xa(&fixture, "XA COMMIT 'three'").await?;
    let mut conn = fixture.source.conn().await?;
    run_statements(
        &mut conn,
        &["XA START 'four'", "INSERT INTO shop.n VALUES (7)", "XA END 'four'", "XA COMMIT 'four' ONE PHASE"],
    )
    .await?;
    // A transaction that is rolled back before XA PREPARE is not in the binlog.
    run_statements(
        &mut conn,
        &["XA START 'five'", "INSERT INTO shop.n VALUES (8)", "XA END 'five'", "XA ROLLBACK 'five'"],
    )
    .await?;
    // This transaction changes no rows.
    run_statements(
        &mut conn,
        &["XA START 'six'", "SELECT * FROM shop.k", "XA END 'six'", "XA PREPARE 'six'", "XA COMMIT 'six'"],
    )
    .await?;
    conn.disconnect().await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.start_sync(9, 9, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
    let report = leader.wait_for_subtask("the task runs", XA_TIMEOUT, |s| s.sync.is_some()).await?;
    assert!(report.errors.is_empty(), "{report:?}");
    assert_eq!(report.sync.unwrap().rows_missed, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_xa_decided_after_restarts() -> Result<()> {
    decided_after_restarts(Flavor::MySql, true).await
}

/// A large prepared transaction is spooled to disk, and the worker is killed while applying its parts.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_xa_transaction_is_killed_in_the_middle_of_its_parts() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.b (v VARCHAR(9000) CHARACTER SET latin1)"])
        .await?;
    let insert = "INSERT INTO shop.b SELECT REPEAT(SHA2(seq, 512), 63) FROM shop.seq_1_to_12000";
    prepare_xa(&fixture, "'large'", &[insert]).await?;
    fixture.wait_caught_up().await?;
    let held = leader.wait_for_subtask("the transaction is spooled to disk", XA_TIMEOUT, |s| {
        s.sync.as_ref().is_some_and(|p| p.spool_bytes > 64 << 20)
    });
    held.await?;
    finish_xa(&fixture, "XA COMMIT 'large'").await?;
    let count = || async {
        let mut conn = fixture.target.conn().await?;
        let count: Option<u64> = conn.query_first("SELECT COUNT(*) FROM shop.b").await?;
        conn.disconnect().await?;
        anyhow::Ok(count.unwrap_or(0))
    };
    dm_tests::wait_until(XA_TIMEOUT, "the first part", || async { Ok(count().await? > 0) }).await?;
    let applied = count().await?;
    fixture.worker().kill9()?;
    drop(leader);
    assert!(applied < 12_000, "the worker was killed too late");
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    let sums = "SELECT COUNT(*), SUM(CRC32(v)) FROM shop.b";
    assert_same_rows(&fixture, sums, sums).await?;
    wait_for_undecided_xa(&leader, "").await?;
    leader
        .wait_for_subtask("the spool is empty", XA_TIMEOUT, |s| {
            s.sync.as_ref().is_some_and(|p| p.spool_bytes == 0)
        })
        .await?;
    Ok(())
}

/// The task has never read the transaction's rows, so only the operator may skip its commit.
#[tokio::test(flavor = "multi_thread")]
async fn committing_a_transaction_prepared_before_the_start_stops_the_task() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (v INT)"]).await?;
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (v INT)"]).await?;
    prepare_xa(&fixture, "'early'", &["INSERT INTO shop.n VALUES (1)"]).await?;
    prepare_xa(&fixture, "'gone'", &["INSERT INTO shop.n VALUES (2)"]).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    finish_xa(&fixture, "XA ROLLBACK 'gone'").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (3)"]).await?;
    fixture.wait_caught_up().await?;
    finish_xa(&fixture, "XA COMMIT 'early'").await?;
    let stopped = leader.wait_for_stage(Stage::Paused).await?;
    let error = &stopped.errors[0];
    assert_eq!(error.code, 51031, "{error:?}");
    assert!(error.message.contains("X'6561726c79',X'',1"), "{error:?}");
    assert!(error.workaround.contains("dmctl binlog skip t1"), "{error:?}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_gtid_xa_decided_after_restarts() -> Result<()> {
        decided_after_restarts(Flavor::MariaDb, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_xa_decided_after_restarts() -> Result<()> {
        decided_after_restarts(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_position_xa_decided_after_restarts() -> Result<()> {
        decided_after_restarts(Flavor::MariaDb, false).await
    }
}
