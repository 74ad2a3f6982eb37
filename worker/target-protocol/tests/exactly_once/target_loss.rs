//! The target itself loses commits that it had acknowledged.

use std::time::Duration;

use dm_tests::{Database, DatabaseOptions, Flavor, Flush, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::history::History;
use crate::support::{Child, TEST_TIMEOUT, gtid_mode, prepare, read_tables};

const COUNT: u64 = 4000;

async fn wait_for_log_rows(db: &Database, more_than: u64) {
    wait_until(TEST_TIMEOUT, "some transactions to be applied", async || {
        let mut conn = db.conn().await?;
        let n: Option<u64> = conn.query_first("SELECT COUNT(*) FROM lossy.log").await?;
        Ok(n.unwrap_or(0) > more_than)
    })
    .await
    .unwrap();
}

async fn loses_commits(flavor: Flavor) {
    let options = DatabaseOptions { flush: Flush::Lossy, ..DatabaseOptions::default() };
    let mut db = Database::start_target(flavor, options).await.unwrap();
    let mode = gtid_mode(flavor);
    prepare(&db, "lossy", mode).await;
    // A clean restart makes the tables durable, so that the crashes lose only rows.
    db.stop().await.unwrap();
    db.restart().await.unwrap();
    let mut child = Child::new(&db, "lossy", mode, COUNT, 0);
    child.epoch = 2;
    let mut running = child.start(&db);
    for more in [60, 250, 500] {
        wait_for_log_rows(&db, more).await;
        db.kill9().unwrap();
        db.restart().await.unwrap();
    }
    running.wait_for_exit(TEST_TIMEOUT).await.unwrap();
    let output = child.output();
    assert!(output.contains("RESULT done"), "{output}");
    assert_eq!(read_tables(&db, "lossy").await, History::new(7, COUNT, 0).expected, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_killed_with_relaxed_flush_catches_up_on_mariadb() {
    loses_commits(Flavor::MariaDb).await;
}

async fn check_restore_from_backup(flavor: Flavor) {
    let mut db = Database::start_target(flavor, DatabaseOptions::default()).await.unwrap();
    let mode = gtid_mode(flavor);
    prepare(&db, "lossy", mode).await;
    let mut child = Child::new(&db, "lossy", mode, COUNT, 0);
    child.epoch = 2;
    let mut running = child.start(&db);
    wait_for_log_rows(&db, 100).await;
    db.stop().await.unwrap();
    let copy = db.copy_datadir().unwrap();
    db.restart().await.unwrap();
    wait_for_log_rows(&db, 400).await;
    // Restore the older copy while the applier is running.
    db.kill9().unwrap();
    db.restore_datadir(&copy).unwrap();
    db.restart().await.unwrap();
    running.wait_for_exit(TEST_TIMEOUT + Duration::from_secs(60)).await.unwrap();
    let output = child.output();
    assert!(output.contains("RESULT done"), "{output}");
    assert_eq!(read_tables(&db, "lossy").await, History::new(7, COUNT, 0).expected, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_put_back_to_an_older_copy_catches_up_on_mariadb() {
    check_restore_from_backup(Flavor::MariaDb).await;
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_target_killed_with_relaxed_flush_catches_up_on_mysql() {
        loses_commits(Flavor::MySql).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_target_put_back_to_an_older_copy_catches_up_on_mysql() {
        check_restore_from_backup(Flavor::MySql).await;
    }
}
