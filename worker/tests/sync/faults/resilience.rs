//! Replication survives server restarts, takeovers and large transactions.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::harness::{
    fixture::{CLUSTER, WorkerFixture, assert_same_rows},
    leader::Leader,
};

const CHECKSUM_B: &str = "SELECT COUNT(*), SUM(id), SUM(CRC32(v)), SUM(n) FROM shop.b";

#[tokio::test(flavor = "multi_thread")]
async fn a_previous_owner_that_still_runs_is_fenced() -> Result<()> {
    let (mut fixture, first) = WorkerFixture::start_replicating().await?;
    // The first worker is not told about the takeover, so the source has two owners.
    let address = fixture.start_second()?;
    let second = Leader::open(&address, "w2", CLUSTER, 1).await?;
    second.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    second
        .wait_for_subtask("the second worker runs", Duration::from_secs(30), |s| {
            s.unit == "Sync" && s.stage() == Stage::Running
        })
        .await?;
    fixture
        .source
        .run(&["INSERT INTO shop.n VALUES (2), (2)", "DELETE FROM shop.n WHERE v = 1 LIMIT 1"])
        .await?;
    let fenced = first
        .wait_for_subtask("the first worker is fenced", Duration::from_secs(30), |s| s.epoch_found == 2)
        .await?;
    assert_eq!(fenced.errors[0].code, 51001, "{fenced:?}");
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    let alive = second
        .wait_for_subtask("the second worker still runs", Duration::from_secs(5), |s| {
            s.stage() == Stage::Running
        })
        .await?;
    assert!(alive.errors.is_empty(), "{alive:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_owner_reports_paused_only_after_fencing_the_previous_owner() -> Result<()> {
    let (mut fixture, first) = WorkerFixture::start_replicating().await?;
    // The first worker has lost the masters but not the databases. The task is paused and the source is
    // reassigned.
    let address = fixture.start_second()?;
    let second = Leader::open(&address, "w2", CLUSTER, 1).await?;
    let mut paused = fixture.bound_sources(2, MetaStage::MetaCreated);
    paused[0].subtasks[0].set_desired(Stage::Paused);
    second.assign(paused).await?;
    let report = second.wait_for_stage(Stage::Paused).await?;
    assert!(report.errors.is_empty() && report.released, "{report:?}");
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    first
        .wait_for_subtask("the first worker is fenced", Duration::from_secs(30), |s| s.epoch_found == 2)
        .await?;
    let count = "SELECT COUNT(*) FROM shop.n";
    let row_count: Option<u64> = fixture.target.conn().await?.query_first(count).await?;
    assert_eq!(row_count, Some(2), "rows were written after the pause was reported");
    fixture.resume(&second).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_resumes_after_server_restarts() -> Result<()> {
    let (mut fixture, leader) = WorkerFixture::start_replicating().await?;
    fixture.target.stop().await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    leader
        .wait_for_subtask("the error is reported", Duration::from_secs(30), |s| !s.errors.is_empty())
        .await?;
    let source_error = || leader.reports.borrow().sources[0].error.clone();
    assert_eq!(source_error(), None, "a target failure must not cause the source to be reassigned");
    fixture.target.restart().await?;
    fixture.wait_caught_up().await?;
    fixture.source.stop().await?;
    leader
        .wait_for_subtask("the error is reported", Duration::from_secs(30), |s| !s.errors.is_empty())
        .await?;
    assert!(source_error().is_some_and(|e| e.scope == "upstream"), "{:?}", source_error());
    fixture.source.restart().await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (3)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    leader
        .wait_for_subtask("the task runs without an error", Duration::from_secs(30), |s| {
            s.errors.is_empty() && s.stage() == Stage::Running && s.unit == "Sync"
        })
        .await?;
    assert_eq!(source_error(), None);
    Ok(())
}

/// With `check-enable: false` the task is not resumed automatically, but another worker may be able to reach
/// the source.
#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_source_is_reported_while_its_task_is_paused() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source_lines = "enable-relay: false\nchecker: {check-enable: false}\n";
    let leader = fixture.replicate_keyless_table().await?;
    fixture.source.stop().await?;
    leader
        .wait_for_subtask("the task is paused with an error", Duration::from_secs(60), |s| {
            s.stage() == Stage::Paused && !s.errors.is_empty()
        })
        .await?;
    let source_error = leader.reports.borrow().sources[0].error.clone();
    assert!(source_error.as_ref().is_some_and(|e| e.scope == "upstream"), "{source_error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transactions_and_long_backlogs() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.b (id INT PRIMARY KEY, v VARCHAR(400), n INT, KEY (n))",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.b SELECT seq, REPEAT(CHAR(65 + seq % 26), 300), seq FROM shop.seq_1_to_60000",
            "UPDATE shop.b SET n = n + 1 WHERE id % 3 = 0",
            "DELETE FROM shop.b WHERE id % 7 = 0",
            "CREATE PROCEDURE shop.fill() BEGIN FOR i IN 1..5000 DO INSERT INTO shop.b VALUES (100000 + i, 'x', i); END FOR; END",
            "CALL shop.fill()",
        ])
        .await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, CHECKSUM_B, CHECKSUM_B).await?;
    let report = leader.reports.borrow().clone();
    let progress = report.sources[0].subtasks[0].sync.clone().unwrap();
    assert_eq!(progress.rows_missed, 0, "{progress:?}");
    Ok(())
}

/// The connection that reads table definitions can stay idle for longer than the source allows.
#[tokio::test(flavor = "multi_thread")]
async fn the_stream_continues_when_the_source_closes_an_idle_connection() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let tables = ["CREATE DATABASE shop", "CREATE TABLE shop.a (v INT)", "CREATE TABLE shop.b (v INT)"];
    fixture.source.run(&tables).await?;
    fixture.target.run(&tables).await?;
    fixture.mark_start().await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.a VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    let dumps = "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Binlog Dump'";
    // The connections that searched for the start position may still be closing.
    wait_until(Duration::from_secs(30), "one stream", || async {
        Ok(fixture.source.rows(dumps).await?.len() == 1)
    })
    .await?;
    let stream = fixture.source.rows(dumps).await?;
    let mut conn = fixture.source.conn().await?;
    let idle: Vec<u64> =
        conn.query("SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Sleep'").await?;
    assert!(!idle.is_empty(), "no connection is kept");
    for id in idle {
        // A connection of the test may just have closed.
        conn.query_drop(format!("KILL {id}")).await.ok();
    }
    conn.disconnect().await?;
    fixture.source.run(&["INSERT INTO shop.b VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.source.rows(dumps).await?, stream, "the stream was restarted");
    Ok(())
}
