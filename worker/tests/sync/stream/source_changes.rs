//! Sources that are reset, restored from a backup, purged, or switched to another GTID mode.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::Flavor;
use mysql_async::prelude::Queryable;

use crate::harness::{
    fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
    leader::Leader,
};

/// The number of rows inserted before the source changes.
const ROWS_BEFORE: i32 = 20;
const ROWS_AFTER: i32 = 60;

/// Waits until the task pauses with `code`, and returns the error's message, cause and workaround.
pub(crate) async fn wait_for_error_text(leader: &Leader, code: i32) -> Result<String> {
    let report = leader
        .wait_for_subtask(&format!("the task stops with {code}"), CATCH_UP_TIMEOUT, |s| {
            s.stage() == Stage::Paused && s.errors.iter().any(|e| e.code == code)
        })
        .await?;
    let error = &report.errors[0];
    Ok(format!("{} {} {}", error.message, error.raw_cause, error.workaround))
}

pub(crate) async fn insert_rows(fixture: &WorkerFixture, from: i32, to: i32) -> Result<()> {
    let mut conn = fixture.source.conn().await?;
    for id in from..to {
        conn.query_drop(format!("INSERT INTO shop.t VALUES ({id}, 'row {id}')")).await?;
    }
    conn.disconnect().await?;
    Ok(())
}

/// Starts a task with the test switch `broken`, which may be empty, and waits until it has applied some rows.
async fn start_with_rows(
    source: Flavor,
    gtid: bool,
    broken: &'static str,
) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(source, Flavor::MariaDb, gtid).await?;
    if !broken.is_empty() {
        fixture.broken = broken;
        fixture.worker().kill9()?;
        fixture.start_worker()?;
    }
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(20))"])
        .await?;
    insert_rows(&fixture, 0, ROWS_BEFORE).await?;
    fixture.wait_caught_up().await?;
    Ok((fixture, leader))
}

/// Resets the source's binlog, writes more transactions than the task had applied, and resumes the task.
/// Returns the error text, or `None` if the task continued and lost rows.
async fn resume_after_reset(source: Flavor, gtid: bool, broken: &'static str) -> Result<Option<String>> {
    let (fixture, leader) = start_with_rows(source, gtid, broken).await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&[fixture.source.server().reset_binlog()]).await?;
    insert_rows(&fixture, 100, 100 + ROWS_AFTER).await?;
    fixture.resume(&leader).await?;
    if broken.is_empty() {
        return wait_for_error_text(&leader, 51008).await.map(Some);
    }
    insert_rows(&fixture, 500, 501).await?;
    dm_tests::wait_until(CATCH_UP_TIMEOUT, "the newest row on the target", || async {
        Ok(!fixture.target.rows("SELECT id FROM shop.t WHERE id = 500").await?.is_empty())
    })
    .await?;
    let missing = fixture.target.rows("SELECT id FROM shop.t WHERE id BETWEEN 100 AND 499").await?;
    assert!(missing.len() < ROWS_AFTER as usize, "{} rows: nothing was lost", missing.len());
    Ok(None)
}

async fn assert_reset_stops_task(source: Flavor, gtid: bool) -> Result<()> {
    let message = resume_after_reset(source, gtid, "").await?.context("the task continued")?;
    assert!(message.contains("binlog.000001") && message.contains("reset"), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reset_with_more_transactions_by_gtid() -> Result<()> {
    assert_reset_stops_task(Flavor::MySql, true).await
}

/// Resets the binlog while the task runs. The server keeps the stream open on the deleted file. Covers a new
/// file that is longer than the task's position, and one that is shorter.
async fn reset_while_running(source: Flavor, gtid: bool) -> Result<()> {
    for (after, code) in [(ROWS_AFTER, 51008), (1, if gtid { 51009 } else { 51008 })] {
        let (fixture, leader) = start_with_rows(source, gtid, "").await?;
        fixture.source.run(&[fixture.source.server().reset_binlog()]).await?;
        insert_rows(&fixture, 100, 100 + after).await?;
        wait_for_error_text(&leader, code).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_reset_under_a_running_task() -> Result<()> {
    reset_while_running(Flavor::MySql, true).await?;
    reset_while_running(Flavor::MySql, false).await
}

/// Negative control: without the source fingerprint, the task continues and loses rows.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_fingerprint_a_reset_is_undetected_and_loses_rows() -> Result<()> {
    for source in Flavor::ALL {
        assert_eq!(resume_after_reset(source, true, "reset_unseen").await?, None);
    }
    Ok(())
}

/// Restores an earlier copy of the source's data directory, and asserts that the task stops.
async fn assert_restore_stops_task(source: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_with_rows(source, gtid, "").await?;
    let copy = fixture.source.copy_datadir()?;
    insert_rows(&fixture, 100, 120).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    fixture.source.kill9()?;
    fixture.source.restore_datadir(&copy)?;
    fixture.source.restart().await?;
    fixture.resume(&leader).await?;
    // With GTIDs, the error names the missing transactions.
    let message = wait_for_error_text(&leader, if gtid { 51009 } else { 51008 }).await?;
    let name = match (gtid, source) {
        (true, Flavor::MariaDb) => format!("0-{}-", fixture.source.server_id()),
        (true, Flavor::MySql) => ":".to_owned(),
        (false, _) => "(binlog.000001, ".to_owned(),
    };
    assert!(message.contains(&name), "{message}");
    // New transactions reuse all the lost GTIDs and positions.
    fixture.pause(&leader).await?;
    insert_rows(&fixture, 200, 200 + ROWS_AFTER).await?;
    fixture.resume(&leader).await?;
    let message = wait_for_error_text(&leader, 51008).await?;
    assert!(message.contains("restored"), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_restored_from_a_copy_by_gtid() -> Result<()> {
    assert_restore_stops_task(Flavor::MariaDb, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_restored_from_a_copy_by_gtid() -> Result<()> {
    assert_restore_stops_task(Flavor::MySql, true).await
}

/// Rotates the binlog and purges the files before `new`. Retries, because the dump thread of a closed
/// connection may still have them open.
pub(crate) async fn rotate_and_purge(fixture: &WorkerFixture, new: &str) -> Result<()> {
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    dm_tests::wait_until(CATCH_UP_TIMEOUT, "the purge", || async {
        fixture.source.run(&[&format!("PURGE BINARY LOGS TO '{new}'")]).await?;
        Ok(fixture.source.rows("SHOW BINARY LOGS").await?.iter().all(|log| log.contains(new)))
    })
    .await
}

/// Purges required binlogs while the task is paused, and asserts that it stops on resuming.
async fn assert_purge_stops_task(source: Flavor, gtid: bool) -> Result<()> {
    let (fixture, leader) = start_with_rows(source, gtid, "").await?;
    fixture.pause(&leader).await?;
    // Purging a completely read file is harmless with GTIDs, but not with positions.
    rotate_and_purge(&fixture, "binlog.000002").await?;
    if gtid {
        insert_rows(&fixture, 100, 110).await?;
        fixture.resume(&leader).await?;
        leader.wait_for_stage(Stage::Running).await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
        fixture.pause(&leader).await?;
        insert_rows(&fixture, 200, 210).await?;
        rotate_and_purge(&fixture, "binlog.000003").await?;
    }
    fixture.resume(&leader).await?;
    let message = wait_for_error_text(&leader, 51009).await?;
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
    assert_purge_stops_task(Flavor::MariaDb, true).await?;
    assert_purge_stops_task(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_purged_binlogs_stop_the_task() -> Result<()> {
    assert_purge_stops_task(Flavor::MySql, true).await?;
    assert_purge_stops_task(Flavor::MySql, false).await
}

/// Asserts that disabling GTIDs stops a task that uses them, and that it resumes once they are enabled again.
async fn assert_disabled_gtids_stop_task(source: Flavor, off: &str, on: &str, code: i32) -> Result<()> {
    let (fixture, leader) = start_with_rows(source, true, "").await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&[off]).await?;
    fixture.resume(&leader).await?;
    let message = wait_for_error_text(&leader, code).await?;
    assert!(message.contains("=ON"), "{message}");
    fixture.pause(&leader).await?;
    fixture.source.run(&[on]).await?;
    insert_rows(&fixture, 100, 110).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn gtids_switched_off_stop_the_task() -> Result<()> {
    assert_disabled_gtids_stop_task(
        Flavor::MySql,
        "SET GLOBAL gtid_mode = ON_PERMISSIVE",
        "SET GLOBAL gtid_mode = ON",
        26007,
    )
    .await?;
    assert_disabled_gtids_stop_task(
        Flavor::MariaDb,
        "SET GLOBAL gtid_strict_mode = 0",
        "SET GLOBAL gtid_strict_mode = 1",
        51018,
    )
    .await
}

/// The task continues by position while and after GTIDs are enabled.
#[tokio::test(flavor = "multi_thread")]
async fn gtids_switched_on_change_nothing_for_a_running_task() -> Result<()> {
    for source in Flavor::ALL {
        let (fixture, leader) = start_with_rows(source, false, "").await?;
        fixture.pause(&leader).await?;
        insert_rows(&fixture, 100, 110).await?;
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
        insert_rows(&fixture, 200, 210).await?;
        fixture.resume(&leader).await?;
        if source == Flavor::MySql {
            // With `gtid_mode=ON`, MySQL does not send the older anonymous transactions.
            let message = wait_for_error_text(&leader, 36069).await?;
            assert!(message.contains("ON_PERMISSIVE"), "{message}");
            fixture.source.run(&["SET GLOBAL gtid_mode = ON_PERMISSIVE"]).await?;
            fixture.resume(&leader).await?;
            fixture.wait_caught_up().await?;
            fixture.source.run(&["SET GLOBAL gtid_mode = ON"]).await?;
            insert_rows(&fixture, 300, 310).await?;
        }
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
        let low = fixture.target.rows("SELECT executed FROM dm_meta.t1_checkpoint").await?;
        assert!(format!("{low:?}").contains("position="), "{low:?}");
        leader.wait_for_subtask("still runs", Duration::from_secs(20), |s| s.errors.is_empty()).await?;
    }
    Ok(())
}

/// With MariaDB's default `gtid_strict_mode=OFF`, `enable-gtid` uses GTIDs until a sequence number is out of
/// order.
#[tokio::test(flavor = "multi_thread")]
async fn gtids_without_strict_mode_are_used_until_they_are_out_of_order() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, false).await?;
    fixture.source_lines = "enable-gtid: true\n";
    let items = crate::harness::fixture::run_pre_check(&fixture).await?.items;
    assert!(items.iter().all(|item| item.state != "failure"), "{items:?}");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    let low = fixture.target.rows("SELECT executed FROM dm_meta.t1_checkpoint WHERE stream = 0").await?;
    assert!(!format!("{low:?}").contains("position="), "{low:?}");
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    fixture.source.run(&["SET gtid_seq_no = 1000", "INSERT INTO shop.t VALUES (2)"]).await?;
    fixture.wait_caught_up().await?;
    fixture.source.run(&["SET gtid_seq_no = 500", "INSERT INTO shop.t VALUES (3)"]).await?;
    leader
        .wait_for_subtask("the warning", CATCH_UP_TIMEOUT, |s| s.findings.iter().any(|f| f.code == 51145))
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_reset_with_more_transactions_by_gtid() -> Result<()> {
        assert_reset_stops_task(Flavor::MariaDb, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_reset_under_a_running_task() -> Result<()> {
        reset_while_running(Flavor::MariaDb, true).await?;
        reset_while_running(Flavor::MariaDb, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_reset_with_more_transactions_by_position() -> Result<()> {
        assert_reset_stops_task(Flavor::MariaDb, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_reset_with_more_transactions_by_position() -> Result<()> {
        assert_reset_stops_task(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_restored_from_a_copy_by_position() -> Result<()> {
        assert_restore_stops_task(Flavor::MariaDb, false).await
    }
}
