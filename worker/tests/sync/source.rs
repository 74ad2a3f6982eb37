//! Sources that are reset, restored from a backup, purged, or switched to another GTID mode.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::Flavor;
use mysql_async::prelude::Queryable;

use crate::{
    fixture::{CAUGHT_UP, WorkerFixture, rows, same},
    leader::Leader,
};

/// The number of rows inserted before the source changes.
const BEFORE: i32 = 20;
const AFTER: i32 = 60;

/// Waits until the task pauses with `code`, and returns the error's message, cause and workaround.
pub async fn stops(leader: &Leader, code: i32) -> Result<String> {
    let report = leader
        .until(&format!("the task stops with {code}"), CAUGHT_UP, |s| {
            s.stage() == Stage::Paused && s.errors.iter().any(|e| e.code == code)
        })
        .await?;
    let error = &report.errors[0];
    Ok(format!("{} {} {}", error.message, error.raw_cause, error.workaround))
}

pub async fn insert(fixture: &WorkerFixture, from: i32, to: i32) -> Result<()> {
    let mut conn = fixture.source.conn().await?;
    for id in from..to {
        conn.query_drop(format!("INSERT INTO shop.t VALUES ({id}, 'row {id}')")).await?;
    }
    conn.disconnect().await?;
    Ok(())
}

/// Starts a task with the test switch `broken`, which may be empty, and waits until it has applied some rows.
async fn followed(source: Flavor, gtid: bool, broken: &'static str) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(source, Flavor::MariaDb, gtid).await?;
    if !broken.is_empty() {
        fixture.broken = broken;
        fixture.worker().kill9()?;
        fixture.start_worker()?;
    }
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(20))"])
        .await?;
    insert(&fixture, 0, BEFORE).await?;
    fixture.caught_up().await?;
    Ok((fixture, leader))
}

/// Resets the source's binlog, writes more transactions than the task had applied, and resumes the task.
/// Returns the error text, or `None` if the task continued and lost rows.
async fn after_reset(source: Flavor, gtid: bool, broken: &'static str) -> Result<Option<String>> {
    let (fixture, leader) = followed(source, gtid, broken).await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&[fixture.source.server().reset_binlog()]).await?;
    insert(&fixture, 100, 100 + AFTER).await?;
    fixture.resume(&leader).await?;
    if broken.is_empty() {
        return stops(&leader, 51008).await.map(Some);
    }
    insert(&fixture, 500, 501).await?;
    dm_tests::wait_until(CAUGHT_UP, "the newest row on the target", || async {
        Ok(!rows(&fixture.target, "SELECT id FROM shop.t WHERE id = 500").await?.is_empty())
    })
    .await?;
    let missing = rows(&fixture.target, "SELECT id FROM shop.t WHERE id BETWEEN 100 AND 499").await?;
    assert!(missing.len() < AFTER as usize, "{} rows: nothing was lost", missing.len());
    Ok(None)
}

async fn reset_stops(source: Flavor, gtid: bool) -> Result<()> {
    let message = after_reset(source, gtid, "").await?.context("the task continued")?;
    assert!(message.contains("binlog.000001") && message.contains("reset"), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_reset_with_more_transactions_by_gtid() -> Result<()> {
    reset_stops(Flavor::MariaDb, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_reset_with_more_transactions_by_position() -> Result<()> {
    reset_stops(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reset_with_more_transactions_by_gtid() -> Result<()> {
    reset_stops(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reset_with_more_transactions_by_position() -> Result<()> {
    reset_stops(Flavor::MySql, false).await
}

/// Resets the binlog while the task runs. The server keeps the stream open on the deleted file. Covers a new
/// file that is longer than the task's position, and one that is shorter.
async fn reset_while_running(source: Flavor, gtid: bool) -> Result<()> {
    for (after, code) in [(AFTER, 51008), (1, if gtid { 51009 } else { 51008 })] {
        let (fixture, leader) = followed(source, gtid, "").await?;
        fixture.source.run(&[fixture.source.server().reset_binlog()]).await?;
        insert(&fixture, 100, 100 + after).await?;
        stops(&leader, code).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_reset_under_a_running_task() -> Result<()> {
    reset_while_running(Flavor::MariaDb, true).await?;
    reset_while_running(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reset_under_a_running_task() -> Result<()> {
    reset_while_running(Flavor::MySql, true).await?;
    reset_while_running(Flavor::MySql, false).await
}

/// Negative control: without the source fingerprint, the task continues and loses rows.
#[cfg(feature = "test-switches")]
#[tokio::test(flavor = "multi_thread")]
async fn without_the_fingerprint_a_reset_is_undetected_and_loses_rows() -> Result<()> {
    for source in Flavor::ALL {
        assert_eq!(after_reset(source, true, "reset_unseen").await?, None);
    }
    Ok(())
}

/// Restores an earlier copy of the source's data directory, and asserts that the task stops.
async fn restored_stops(source: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = followed(source, gtid, "").await?;
    let copy = fixture.source.copy_datadir()?;
    insert(&fixture, 100, 120).await?;
    fixture.caught_up().await?;
    fixture.pause(&leader).await?;
    fixture.source.kill9()?;
    fixture.source.restore_datadir(&copy)?;
    fixture.source.restart().await?;
    fixture.resume(&leader).await?;
    // With GTIDs, the error names the missing transactions.
    let message = stops(&leader, if gtid { 51009 } else { 51008 }).await?;
    let name = match (gtid, source) {
        (true, Flavor::MariaDb) => format!("0-{}-", fixture.source.server_id()),
        (true, Flavor::MySql) => ":".to_owned(),
        (false, _) => "(binlog.000001, ".to_owned(),
    };
    assert!(message.contains(&name), "{message}");
    // New transactions reuse all the lost GTIDs and positions.
    fixture.pause(&leader).await?;
    insert(&fixture, 200, 200 + AFTER).await?;
    fixture.resume(&leader).await?;
    let message = stops(&leader, 51008).await?;
    assert!(message.contains("restored"), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_restored_from_a_copy_by_gtid() -> Result<()> {
    restored_stops(Flavor::MariaDb, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_restored_from_a_copy_by_gtid() -> Result<()> {
    restored_stops(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_restored_from_a_copy_by_position() -> Result<()> {
    restored_stops(Flavor::MariaDb, false).await
}

/// Rotates the binlog and purges the files before `new`. Retries, because the dump thread of a closed
/// connection may still have them open.
pub async fn purge(fixture: &WorkerFixture, new: &str) -> Result<()> {
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    dm_tests::wait_until(CAUGHT_UP, "the purge", || async {
        fixture.source.run(&[&format!("PURGE BINARY LOGS TO '{new}'")]).await?;
        Ok(rows(&fixture.source, "SHOW BINARY LOGS").await?.iter().all(|log| log.contains(new)))
    })
    .await
}

/// Purges required binlogs while the task is paused, and asserts that it stops on resuming.
async fn purged_stops(source: Flavor, gtid: bool) -> Result<()> {
    let (fixture, leader) = followed(source, gtid, "").await?;
    fixture.pause(&leader).await?;
    // Purging a completely read file is harmless with GTIDs, but not with positions.
    purge(&fixture, "binlog.000002").await?;
    if gtid {
        insert(&fixture, 100, 110).await?;
        fixture.resume(&leader).await?;
        leader.until_stage(Stage::Running).await?;
        fixture.caught_up().await?;
        same(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
        fixture.pause(&leader).await?;
        insert(&fixture, 200, 210).await?;
        purge(&fixture, "binlog.000003").await?;
    }
    fixture.resume(&leader).await?;
    let message = stops(&leader, 51009).await?;
    let position = match (gtid, source) {
        (false, _) => "(binlog.000001, ".to_owned(),
        (true, Flavor::MariaDb) => format!("0-{}-", fixture.source.server_id()),
        (true, Flavor::MySql) => ":1-".to_owned(),
    };
    assert!(message.contains(&position), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_purged_binlogs_stop_the_task() -> Result<()> {
    purged_stops(Flavor::MariaDb, true).await?;
    purged_stops(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_purged_binlogs_stop_the_task() -> Result<()> {
    purged_stops(Flavor::MySql, true).await?;
    purged_stops(Flavor::MySql, false).await
}

/// Asserts that disabling GTIDs stops a task that uses them, and that it resumes once they are enabled again.
async fn gtids_off(source: Flavor, off: &str, on: &str, code: i32) -> Result<()> {
    let (fixture, leader) = followed(source, true, "").await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&[off]).await?;
    fixture.resume(&leader).await?;
    let message = stops(&leader, code).await?;
    assert!(message.contains("=ON"), "{message}");
    fixture.pause(&leader).await?;
    fixture.source.run(&[on]).await?;
    insert(&fixture, 100, 110).await?;
    fixture.resume(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn gtids_switched_off_stop_the_task() -> Result<()> {
    gtids_off(Flavor::MySql, "SET GLOBAL gtid_mode = ON_PERMISSIVE", "SET GLOBAL gtid_mode = ON", 26007)
        .await?;
    gtids_off(Flavor::MariaDb, "SET GLOBAL gtid_strict_mode = 0", "SET GLOBAL gtid_strict_mode = 1", 51018)
        .await
}

/// The task continues by position while and after GTIDs are enabled.
#[tokio::test(flavor = "multi_thread")]
async fn gtids_switched_on_change_nothing_for_a_running_task() -> Result<()> {
    for source in Flavor::ALL {
        let (fixture, leader) = followed(source, false, "").await?;
        fixture.pause(&leader).await?;
        insert(&fixture, 100, 110).await?;
        let on: &[&str] = match source {
            Flavor::MariaDb => &["SET GLOBAL gtid_strict_mode = 1"],
            Flavor::MySql => &[
                "SET GLOBAL enforce_gtid_consistency = ON",
                "SET GLOBAL gtid_mode = OFF_PERMISSIVE",
                "SET GLOBAL gtid_mode = ON_PERMISSIVE",
                "SET GLOBAL gtid_mode = ON",
            ],
        };
        fixture.source.run(on).await?;
        insert(&fixture, 200, 210).await?;
        fixture.resume(&leader).await?;
        if source == Flavor::MySql {
            // With `gtid_mode=ON`, MySQL does not send the older anonymous transactions.
            let message = stops(&leader, 36069).await?;
            assert!(message.contains("ON_PERMISSIVE"), "{message}");
            fixture.source.run(&["SET GLOBAL gtid_mode = ON_PERMISSIVE"]).await?;
            fixture.resume(&leader).await?;
            fixture.caught_up().await?;
            fixture.source.run(&["SET GLOBAL gtid_mode = ON"]).await?;
            insert(&fixture, 300, 310).await?;
        }
        fixture.caught_up().await?;
        same(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
        let low = rows(&fixture.target, "SELECT executed FROM dm_meta.t1_checkpoint").await?;
        assert!(format!("{low:?}").contains("position="), "{low:?}");
        leader.until("still runs", Duration::from_secs(20), |s| s.errors.is_empty()).await?;
    }
    Ok(())
}

/// With MariaDB's default `gtid_strict_mode=OFF`, `enable-gtid` uses GTIDs until a sequence number is out of
/// order.
#[tokio::test(flavor = "multi_thread")]
async fn gtids_without_strict_mode_are_used_until_they_are_out_of_order() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, false).await?;
    fixture.source_lines = "enable-gtid: true\n";
    let items = crate::fixture::checked(&fixture).await?.items;
    assert!(items.iter().all(|item| item.state != "failure"), "{items:?}");
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
    fixture.caught_up().await?;
    let low = rows(&fixture.target, "SELECT executed FROM dm_meta.t1_checkpoint WHERE stream = 0").await?;
    assert!(!format!("{low:?}").contains("position="), "{low:?}");
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    fixture.source.run(&["SET gtid_seq_no = 1000", "INSERT INTO shop.t VALUES (2)"]).await?;
    fixture.caught_up().await?;
    fixture.source.run(&["SET gtid_seq_no = 500", "INSERT INTO shop.t VALUES (3)"]).await?;
    let message = stops(&leader, 51042).await?;
    for part in ["-500 after 0-", "enable-gtid: false", "binlog-pos: "] {
        assert!(message.contains(part), "{part}: {message}");
    }
    assert_eq!(rows(&fixture.target, "SELECT id FROM shop.t").await?.len(), 2);
    // Follow the workaround.
    let (_, position) = message.split_once("meta: {binlog-name: ").context("no position")?;
    let (position, _) = position.split_once('}').context("no position")?;
    fixture.start_at(&format!("({})", position.replace("binlog-pos: ", "")))?;
    fixture.source_lines = "";
    fixture.start_anew(&leader, 2, |s| s.remove_meta = true).await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}
