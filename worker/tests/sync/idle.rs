//! A source without changes: what the task needs of its binlogs moves on all the same.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    fixture::{WorkerFixture, same},
    leader::Leader,
    xa::{decide, prepare},
};

/// What a task that stands still may need at most until its place has moved on.
const HALF_A_MINUTE: Duration = Duration::from_secs(30);
const PLACE: &str = "SELECT CONCAT(binlog_name, ' ', (SELECT position_proof FROM dm_meta.t1_checkpoint WHERE stream = 0)) FROM \
     dm_meta.t1_syncer_checkpoint";

/// The source begins a file, and the target's checkpoint comes to it. Gives its name.
async fn rotate(fixture: &WorkerFixture) -> Result<String> {
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    let (file, _) = fixture.end().await?;
    wait_until(HALF_A_MINUTE, "the checkpoint is in the new file", || async {
        let mut conn = fixture.target.conn().await?;
        let place: Option<String> = conn.query_first(PLACE).await?;
        conn.disconnect().await?;
        Ok(place.is_some_and(|place| place.matches(&file).count() == 2))
    })
    .await?;
    Ok(file)
}

/// Removes the source's earlier binlogs. MariaDB keeps them, without a word, until its engines have no more use for them.
pub async fn purge_to(fixture: &WorkerFixture, file: &str) -> Result<()> {
    wait_until(HALF_A_MINUTE, "the binlogs are purged", || async {
        let mut conn = fixture.source.conn().await?;
        conn.query_drop(format!("PURGE BINARY LOGS TO '{file}'")).await?;
        let first: mysql_async::Row = conn.query_first("SHOW BINARY LOGS").await?.context("no binlog")?;
        conn.disconnect().await?;
        Ok(first.get::<String, _>(0).as_deref() == Some(file))
    })
    .await
}

async fn end_of(fixture: &WorkerFixture) -> Result<(String, u64)> {
    let mut conn = fixture.target.conn().await?;
    let row: mysql_async::Row = conn.query_first("SHOW MASTER STATUS").await?.context("no binlog")?;
    conn.disconnect().await?;
    Ok((row.get(0).context("file")?, row.get(1).context("pos")?))
}

/// While so many heartbeats of the source come, nothing is written at the target.
async fn writes_nothing(fixture: &WorkerFixture, leader: &Leader, heartbeats: u64) -> Result<()> {
    let events = |s: &dm_proto::worker::SubtaskReport| s.sync.as_ref().map_or(0, |p| p.total_events);
    let (before, end) =
        (leader.until("events", HALF_A_MINUTE, |s| events(s) > 0).await?, end_of(fixture).await?);
    leader.until("heartbeats", HALF_A_MINUTE, |s| events(s) >= events(&before) + heartbeats).await?;
    assert_eq!(end_of(fixture).await?, end, "an idle task writes");
    Ok(())
}

async fn purged(flavor: Flavor, gtid: bool, changed: bool) -> Result<()> {
    let options = DatabaseOptions { gtid, ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    let tables =
        ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (1)"];
    fixture.source.run(&tables).await?;
    fixture.load_first();
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    if changed {
        fixture.caught_up().await?;
    }
    let file = rotate(&fixture).await?;
    writes_nothing(&fixture, &leader, 4).await?;
    purge_to(&fixture, &file).await?;
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    leader.until("it goes on", HALF_A_MINUTE, |s| s.stage() == Stage::Running && s.unit == "Sync").await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT id FROM shop.t", "SELECT id FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_binlogs_of_a_mariadb_source_by_position() -> Result<()> {
    purged(Flavor::MariaDb, false, true).await?;
    purged(Flavor::MariaDb, false, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_binlogs_of_a_mariadb_source_by_gtid() -> Result<()> {
    purged(Flavor::MariaDb, true, true).await?;
    purged(Flavor::MariaDb, true, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_binlogs_of_a_mysql_source_by_position() -> Result<()> {
    purged(Flavor::MySql, false, true).await?;
    purged(Flavor::MySql, false, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_binlogs_of_a_mysql_source_by_gtid() -> Result<()> {
    purged(Flavor::MySql, true, true).await?;
    purged(Flavor::MySql, true, false).await
}

/// The last thing in the binlog waits for its decision: the task still needs it, whatever files come after it.
async fn prepared(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture.caught_up().await?;
    prepare(&fixture, "'a'", &["INSERT INTO shop.t VALUES (1), (2)"]).await?;
    let waits = |s: &dm_proto::worker::SubtaskReport| {
        s.sync.as_ref().is_some_and(|p| !p.undecided_xa.is_empty() && p.synced)
    };
    let seen = leader.until("it is held", HALF_A_MINUTE, waits).await?;
    let events = seen.sync.map_or(0, |p| p.total_events);
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    let later =
        |s: &dm_proto::worker::SubtaskReport| s.sync.as_ref().is_some_and(|p| p.total_events > events + 6);
    leader.until("heartbeats of the next file", HALF_A_MINUTE, later).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let _leader = fixture.sync(2, 2, MetaStage::MetaCreated).await?;
    decide(&fixture, "XA COMMIT 'a'").await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT id FROM shop.t", "SELECT id FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_is_needed_on() -> Result<()> {
    for (flavor, gtid) in [(Flavor::MariaDb, false), (Flavor::MySql, false), (Flavor::MySql, true)] {
        prepared(flavor, gtid).await?;
    }
    Ok(())
}
