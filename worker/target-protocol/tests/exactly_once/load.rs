//! Records of the full load.

use std::time::Duration;

use bytes::Bytes;
use dm_target::{
    Attachment, Batch, ChunkMark, DdlClass, DdlStep, LOAD_STREAM, LoadChunk, MAIN_STREAM, TargetError,
};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::{
    history::History,
    lanes::empty_start_point,
    support::{gtid_mode, prepare, read_tables, spec, start_target},
};

fn chunk_batch(chunk: u64, batch_index: u32, last: bool) -> Batch {
    let mut batch = Batch::new();
    let id = chunk * 10 + u64::from(batch_index);
    batch.push_statement(
        format!("INSERT INTO loading.log (id) VALUES ({id}), ({})", id + 1000).as_bytes(),
        Some(2),
        true,
    );
    batch.chunk = Some(ChunkMark { chunk, batch_index, last, rows: 2 });
    batch
}

fn chunks() -> Vec<LoadChunk> {
    (1..=5)
        .map(|id| LoadChunk {
            id,
            schema: "a".to_owned(),
            table: "log".to_owned(),
            bounds: vec![0, 255, id as u8],
        })
        .collect()
}

async fn check_interrupted_load(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "loading", mode).await;
    let mut spec = spec(&db, "loading", 1, mode);
    spec.stream = LOAD_STREAM;
    let (attachment, resume) = Attachment::take_over(spec.clone()).await.unwrap();
    assert!(resume.load.is_none());
    attachment.plan_load(&chunks(), b"snapshot \x00 note").await.unwrap();
    for chunk in 1..=3 {
        attachment.submit(chunk_batch(chunk, 0, false)).await.unwrap();
        attachment.submit(chunk_batch(chunk, 1, true)).await.unwrap();
    }
    attachment.drain().await.unwrap();
    // The main stream cannot start while chunks are missing.
    let error = attachment.finish_load(empty_start_point(&spec)).await.unwrap_err();
    assert!(matches!(error, TargetError::Sql { code: 1242, .. }), "{error:?}");
    drop(attachment);

    // A second owner reads the progress and starts over.
    spec.epoch = 2;
    let (attachment, resume) = Attachment::take_over(spec.clone()).await.unwrap();
    let found = resume.load.unwrap();
    assert!(found.planned && !found.finished && found.manifest == b"snapshot \x00 note");
    assert_eq!(found.chunks.iter().map(|c| c.chunk.clone()).collect::<Vec<_>>(), chunks());
    assert_eq!(
        found.chunks.iter().map(|c| (c.batches, c.rows, c.done)).collect::<Vec<_>>()[2..4],
        [(2, 4, true), (0, 0, false)]
    );
    for sql in ["TRUNCATE TABLE loading.log", "CREATE TABLE IF NOT EXISTS loading.made1 (id INT PRIMARY KEY)"]
    {
        attachment
            .execute_ddl(DdlStep {
                txn: None,
                ordinal: 0,
                last: false,
                sql: sql.as_bytes().to_vec(),
                class: DdlClass::Repeatable,
                objects: Vec::new(),
                session: vec!["USE loading".to_owned()],
                concurrent: false,
            })
            .await
            .unwrap();
    }
    attachment.plan_load(&chunks(), b"second").await.unwrap();
    for chunk in 1..=5 {
        attachment.submit(chunk_batch(chunk, 0, true)).await.unwrap();
    }
    let mut point = empty_start_point(&spec);
    point.executed.insert(&History::txn(mode, 1, 1)).unwrap();
    let generation = attachment.finish_load(point).await.unwrap();
    assert!(matches!(attachment.submit(chunk_batch(5, 1, true)).await, Err(TargetError::Misuse { .. })));
    attachment.close().await.unwrap();

    spec.stream = MAIN_STREAM;
    let (attachment, resume) = Attachment::take_over(spec).await.unwrap();
    assert_eq!(resume.generation, generation);
    assert!(resume.load.unwrap().finished);
    assert!(resume.executed.contains(&History::txn(mode, generation, 1)));
    assert!(!resume.executed.contains(&History::txn(mode, generation, 2)));
    assert!(resume.unfinished_ddl.is_none() && resume.done_ddl.is_empty());
    attachment.close().await.unwrap();
    assert_eq!(read_tables(&db, "loading").await.log, [10, 20, 30, 40, 50, 1010, 1020, 1030, 1040, 1050]);
}

/// Checks that a request is aborted when `LOAD DATA` skips or truncates a row, of which the server only
/// warns.
async fn check_load_data(flavor: Flavor) {
    let db = start_target(flavor).await;
    db.run(&["SET GLOBAL local_infile = ON"]).await.unwrap();
    let mode = gtid_mode(flavor);
    prepare(&db, "lined", mode).await;
    let mut spec = spec(&db, "lined", 1, mode);
    spec.stream = LOAD_STREAM;
    let piece = |chunk: u64, text: &'static str, rows: u64| {
        let mut batch = Batch::new();
        let sql = b"LOAD DATA LOCAL INFILE 'rows' INTO TABLE lined.acc FIELDS TERMINATED BY '\\t' (id, n)";
        batch.push_load_data(sql, Bytes::from_static(text.as_bytes()), rows, Some(0));
        batch.chunk = Some(ChunkMark { chunk, batch_index: 0, last: true, rows });
        batch
    };
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.plan_load(&chunks(), b"").await.unwrap();
    attachment.submit(piece(1, "1001\t1\n1002\t2\n", 2)).await.unwrap();
    attachment.drain().await.unwrap();
    attachment.close().await.unwrap();
    for (what, text, rows) in [
        ("a duplicate row", "1003\t3\n1001\t9\n", 2),
        ("a value that does not fit", "1004\t99999999999999999999\n", 1),
        ("a missing row", "1005\t5\n", 2),
    ] {
        spec.epoch += 1;
        let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
        attachment.submit(piece(2, text, rows)).await.unwrap();
        let error = attachment.drain().await.unwrap_err();
        assert!(matches!(error, TargetError::Warned { statement: 0, .. }), "{what}: {error:?}");
    }
    let accounts = read_tables(&db, "lined").await.accounts;
    assert_eq!(accounts.range(1000..).collect::<Vec<_>>(), [(&1001, &1), (&1002, &2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_data_is_atomic_on_mariadb() {
    check_load_data(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_data_is_atomic_on_mysql() {
    check_load_data(Flavor::MySql).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_load_starts_over_and_finishes_on_mariadb() {
    check_interrupted_load(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_load_starts_over_and_finishes_on_mysql() {
    check_interrupted_load(Flavor::MySql).await;
}

/// The first statement is not repeatable, so the retry must not include it.
#[tokio::test]
async fn multi_statement_ddl_resumes_at_the_blocked_statement() {
    let db = start_target(Flavor::MariaDb).await;
    let mode = gtid_mode(Flavor::MariaDb);
    prepare(&db, "several", mode).await;
    db.run(&["CREATE TABLE several.one (v INT)", "CREATE TABLE several.two (v INT)"]).await.unwrap();
    let mut spec = spec(&db, "several", 1, mode);
    spec.stream = LOAD_STREAM;
    let (attachment, _) = Attachment::take_over(spec).await.unwrap();
    let mut reader = db.conn().await.unwrap();
    reader.query_drop("BEGIN; SELECT * FROM several.two").await.unwrap();
    let [first, more @ ..] =
        ["one", "two", "gone"].map(|table| format!("ALTER TABLE several.{table} ADD KEY k (v)"));
    let step = DdlStep {
        txn: None,
        ordinal: 0,
        last: true,
        sql: first.into_bytes(),
        class: DdlClass::Neither,
        objects: Vec::new(),
        session: Vec::new(),
        concurrent: true,
    };
    let release_lock = async {
        let retried = async || Ok(attachment.stats().retries > 0);
        wait_until(Duration::from_secs(60), "a lock wait to be retried", retried).await.unwrap();
        reader.disconnect().await.unwrap();
    };
    let (executed, ()) = tokio::join!(attachment.execute_load_ddl(step, &more), release_lock);
    assert!(matches!(executed, Err(TargetError::Sql { code: 1146, .. })), "{executed:?}");
    assert_eq!(attachment.rejected_statement(), 2);
}
