//! Tests that the target rejects a repair that is out of date or comes from a previous owner.

use dm_target::{AppliedState, Attachment, Batch, DiffWriter, TargetError, TargetSpec};
use dm_tests::{Database, Flavor};
use mysql_async::prelude::Queryable as _;

use crate::lanes::{account_batch, empty_start_point};
use crate::support::{gtid_mode, prepare, spec, start_target};

async fn read_applied(db: &Database, spec: &TargetSpec) -> AppliedState {
    let (mut conn, mut results) = (db.conn().await.unwrap(), Vec::new());
    for query in AppliedState::queries(spec) {
        results.push(conn.query(query).await.unwrap());
    }
    AppliedState::parse(results).unwrap().unwrap()
}

fn inserts(ids: &[u32]) -> Batch {
    let mut batch = Batch::new();
    for id in ids {
        batch.push_statement(format!("INSERT INTO repaired.log VALUES ({id})").as_bytes(), Some(1), true);
    }
    batch
}

async fn only_current_repairs_commit(flavor: Flavor) {
    let (db, mode) = (start_target(flavor).await, gtid_mode(flavor));
    prepare(&db, "repaired", mode).await;
    let (first, second) = (spec(&db, "repaired", 1, mode), spec(&db, "repaired", 2, mode));
    let (attachment, _) = Attachment::take_over(first.clone()).await.unwrap();
    attachment.begin(empty_start_point(&first)).await.unwrap();
    let (mut writer, _) = DiffWriter::claim(first.clone(), 7).await.unwrap();
    let applied = read_applied(&db, &first).await;
    assert!(writer.repair(&applied, &inserts(&[1])).await.unwrap());
    let duplicate = writer.repair(&applied, &inserts(&[2, 1])).await;
    assert!(matches!(duplicate, Err(TargetError::Sql { code: 1062, .. })), "{duplicate:?}");

    // The failed repair has left no locks, and has not affected the attachment.
    let change = account_batch(mode, "repaired", 1, 1);
    attachment.submit(change.clone()).await.unwrap();
    attachment.drain().await.unwrap();
    assert_eq!(attachment.stats().retries, 0);
    assert!(!writer.repair(&applied, &inserts(&[3])).await.unwrap(), "the task has applied a change");
    let applied = read_applied(&db, &first).await;
    assert!(applied.has_started(&change.txns[0]));

    let record = [("table".to_owned(), Some(vec![0, 255]))];
    writer.store(&record).await.unwrap();
    let (mut resumed, records) = DiffWriter::claim(first.clone(), 7).await.unwrap();
    assert_eq!(records, [[0, 255]]);
    assert!(!writer.repair(&applied, &inserts(&[4])).await.unwrap(), "a later attempt has claimed the diff");
    assert!(writer.store(&record).await.is_err());
    assert!(resumed.repair(&applied, &inserts(&[5])).await.unwrap());

    let _successor = Attachment::take_over(second.clone()).await.unwrap();
    let applied = read_applied(&db, &first).await;
    assert!(!resumed.repair(&applied, &inserts(&[6])).await.unwrap(), "another worker has taken over");
    assert!(DiffWriter::claim(first, 7).await.is_err());
    assert!(DiffWriter::claim(second, 8).await.unwrap().1.is_empty(), "another diff starts without records");
    let ids: Vec<u32> =
        db.conn().await.unwrap().query("SELECT id FROM repaired.log ORDER BY id").await.unwrap();
    assert_eq!(ids, [1, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_current_repairs_commit_on_mariadb() {
    only_current_repairs_commit(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_current_repairs_commit_on_mysql() {
    only_current_repairs_commit(Flavor::MySql).await;
}
