//! Tests that the target itself rejects stale writers.

use std::time::Duration;

use dm_target::{Attachment, TargetError};
use dm_tests::{ChildProcess, Database, Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::history::{History, NO_KEYS};
use crate::lanes::empty_start_point;
use crate::support::{Child, TEST_TIMEOUT, gtid_mode, prepare, read_tables, spec, start_target};

const COUNT: u64 = 1200;

/// A build opens a new connection, which the takeover could not kill.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_fence_stops_the_index_build_of_a_previous_owner() {
    let db = start_target(Flavor::MariaDb).await;
    let mode = gtid_mode(Flavor::MariaDb);
    for (task, is_fenced) in [("fenced", true), ("unfenced", false)] {
        prepare(&db, task, mode).await;
        db.run(&[&format!("CREATE TABLE {task}.built (k INT)")]).await.unwrap();
        let mut previous = spec(&db, task, 1, mode);
        previous.broken.unfenced_build = !is_fenced;
        // A ping would tell the previous owner that its connections were killed.
        previous.limits.ping = Duration::from_secs(3600);
        let (previous, _) = Attachment::take_over(previous).await.unwrap();
        let _owner = Attachment::take_over(spec(&db, task, 2, mode)).await.unwrap();
        let sql = format!("ALTER TABLE {task}.built ADD KEY (k)");
        let built = previous.build_indexes(0, Vec::new(), &sql, &[]).await;
        let indexes: Vec<mysql_async::Row> =
            db.conn().await.unwrap().query(format!("SHOW INDEX FROM {task}.built")).await.unwrap();
        assert_eq!((built.is_err(), indexes.is_empty()), (is_fenced, is_fenced), "{built:?}");
    }
}

/// Starts an applier that stops itself (SIGSTOP) at a failpoint, and waits until it has.
async fn stopped_at(db: &Database, child: &mut Child, hold: &str) -> ChildProcess {
    child.hold = format!("{hold}:stop");
    let running = child.start(db);
    wait_until(TEST_TIMEOUT, "the applier to hold", async || Ok(child.output().contains("HELD")))
        .await
        .unwrap();
    running.freeze().unwrap();
    running
}

/// Freezes an applier at failpoint `hold`, and thaws it after another one has taken over. `broken` and
/// `successor` name the safeguards to disable in each. Returns the output and whether the tables are correct.
async fn freeze_and_take_over(flavor: Flavor, hold: &str, broken: &str, successor: &str) -> (String, bool) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "frozen", mode).await;
    let ddl_every = if broken.is_empty() { 50 } else { NO_KEYS };
    let mut old = Child::new(&db, "frozen", mode, COUNT, ddl_every);
    old.epoch = 2;
    old.broken = format!("noping {broken}");
    let mut running = stopped_at(&db, &mut old, hold).await;
    let mut new = old.clone();
    new.log = db.dir().join("new.log");
    new.broken = successor.to_owned();
    new.finish(&db).await;
    let expected = History::new(7, COUNT, ddl_every).expected;
    assert_eq!(read_tables(&db, "frozen").await, expected, "before the thaw: {}", new.output());
    std::fs::write(old.resume_file(), b"").unwrap();
    running.thaw().unwrap();
    running.wait_for_exit(TEST_TIMEOUT).await.unwrap();
    let found = read_tables(&db, "frozen").await;
    let right = found == expected;
    (format!("{}{found:?}\n{}", old.output(), new.output()), right)
}

async fn frozen_worker(flavor: Flavor) {
    let mut tries = 0;
    let (output, first) = loop {
        // The new owner cannot kill lanes, as without the privilege, so only the fence protects the rows.
        let (output, right) = freeze_and_take_over(flavor, "target::before_send:40", "", "kill").await;
        assert!(right, "{output}");
        let first = output.lines().find(|l| l.starts_with("ERROR")).unwrap_or_default().to_owned();
        tries += 1;
        // On a slow machine, `wait_timeout` (10 s) closes the connection before the thaw. Such a run does not
        // test the fence.
        if !first.starts_with("ERROR epoch=2 Lost") || tries == 5 {
            break (output, first);
        }
    };
    // The first error must come from the fence, on a live connection.
    assert_eq!(first, "ERROR epoch=2 Fenced { epoch: 2, epoch_found: 3 }", "{output}");
    assert!(output.contains("RESULT superseded epoch=2"), "{output}");
}

async fn frozen_before_ddl(flavor: Flavor) {
    // The first DDL of the history is a TRUNCATE: sent late, it would remove rows that came after it.
    let (output, right) = freeze_and_take_over(flavor, "target::before_ddl:1", "", "").await;
    assert!(right, "{output}");
    assert!(output.contains("RESULT superseded epoch=2"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_frozen_before_a_ddl_cannot_send_it_late_on_mariadb() {
    frozen_before_ddl(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_frozen_before_a_ddl_cannot_send_it_late_on_mysql() {
    frozen_before_ddl(Flavor::MySql).await;
}

/// Negative control: rows must be lost if the successor neither kills nor waits for the previous DDL
/// connection.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_kill_a_late_truncate_corrupts() {
    let (output, right) =
        freeze_and_take_over(Flavor::MariaDb, "target::before_ddl:1", "", "kill nowait").await;
    assert!(!right, "{output}");
}

async fn check_stale_request_is_rejected(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "raw", mode).await;
    let old = spec(&db, "raw", 3, mode);
    let (first, _) = Attachment::take_over(old.clone()).await.unwrap();
    first.begin(empty_start_point(&old)).await.unwrap();
    // Take over again with the same epoch and without KILL, so that only the attempt id fences the first
    // attachment.
    let mut again = old.clone();
    again.broken.no_kill = true;
    again.broken.no_ddl_kill = true;
    again.limits.previous_ddl = Duration::from_millis(300);
    // The previous DDL connection is still open, so the takeover fails, but only after it has claimed the
    // lane rows.
    let error = Attachment::take_over(again).await.unwrap_err();
    assert!(matches!(error, TargetError::DdlStillRunning { .. }), "{error:?}");
    let mut batch = dm_target::Batch::new();
    batch.txns.push(History::txn(mode, 1, 1));
    batch.push_statement(b"UPDATE raw.acc SET n = 77 WHERE id = 1", Some(1), true);
    first.submit(batch).await.unwrap();
    let error = first.drain().await.unwrap_err();
    assert!(matches!(error, TargetError::Refused1242 { .. }), "{error:?}");
    assert_eq!(read_tables(&db, "raw").await.accounts[&1], 1);
    // A takeover with a lower epoch learns the owner's epoch and kills no connection.
    let (owner, resume) = Attachment::take_over(spec(&db, "raw", 5, mode)).await.unwrap();
    assert!(resume.epoch_changed && resume.executed.is_empty());
    let error = Attachment::take_over(old).await.unwrap_err();
    assert_eq!(error, TargetError::Fenced { epoch: 3, epoch_found: 5 });
    owner.drain().await.unwrap();
    owner.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_request_gets_1242_and_a_lower_epoch_is_fenced_on_mariadb() {
    check_stale_request_is_rejected(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_request_gets_1242_and_a_lower_epoch_is_fenced_on_mysql() {
    check_stale_request_is_rejected(Flavor::MySql).await;
}

async fn check_concurrent_takeovers(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "races", mode).await;
    for round in 0..6_u64 {
        let (a, b) = (spec(&db, "races", 10 + round * 2, mode), spec(&db, "races", 11 + round * 2, mode));
        let (older, newer) = tokio::join!(Attachment::take_over(a.clone()), Attachment::take_over(b.clone()));
        // The lower epoch may kill a connection of the higher one, which then retries and wins.
        let mut newer = newer;
        let mut tries = 0;
        let owner = loop {
            let error = match newer {
                Ok((attachment, _)) => match attachment.begin(empty_start_point(&b)).await {
                    Ok(_) => break attachment,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            assert!(!matches!(error, TargetError::Fenced { .. }), "the higher epoch is fenced: {error:?}");
            tries += 1;
            assert!(tries < 20, "the higher epoch never owns the target: {error:?}");
            newer = Attachment::take_over(b.clone()).await;
        };
        // The lower epoch cannot write, even if its takeover succeeded.
        if let Ok((attachment, _)) = older {
            let rejected = attachment.begin(empty_start_point(&a)).await;
            assert!(rejected.is_err(), "epoch {} wrote after epoch {} owned the target", a.epoch, b.epoch);
        }
        owner.close().await.unwrap();
    }
    let mut last = spec(&db, "races", 100, mode);
    last.lanes = 3;
    let (owner, resume) = Attachment::take_over(last.clone()).await.unwrap();
    assert!(resume.checkpoint.is_some());
    owner.begin(empty_start_point(&last)).await.unwrap();
    owner.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn higher_epoch_wins_concurrent_takeovers_on_mariadb() {
    check_concurrent_takeovers(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn higher_epoch_wins_concurrent_takeovers_on_mysql() {
    check_concurrent_takeovers(Flavor::MySql).await;
}

async fn check_blocked_request_is_killed(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "waiting", mode).await;
    let old = spec(&db, "waiting", 1, mode);
    let (first, _) = Attachment::take_over(old.clone()).await.unwrap();
    first.begin(empty_start_point(&old)).await.unwrap();
    let mut other = db.conn().await.unwrap();
    other.query_drop("BEGIN").await.unwrap();
    other.query_drop("UPDATE waiting.acc SET n = n WHERE id = 1").await.unwrap();
    let mut batch = dm_target::Batch::new();
    batch.txns.push(History::txn(mode, 1, 1));
    batch.push_statement(b"UPDATE waiting.acc SET n = 77 WHERE id = 1", Some(1), true);
    first.submit(batch.clone()).await.unwrap();
    let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE '%SET n = 77%' AND id <> CONNECTION_ID()";
    wait_until(TEST_TIMEOUT, "the request to wait for the lock", async || {
        let mut conn = db.conn().await?;
        Ok(conn.query_first::<u64, _>(waiting).await? == Some(1))
    })
    .await
    .unwrap();
    // The blocked request holds its lane row's lock, which the new owner frees by killing the connection.
    let new = spec(&db, "waiting", 2, mode);
    let (second, resume) = Attachment::take_over(new).await.unwrap();
    assert!(!resume.executed.contains(&History::txn(mode, 1, 1)));
    other.query_drop("ROLLBACK").await.unwrap();
    second.submit(batch).await.unwrap();
    second.close().await.unwrap();
    assert!(first.drain().await.is_err());
    assert_eq!(read_tables(&db, "waiting").await.accounts[&1], 77);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waits_for_a_lock_is_killed_and_applied_once_on_mariadb() {
    check_blocked_request_is_killed(Flavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waits_for_a_lock_is_killed_and_applied_once_on_mysql() {
    check_blocked_request_is_killed(Flavor::MySql).await;
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_frozen_worker_is_rejected_on_mariadb() {
        frozen_worker(Flavor::MariaDb).await;
    }

    /// Negative control: without the fence, the thawed worker must corrupt the target.
    #[tokio::test(flavor = "multi_thread")]
    async fn without_the_fence_a_frozen_worker_corrupts() {
        let (output, right) =
            freeze_and_take_over(Flavor::MariaDb, "target::before_send:40", "fence", "kill").await;
        assert!(!right, "{output}");
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_frozen_worker_is_rejected_on_mysql() {
        frozen_worker(Flavor::MySql).await;
    }
}
