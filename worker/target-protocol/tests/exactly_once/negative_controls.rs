//! Disables one safeguard at a time, and checks that the damage is detected.

use std::time::Duration;

use dm_target::{Attachment, Batch, Broken};
use dm_tests::Flavor;
use mysql_async::prelude::Queryable as _;

use crate::history::{History, NO_KEYS};
use crate::lanes::empty_start_point;
use crate::support::{Child, gtid_mode, prepare, read_tables, spec, start_target};

/// Applies a transaction whose second statement hits a lock wait timeout and is retried, then takes over and
/// applies it again if it is not in the executed set. Returns how often each statement took effect.
async fn apply_with_lock_wait_timeout(broken: Broken) -> (u64, u64) {
    let db = start_target(Flavor::MariaDb).await;
    let mode = gtid_mode(Flavor::MariaDb);
    prepare(&db, "middle", mode).await;
    let mut spec = spec(&db, "middle", 1, mode);
    spec.broken = broken;
    let txn = History::txn(mode, 1, 1);
    let batch = || {
        let mut batch = Batch::new();
        batch.txns.push(txn.clone());
        for id in [1, 2] {
            batch.push_statement(
                format!("UPDATE middle.acc SET n = n + 1 WHERE id = {id}").as_bytes(),
                Some(1),
                true,
            );
        }
        batch
    };
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    let mut other = db.conn().await.unwrap();
    other.query_drop("BEGIN").await.unwrap();
    other.query_drop("UPDATE middle.acc SET n = n WHERE id = 2").await.unwrap();
    attachment.submit(batch()).await.unwrap();
    dm_tests::wait_until(Duration::from_secs(30), "the lock wait to end", async || {
        Ok(attachment.stats().retries > 0)
    })
    .await
    .unwrap();
    other.query_drop("ROLLBACK").await.unwrap();
    // The fence rejects the retry if a part of the transaction was committed.
    let first = attachment.drain().await;
    drop(attachment);
    let (attachment, resume) = Attachment::take_over(spec).await.unwrap();
    if !resume.executed.contains(&txn) {
        attachment.submit(batch()).await.unwrap();
    }
    attachment.close().await.unwrap();
    let accounts = read_tables(&db, "middle").await.accounts;
    println!("{first:?}: {:?}", (accounts[&1] - 1, accounts[&2] - 2));
    (accounts[&1] - 1, accounts[&2] - 2)
}

#[tokio::test(flavor = "multi_thread")]
async fn request_retried_after_a_lock_wait_is_applied_once() {
    assert_eq!(apply_with_lock_wait_timeout(Broken::default()).await, (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_begin_whose_error_is_swallowed_is_caught() {
    let broken = Broken { begin_swallowed: true, ..Broken::default() };
    assert_eq!(apply_with_lock_wait_timeout(broken).await, (1, 0), "the second half should be lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_is_reused_after_an_error_is_caught() {
    let broken = Broken { reused_after_error: true, ..Broken::default() };
    assert_eq!(apply_with_lock_wait_timeout(broken).await, (1, 0), "the second half should be lost");
}

/// Deletes the lane rows, which are the only record of progress since the last checkpoint. Returns the next
/// owner's output and whether the tables end up correct.
async fn lane_rows_deleted(broken: &str) -> (String, bool) {
    let db = start_target(Flavor::MariaDb).await;
    prepare(&db, "deleted", gtid_mode(Flavor::MariaDb)).await;
    let mut child = Child::new(&db, "deleted", gtid_mode(Flavor::MariaDb), 300, NO_KEYS);
    child.hold = "target::after_send:20:kill".to_owned();
    child.run(&db).await;
    let mut conn = db.conn().await.unwrap();
    conn.query_drop("DELETE FROM dm_meta.deleted_lane WHERE lane >= 0").await.unwrap();
    assert_eq!(conn.affected_rows(), 4);
    conn.disconnect().await.unwrap();
    child.hold.clear();
    child.broken = broken.to_owned();
    child.epoch += 1;
    child.run(&db).await;
    let right = read_tables(&db, "deleted").await == History::new(7, 300, NO_KEYS).expected;
    (child.output(), right)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_lane_row_stops_the_next_owner() {
    let (output, _) = lane_rows_deleted("").await;
    assert!(output.contains("MetaMissing") && output.contains("RESULT stopped epoch=2"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recreating_a_deleted_lane_row_is_caught() {
    let (output, right) = lane_rows_deleted("roster").await;
    assert!(output.contains("RESULT done epoch=2") && !right, "{output}");
}

/// Kills the applier at failpoint `step` of the third DDL, an ALTER that must not run twice. Returns the
/// output after the next owner has run.
async fn killed_at_an_alter(step: &str, broken: &str) -> String {
    let db = start_target(Flavor::MariaDb).await;
    prepare(&db, "again", gtid_mode(Flavor::MariaDb)).await;
    let mut child = Child::new(&db, "again", gtid_mode(Flavor::MariaDb), 300, 37);
    child.broken = broken.to_owned();
    child.hold = format!("{step}:3:kill");
    child.run(&db).await;
    assert!(child.output().contains("HELD"), "{}", child.output());
    child.hold.clear();
    child.epoch += 1;
    child.run(&db).await;
    child.output()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ddl_without_an_intent_is_caught() {
    let output = killed_at_an_alter("target::after_statement", "intent").await;
    assert!(output.contains("code: 1060") && !output.contains("RESULT done"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ddl_that_is_missing_from_the_set_is_caught() {
    let output = killed_at_an_alter("target::after_done", "ddl").await;
    // The DDL is attempted again, and its intent collides with the existing record.
    assert!(output.contains("code: 1062") && output.contains("RESULT stopped"), "{output}");
}
