//! Servers go and come back, owners change, transactions are large.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    fixture::{CLUSTER, WorkerFixture, rows, same},
    leader::Leader,
};

const SAME_B: &str = "SELECT COUNT(*), SUM(id), SUM(CRC32(v)), SUM(n) FROM shop.b";

#[tokio::test(flavor = "multi_thread")]
async fn a_former_owner_that_still_runs_is_refused_and_does_not_fight() -> Result<()> {
    let (mut fixture, first) = WorkerFixture::following().await?;
    // The leader of the first knows nothing of this: two owners at once.
    let address = fixture.start_second()?;
    let second = Leader::open(&address, "w2", CLUSTER, 1).await?;
    second.assign(fixture.bound(2, MetaStage::MetaCreated)).await?;
    second
        .until("the second runs", Duration::from_secs(30), |s| {
            s.unit == "Sync" && s.stage() == Stage::Running
        })
        .await?;
    fixture
        .source
        .run(&["INSERT INTO shop.n VALUES (2), (2)", "DELETE FROM shop.n WHERE v = 1 LIMIT 1"])
        .await?;
    let fenced = first.until("the first is fenced", Duration::from_secs(30), |s| s.epoch_found == 2).await?;
    assert_eq!(fenced.errors[0].code, 51001, "{fenced:?}");
    fixture.caught_up().await?;
    same(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    let alive = second
        .until("the second still runs", Duration::from_secs(5), |s| s.stage() == Stage::Running)
        .await?;
    assert!(alive.errors.is_empty(), "{alive:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_owner_reports_paused_only_once_the_former_one_can_no_longer_write() -> Result<()> {
    let (mut fixture, first) = WorkerFixture::following().await?;
    // The first is cut off from the masters, not from the databases; the task is paused, and the source moves.
    let address = fixture.start_second()?;
    let second = Leader::open(&address, "w2", CLUSTER, 1).await?;
    let mut paused = fixture.bound(2, MetaStage::MetaCreated);
    paused[0].subtasks[0].set_desired(Stage::Paused);
    second.assign(paused).await?;
    let report = second.until_stage(Stage::Paused).await?;
    assert!(report.errors.is_empty() && report.released, "{report:?}");
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    first.until("the first is fenced", Duration::from_secs(30), |s| s.epoch_found == 2).await?;
    let count = "SELECT COUNT(*) FROM shop.n";
    let there: Option<u64> = fixture.target.conn().await?.query_first(count).await?;
    assert_eq!(there, Some(2), "written after the pause was reported");
    fixture.resume(&second).await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_restart_are_waited_for() -> Result<()> {
    let (mut fixture, leader) = WorkerFixture::following().await?;
    fixture.target.stop().await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    leader.until("the error shows", Duration::from_secs(30), |s| !s.errors.is_empty()).await?;
    let away = || leader.reports.borrow().sources[0].error.clone();
    assert_eq!(away(), None, "the source would be moved for the target's sake");
    fixture.target.restart().await?;
    fixture.caught_up().await?;
    fixture.source.stop().await?;
    leader.until("the error shows", Duration::from_secs(30), |s| !s.errors.is_empty()).await?;
    assert!(away().is_some_and(|e| e.scope == "upstream"), "{:?}", away());
    fixture.source.restart().await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (3)"]).await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    leader
        .until("it runs without an error", Duration::from_secs(30), |s| {
            s.errors.is_empty() && s.stage() == Stage::Running && s.unit == "Sync"
        })
        .await?;
    assert_eq!(away(), None);
    Ok(())
}

/// With `check-enable: false` a task does not go on by itself where it is; another worker may reach the source.
#[tokio::test(flavor = "multi_thread")]
async fn a_source_is_known_to_be_away_while_its_task_waits_for_a_person() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source_lines = "enable-relay: false\nchecker: {check-enable: false}\n";
    let leader = fixture.followed().await?;
    fixture.source.stop().await?;
    leader
        .until("a person is waited for", Duration::from_secs(60), |s| {
            s.stage() == Stage::Paused && !s.errors.is_empty()
        })
        .await?;
    let away = leader.reports.borrow().sources[0].error.clone();
    assert!(away.as_ref().is_some_and(|e| e.scope == "upstream"), "{away:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transactions_and_long_backlogs() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.b (id INT PRIMARY KEY, v VARCHAR(400), n INT, KEY (n))",
        ])
        .await?;
    fixture.caught_up().await?;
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
    fixture.caught_up().await?;
    same(&fixture, SAME_B, SAME_B).await?;
    let report = leader.reports.borrow().clone();
    let progress = report.sources[0].subtasks[0].sync.clone().unwrap();
    assert_eq!(progress.rows_missed, 0, "{progress:?}");
    Ok(())
}

/// Definitions are read over a connection that may not be needed for longer than the source keeps idle ones.
#[tokio::test(flavor = "multi_thread")]
async fn the_stream_goes_on_when_the_source_closes_an_idle_connection() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let tables = ["CREATE DATABASE shop", "CREATE TABLE shop.a (v INT)", "CREATE TABLE shop.b (v INT)"];
    fixture.source.run(&tables).await?;
    fixture.target.run(&tables).await?;
    fixture.mark_start().await?;
    let _leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.a VALUES (1)"]).await?;
    fixture.caught_up().await?;
    let dumps = "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Binlog Dump'";
    // Others, which have looked for its beginning, are being closed.
    wait_until(Duration::from_secs(30), "one stream", || async {
        Ok(rows(&fixture.source, dumps).await?.len() == 1)
    })
    .await?;
    let stream = rows(&fixture.source, dumps).await?;
    let mut conn = fixture.source.conn().await?;
    let idle: Vec<u64> =
        conn.query("SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Sleep'").await?;
    assert!(!idle.is_empty(), "no connection is kept");
    for id in idle {
        // One of ours may just be closing.
        conn.query_drop(format!("KILL {id}")).await.ok();
    }
    conn.disconnect().await?;
    fixture.source.run(&["INSERT INTO shop.b VALUES (1)"]).await?;
    fixture.caught_up().await?;
    assert_eq!(rows(&fixture.source, dumps).await?, stream, "the stream has begun anew");
    Ok(())
}
