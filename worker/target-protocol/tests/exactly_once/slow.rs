//! Tests slow and retried requests.

use std::time::Duration;

use dm_target::{Attachment, Batch, PartMark, TargetError};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::history::History;
use crate::lanes::{account_batch, empty_start_point};
use crate::support::{TEST_TIMEOUT, gtid_mode, prepare, read_tables, spec, start_target};

/// A batch waits for another lane for longer than `wait_timeout`.
#[tokio::test(flavor = "multi_thread")]
async fn a_lane_that_waits_for_another_stays_connected() {
    let db = start_target(Flavor::MariaDb).await;
    let mode = gtid_mode(Flavor::MariaDb);
    prepare(&db, "idle", mode).await;
    db.run(&["CREATE TABLE idle.settings (wait_timeout INT)"]).await.unwrap();
    let spec = spec(&db, "idle", 1, mode);
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    let (mut first, mut second) = (db.conn().await.unwrap(), db.conn().await.unwrap());
    for (conn, id) in [(&mut first, 1), (&mut second, 2)] {
        conn.query_drop("BEGIN").await.unwrap();
        conn.query_drop(format!("UPDATE idle.acc SET n = n WHERE id = {id}")).await.unwrap();
    }
    attachment.submit(account_batch(mode, "idle", 1, 1)).await.unwrap();
    let mut independent = account_batch(mode, "idle", 2, 2);
    independent.push_statement(b"INSERT INTO idle.settings VALUES (@@wait_timeout)", Some(1), true);
    attachment.submit(independent).await.unwrap();
    // This batch shares the second batch's lane, and depends on the first batch on another lane.
    let mut both = account_batch(mode, "idle", 3, 2);
    both.tokens.push(1);
    attachment.submit(both).await.unwrap();
    second.query_drop("ROLLBACK").await.unwrap();
    wait_until(TEST_TIMEOUT, "the second", async || Ok(attachment.stats().transactions > 0)).await.unwrap();
    // The server closes this session only after it would have closed an idle lane.
    let mut control = db.conn().await.unwrap();
    control.query_drop("SET wait_timeout = (SELECT wait_timeout + 1 FROM idle.settings)").await.unwrap();
    let is_connected = format!("SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {}", control.id());
    wait_until(TEST_TIMEOUT, "the server to close an idle session", async || {
        assert_eq!(attachment.failure(), None);
        Ok(db.conn().await?.query_first::<u8, _>(&is_connected).await?.is_none())
    })
    .await
    .unwrap();
    first.query_drop("ROLLBACK").await.unwrap();
    attachment.drain().await.unwrap();
    attachment.close().await.unwrap();
    let tables = read_tables(&db, "idle").await;
    assert_eq!((tables.accounts[&1], tables.accounts[&2]), (2, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_applies_per_statement_not_per_request() {
    for flavor in Flavor::ALL {
        let db = start_target(flavor).await;
        let mode = gtid_mode(flavor);
        prepare(&db, "slow", mode).await;
        let mut spec = spec(&db, "slow", 1, mode);
        spec.limits.statement = Duration::from_millis(1500);
        let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
        attachment.begin(empty_start_point(&spec)).await.unwrap();
        let mut batch = account_batch(mode, "slow", 1, 1);
        for _ in 0..4 {
            batch.push_statement(b"UPDATE slow.acc SET n = n + SLEEP(0.5) WHERE id = 3", Some(1), true);
        }
        attachment.submit(batch).await.unwrap();
        attachment.drain().await.unwrap();
        let mut batch = account_batch(mode, "slow", 2, 1);
        batch.push_statement(b"UPDATE slow.acc SET n = n + SLEEP(30) WHERE id = 3", Some(1), true);
        attachment.submit(batch).await.unwrap();
        let error = attachment.drain().await.unwrap_err();
        assert!(matches!(error, TargetError::Unanswered { .. }), "{error:?}");
        assert_eq!(read_tables(&db, "slow").await.accounts[&1], 2);
    }
}

/// `SET foreign_key_checks` survives the ROLLBACK before a retry. The statements that precede it in the
/// request must still not cascade.
#[tokio::test(flavor = "multi_thread")]
async fn retried_request_resets_foreign_key_checks() {
    for flavor in Flavor::ALL {
        let db = start_target(flavor).await;
        let mode = gtid_mode(flavor);
        prepare(&db, "family", mode).await;
        db.run(&[
            "CREATE TABLE family.p (id INT PRIMARY KEY)",
            "CREATE TABLE family.c (id INT PRIMARY KEY, pid INT, FOREIGN KEY (pid) REFERENCES family.p (id) ON DELETE CASCADE)",
            "INSERT INTO family.p VALUES (1), (4)",
            "INSERT INTO family.c VALUES (10, 1), (40, 4)",
        ])
        .await
        .unwrap();
        let spec = spec(&db, "family", 1, mode);
        let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
        attachment.begin(empty_start_point(&spec)).await.unwrap();
        let mut other = db.conn().await.unwrap();
        other.query_drop("BEGIN").await.unwrap();
        other.query_drop("SELECT * FROM family.p WHERE id = 1 FOR UPDATE").await.unwrap();
        let mut batch = Batch::new();
        batch.txns.push(History::txn(mode, 1, 1));
        batch.push_statement(b"DELETE FROM family.p WHERE id = 4", Some(1), true);
        batch.check_foreign_keys(true);
        batch.push_statement(b"DELETE FROM family.p WHERE id = 1", Some(1), true);
        batch.check_foreign_keys(false);
        attachment.submit(batch).await.unwrap();
        wait_until(TEST_TIMEOUT, "a lock wait to be retried", async || Ok(attachment.stats().retries > 0))
            .await
            .unwrap();
        other.query_drop("ROLLBACK").await.unwrap();
        attachment.drain().await.unwrap();
        attachment.close().await.unwrap();
        let left: Vec<(i32, i32)> = other.query("SELECT id, pid FROM family.c").await.unwrap();
        assert_eq!(left, [(40, 4)], "{}", flavor.name());
    }
}

/// Crashes interrupt two large transactions, which a switched source delivers in a different order. The parts
/// of the second must not overwrite the mark of the first, even with one lane.
#[tokio::test(flavor = "multi_thread")]
async fn part_mark_survives_parts_of_another_transaction() {
    let db = start_target(Flavor::MariaDb).await;
    let mode = gtid_mode(Flavor::MariaDb);
    prepare(&db, "marks", mode).await;
    let mut spec = spec(&db, "marks", 1, mode);
    spec.lanes = 1;
    let part = |i: u64| {
        let mut batch = account_batch(mode, "marks", i, i);
        batch.txns.clear();
        batch.part = Some(PartMark { txn: History::txn(mode, 1, i), ordinal: 1, checksum: i });
        batch
    };
    for i in [1, 2] {
        let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
        if i == 1 {
            attachment.begin(empty_start_point(&spec)).await.unwrap();
        }
        attachment.submit(part(i)).await.unwrap();
        attachment.drain().await.unwrap();
        // Simulate a crash, which writes no checkpoint.
        drop(attachment);
    }
    let (attachment, resume) = Attachment::take_over(spec.clone()).await.unwrap();
    let mut marked: Vec<u64> = resume.parts.iter().map(|p| p.checksum).collect();
    marked.sort_unstable();
    assert_eq!(marked, [1, 2]);
    for i in [2, 1] {
        let mut end = Batch::new();
        end.txns.push(History::txn(mode, 1, i));
        attachment.submit(end).await.unwrap();
    }
    attachment.drain().await.unwrap();
    attachment.close().await.unwrap();
    let (attachment, resume) = Attachment::take_over(spec).await.unwrap();
    assert!(resume.parts.is_empty());
    attachment.close().await.unwrap();
    let tables = read_tables(&db, "marks").await;
    assert_eq!((tables.accounts[&1], tables.accounts[&2]), (2, 3));
}
