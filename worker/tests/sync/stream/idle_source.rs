//! The checkpoint follows each rotation, even if the source has no changes, so old binlog files can be purged.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    harness::{
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    rows::xa::{finish_xa, prepare_xa},
};

/// The longest time that an idle task may take to advance its checkpoint.
const TIMEOUT: Duration = Duration::from_secs(30);
const CHECKPOINT_FILES_QUERY: &str = "SELECT CONCAT(binlog_name, ' ', (SELECT position_proof FROM dm_meta.t1_checkpoint WHERE stream = 0)) FROM \
     dm_meta.t1_syncer_checkpoint";

/// Rotates the source's binlog and waits until the checkpoint is in the new file. Returns the file's name.
async fn rotate_binlog(fixture: &WorkerFixture) -> Result<String> {
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    let (file, _) = fixture.binlog_end().await?;
    wait_until(TIMEOUT, "the checkpoint is in the new file", || async {
        let mut conn = fixture.target.conn().await?;
        let files: Option<String> = conn.query_first(CHECKPOINT_FILES_QUERY).await?;
        conn.disconnect().await?;
        Ok(files.is_some_and(|files| files.starts_with(&file) && files.matches(&file).count() >= 2))
    })
    .await?;
    Ok(file)
}

/// Purges the source's binlog files before `file`. Retries, because MariaDB silently keeps files that its
/// engines still need.
pub(super) async fn purge_to(fixture: &WorkerFixture, file: &str) -> Result<()> {
    wait_until(TIMEOUT, "the binlogs are purged", || async {
        let mut conn = fixture.source.conn().await?;
        conn.query_drop(format!("PURGE BINARY LOGS TO '{file}'")).await?;
        let first: mysql_async::Row = conn.query_first("SHOW BINARY LOGS").await?.context("no binlog")?;
        conn.disconnect().await?;
        Ok(first.get::<String, _>(0).as_deref() == Some(file))
    })
    .await
}

async fn target_binlog_end(fixture: &WorkerFixture) -> Result<(String, u64)> {
    let mut conn = fixture.target.conn().await?;
    let row: mysql_async::Row = conn.query_first("SHOW MASTER STATUS").await?.context("no binlog")?;
    conn.disconnect().await?;
    Ok((row.get(0).context("file")?, row.get(1).context("pos")?))
}

/// Asserts that nothing is written to the target during this many heartbeats of the source.
async fn assert_no_target_writes(fixture: &WorkerFixture, leader: &Leader, heartbeats: u64) -> Result<()> {
    let events = |s: &dm_proto::worker::SubtaskReport| s.sync.as_ref().map_or(0, |p| p.total_events);
    let (before, end) = (
        leader.wait_for_subtask("events", TIMEOUT, |s| events(s) > 0).await?,
        target_binlog_end(fixture).await?,
    );
    leader.wait_for_subtask("heartbeats", TIMEOUT, |s| events(s) >= events(&before) + heartbeats).await?;
    assert_eq!(target_binlog_end(fixture).await?, end, "an idle task has written to the target");
    Ok(())
}

async fn resume_after_idle_purge(flavor: Flavor, gtid: bool, changed: bool) -> Result<()> {
    let options = DatabaseOptions { gtid, ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    let tables =
        ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (1)"];
    fixture.source.run(&tables).await?;
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    if changed {
        fixture.wait_caught_up().await?;
    }
    let file = rotate_binlog(&fixture).await?;
    assert_no_target_writes(&fixture, &leader, 4).await?;
    purge_to(&fixture, &file).await?;
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    leader
        .wait_for_subtask("the sync unit runs", TIMEOUT, |s| s.stage() == Stage::Running && s.unit == "Sync")
        .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id FROM shop.t", "SELECT id FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_binlogs_of_a_mariadb_source_by_position() -> Result<()> {
    resume_after_idle_purge(Flavor::MariaDb, false, true).await?;
    resume_after_idle_purge(Flavor::MariaDb, false, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_binlogs_of_a_mysql_source_by_gtid() -> Result<()> {
    resume_after_idle_purge(Flavor::MySql, true, true).await?;
    resume_after_idle_purge(Flavor::MySql, true, false).await
}

/// Kills the worker as soon as the first transaction of a new file is committed on the target, and purges the previous file.
async fn resume_after_purge_at_rotation(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture.wait_caught_up().await?;

    // The backlog keeps a heartbeat from moving the checkpoint into the new file.
    fixture.pause(&leader).await?;
    fixture.source.run(&["FLUSH BINARY LOGS", "INSERT INTO shop.t VALUES (1)"]).await?;
    let (file, _) = fixture.binlog_end().await?;
    fixture.hold_all("after_send")?;
    fixture.resume(&leader).await?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.t").await?;
    fixture.kill_at("after_send").await?;
    drop(leader);

    purge_to(&fixture, &file).await?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id FROM shop.t", "SELECT id FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_may_be_purged_as_soon_as_a_later_transaction_is_applied() -> Result<()> {
    for (flavor, gtid) in [(Flavor::MariaDb, false), (Flavor::MariaDb, true), (Flavor::MySql, false)] {
        let mode = if gtid { "GTID" } else { "position" };
        resume_after_purge_at_rotation(flavor, gtid)
            .await
            .with_context(|| format!("{flavor:?} by {mode}"))?;
    }
    Ok(())
}

/// Checks that the checkpoint does not advance past a prepared XA transaction when the binlog rotates.
async fn rotate_after_xa_prepare(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture.wait_caught_up().await?;
    prepare_xa(&fixture, "'a'", &["INSERT INTO shop.t VALUES (1), (2)"]).await?;
    let waits = |s: &dm_proto::worker::SubtaskReport| {
        s.sync.as_ref().is_some_and(|p| !p.undecided_xa.is_empty() && p.synced)
    };
    let seen = leader.wait_for_subtask("the prepared transaction is reported", TIMEOUT, waits).await?;
    let events = seen.sync.map_or(0, |p| p.total_events);
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    let later =
        |s: &dm_proto::worker::SubtaskReport| s.sync.as_ref().is_some_and(|p| p.total_events > events + 6);
    leader.wait_for_subtask("heartbeats of the next file", TIMEOUT, later).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    finish_xa(&fixture, "XA COMMIT 'a'").await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id FROM shop.t", "SELECT id FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoint_stays_before_a_prepared_transaction() -> Result<()> {
    for (flavor, gtid) in [(Flavor::MariaDb, false), (Flavor::MySql, false), (Flavor::MySql, true)] {
        rotate_after_xa_prepare(flavor, gtid).await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn purged_binlogs_of_a_mariadb_source_by_gtid() -> Result<()> {
        resume_after_idle_purge(Flavor::MariaDb, true, true).await?;
        resume_after_idle_purge(Flavor::MariaDb, true, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn purged_binlogs_of_a_mysql_source_by_position() -> Result<()> {
        resume_after_idle_purge(Flavor::MySql, false, true).await?;
        resume_after_idle_purge(Flavor::MySql, false, false).await
    }
}
