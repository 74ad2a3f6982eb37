//! Tests DDL that runs concurrently with row changes of other tables.

use std::time::Duration;

use dm_target::{
    Attachment, Batch, CheckpointUpdate, ConcurrentDdl, DdlClass, DdlDecision, DdlObject, DdlStep,
    ExecutedSet, ResumePoint, TargetError, TxnIdMode,
};
use dm_tests::{Database, Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::history::{History, TMP};
use crate::lanes::{account_batch, empty_start_point};
use crate::support::{TEST_TIMEOUT, gtid_mode, prepare, read_tables, spec, start_target};

/// Returns transaction `i` as a DDL statement on table `tmp`.
fn ddl_on_tmp(mode: TxnIdMode, i: u64, sql: &str, class: DdlClass) -> ConcurrentDdl {
    let txn = History::txn(mode, 1, i);
    let step = DdlStep {
        txn: Some(txn.clone()),
        ordinal: 0,
        last: true,
        sql: sql.as_bytes().to_vec(),
        class,
        objects: vec![DdlObject { schema: "beside".to_owned(), table: Some("tmp".to_owned()) }],
        session: Vec::new(),
        concurrent: true,
    };
    ConcurrentDdl { start: History::start(&txn), txn, tables: vec![TMP], steps: vec![step] }
}

fn add_column(mode: TxnIdMode, i: u64) -> ConcurrentDdl {
    ddl_on_tmp(mode, i, "ALTER TABLE beside.tmp ADD COLUMN w INT NOT NULL DEFAULT 5", DdlClass::Decidable)
}

/// Returns transaction `i` as a batch that inserts into table `tmp`.
fn tmp_row(mode: TxnIdMode, i: u64, sql: &str) -> Batch {
    let mut batch = Batch::new();
    batch.txns.push(History::txn(mode, 1, i));
    batch.push_statement(sql.as_bytes(), Some(1), true);
    batch.tokens.push(2);
    batch.tables.push(TMP);
    batch
}

async fn wait_until_ddl_is_blocked(db: &Database, text: &str) {
    let sql = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for table metadata lock%' \
         AND info LIKE '%{text}%'"
    );
    wait_until(TEST_TIMEOUT, "the DDL to wait for a lock", async || {
        let mut conn = db.conn().await?;
        Ok(conn.query_first::<u64, _>(&sql).await? == Some(1))
    })
    .await
    .unwrap();
}

async fn check_other_tables_continue(flavor: Flavor, mode: TxnIdMode) {
    let db = start_target(flavor).await;
    prepare(&db, "beside", mode).await;
    let mut spec = spec(&db, "beside", 1, mode);
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    let mut other = db.conn().await.unwrap();
    other.query_drop("LOCK TABLES beside.tmp WRITE").await.unwrap();
    attachment.submit(account_batch(mode, "beside", 1, 1)).await.unwrap();
    attachment.begin_ddl(add_column(mode, 2)).await.unwrap();
    assert!(attachment.has_ddl());
    wait_until_ddl_is_blocked(&db, "ADD COLUMN w").await;
    for i in 3..=40 {
        attachment.submit(account_batch(mode, "beside", i, i % 3)).await.unwrap();
    }
    let committed = async || Ok(attachment.stats().transactions == 39);
    wait_until(TEST_TIMEOUT, "rows of another table", committed).await.unwrap();
    attachment.checkpoint(CheckpointUpdate::default()).await.unwrap();
    let (hole, last) = (History::txn(mode, 1, 2), History::txn(mode, 1, 40));
    assert!(!attachment.executed().contains(&hole) && attachment.executed().contains(&last));
    assert!(!attachment.low_watermark().contains(&hole));
    // Rows of the DDL's own table must wait for the new definition.
    let rejected = attachment.submit(tmp_row(mode, 41, "INSERT INTO beside.tmp (v) VALUES (1)")).await;
    assert!(matches!(rejected, Err(TargetError::Misuse { .. })), "{rejected:?}");
    // Simulate a crash.
    drop(attachment);

    spec.epoch = 2;
    let (attachment, resume) = Attachment::take_over(spec.clone()).await.unwrap();
    assert!(!resume.executed.contains(&hole) && resume.executed.contains(&last));
    if let ResumePoint::Position(point) = &resume.resume_point {
        let before = ExecutedSet::up_to_position(1, point.clone().unwrap());
        assert!(!before.contains(&hole) && before.contains(&History::txn(mode, 1, 1)));
    }
    let record = resume.unfinished_ddl.unwrap();
    assert_eq!(attachment.decide_ddl(&record).await.unwrap(), Some(DdlDecision::Run));
    attachment.forget_ddl(&record).await.unwrap();
    attachment.begin_ddl(add_column(mode, 2)).await.unwrap();
    wait_until_ddl_is_blocked(&db, "ADD COLUMN w").await;
    other.query_drop("UNLOCK TABLES").await.unwrap();
    attachment.wait_for_ddl().await.unwrap();
    assert!(attachment.executed().contains(&hole));
    attachment.submit(tmp_row(mode, 41, "INSERT INTO beside.tmp (v, w) VALUES (1, 9)")).await.unwrap();
    attachment.close().await.unwrap();
    let (attachment, resume) = Attachment::take_over(spec).await.unwrap();
    assert!((1..=41).all(|i| resume.executed.contains(&History::txn(mode, 1, i))));
    assert_eq!(resume.unfinished_ddl, None);
    attachment.close().await.unwrap();
    let tables = read_tables(&db, "beside").await;
    assert_eq!((tables.accounts[&0], tables.accounts[&1], tables.accounts[&2]), (13, 15, 14));
    let left: Vec<(i32, i32)> = other.query("SELECT v, w FROM beside.tmp").await.unwrap();
    assert_eq!(left, [(1, 9)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_written_during_ddl_survive_a_crash_on_mysql() {
    check_other_tables_continue(Flavor::MySql, TxnIdMode::MySqlGtid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_written_during_ddl_survive_a_crash_on_mariadb() {
    check_other_tables_continue(Flavor::MariaDb, TxnIdMode::MariaDbGtid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_written_during_ddl_survive_a_crash_with_positions() {
    check_other_tables_continue(Flavor::MariaDb, TxnIdMode::Position).await;
}

/// Submits a row for `tmp` that is blocked by a lock on another table, followed by TRUNCATE. Returns how many
/// values remain in `tmp`.
async fn truncate_after_a_slow_row(overtakes: bool) -> usize {
    let db = start_target(Flavor::MySql).await;
    let mode = gtid_mode(Flavor::MySql);
    prepare(&db, "beside", mode).await;
    let mut spec = spec(&db, "beside", 1, mode);
    spec.broken.ddl_overtakes = overtakes;
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    let mut other = db.conn().await.unwrap();
    other.query_drop("BEGIN").await.unwrap();
    other.query_drop("UPDATE beside.acc SET n = n WHERE id = 1").await.unwrap();
    let mut batch = account_batch(mode, "beside", 1, 1);
    batch.push_statement(b"INSERT INTO beside.tmp VALUES (1)", Some(1), true);
    batch.tables.push(TMP);
    attachment.submit(batch).await.unwrap();
    let truncate = ddl_on_tmp(mode, 2, "TRUNCATE TABLE beside.tmp", DdlClass::Repeatable);
    let begun = tokio::time::timeout(Duration::from_secs(3), async {
        attachment.begin_ddl(truncate.clone()).await.unwrap();
        attachment.wait_for_ddl().await.unwrap();
    });
    assert_eq!(begun.await.is_ok(), overtakes, "it waits for the rows of its table");
    other.query_drop("ROLLBACK").await.unwrap();
    if !overtakes {
        attachment.begin_ddl(truncate).await.unwrap();
    }
    attachment.close().await.unwrap();
    read_tables(&db, "beside").await.tmp.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_waits_for_rows_of_its_own_table() {
    assert_eq!(truncate_after_a_slow_row(false).await, 0);
}

/// Negative control for the previous test.
#[tokio::test(flavor = "multi_thread")]
async fn a_ddl_that_overtakes_rows_is_caught() {
    assert_eq!(truncate_after_a_slow_row(true).await, 1);
}

/// A DDL error fails the attachment and names its transaction. Later transactions stay applied.
#[tokio::test(flavor = "multi_thread")]
async fn ddl_error_names_its_transaction() {
    for flavor in Flavor::ALL {
        let db = start_target(flavor).await;
        let mode = gtid_mode(flavor);
        prepare(&db, "beside", mode).await;
        let spec = spec(&db, "beside", 1, mode);
        let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
        attachment.begin(empty_start_point(&spec)).await.unwrap();
        let mut other = db.conn().await.unwrap();
        other.query_drop("LOCK TABLES beside.tmp WRITE").await.unwrap();
        attachment.begin_ddl(add_column(mode, 1)).await.unwrap();
        wait_until_ddl_is_blocked(&db, "ADD COLUMN w").await;
        attachment.submit(account_batch(mode, "beside", 2, 2)).await.unwrap();
        let committed = async || Ok(attachment.stats().transactions == 1);
        wait_until(TEST_TIMEOUT, "rows of another table", committed).await.unwrap();
        other.query_drop("ALTER TABLE beside.tmp ADD COLUMN w TEXT").await.unwrap();
        other.query_drop("UNLOCK TABLES").await.unwrap();
        let error = attachment.failed().await;
        assert!(matches!(error, TargetError::Sql { code: 1060, .. }), "{error:?}");
        assert_eq!(attachment.rejected_transactions(), [History::txn(mode, 1, 1)]);
        drop(attachment);
        let (attachment, resume) = Attachment::take_over(spec).await.unwrap();
        assert!(resume.executed.contains(&History::txn(mode, 1, 2)));
        let record = resume.unfinished_ddl.unwrap();
        // The operator skips the statement, because the column exists.
        attachment.resolve_ddl(&record, DdlDecision::Skip).await.unwrap();
        assert!(attachment.executed().contains(&History::txn(mode, 1, 1)));
        attachment.close().await.unwrap();
    }
}

/// The operator restarts the stream while the outcome of a DDL statement is unknown.
#[tokio::test(flavor = "multi_thread")]
async fn restart_discards_unfinished_ddl() {
    let db = start_target(Flavor::MySql).await;
    let mode = gtid_mode(Flavor::MySql);
    prepare(&db, "beside", mode).await;
    let spec = spec(&db, "beside", 1, mode);
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    let mut other = db.conn().await.unwrap();
    other.query_drop("LOCK TABLES beside.tmp WRITE").await.unwrap();
    attachment.begin_ddl(add_column(mode, 1)).await.unwrap();
    wait_until_ddl_is_blocked(&db, "ADD COLUMN w").await;
    drop(attachment);
    let (attachment, resume) = Attachment::take_over(spec.clone()).await.unwrap();
    assert!(resume.unfinished_ddl.is_some());
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    attachment.submit(account_batch(mode, "beside", 2, 1)).await.unwrap();
    attachment.close().await.unwrap();
    let (attachment, resume) = Attachment::take_over(spec).await.unwrap();
    assert_eq!(resume.unfinished_ddl, None);
    assert!(!resume.executed.contains(&History::txn(mode, 1, 1)));
    assert!(resume.executed.contains(&History::txn(mode, 1, 2)));
    attachment.close().await.unwrap();
    other.query_drop("UNLOCK TABLES").await.unwrap();
}
