//! Binlog operators on XA transactions, and many concurrently prepared transactions.
use anyhow::Result;
use dm_proto::worker::{MetaStage, OperatorKind, Stage, StopPoint};
use dm_tests::Flavor;

use crate::{
    harness::{
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{
        binlog_operator, clear_operators, set_operator, wait_for_operator_consumed, wait_for_stop_point,
    },
    rows::xa::{XA_TIMEOUT, finish_xa, prepare_xa, wait_for_undecided_xa},
};

const KEYED: &str = "SELECT * FROM shop.t";
const KEYLESS: &str = "SELECT * FROM shop.n";
/// Excludes row 50, which conflicts between the source and the target.
const KEYED_WITHOUT_CONFLICT: &str = "SELECT * FROM shop.t WHERE id <> 50";

/// Starts a task with failpoints enabled, and replicates a keyed and a keyless table.
async fn start_with_tables(flavor: Flavor, gtid: bool) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.n (v INT)",
            "INSERT INTO shop.t VALUES (1, 1), (2, 2)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    Ok((fixture, leader))
}

/// Prepares two transactions and commits the one that the target rejects. Returns the position at which the
/// task pauses.
async fn commit_conflicting_xa(fixture: &WorkerFixture, leader: &Leader) -> Result<StopPoint> {
    prepare_xa(fixture, "'stays'", &["INSERT INTO shop.n VALUES (10)"]).await?;
    let rows = ["INSERT INTO shop.n VALUES (20), (20)", "INSERT INTO shop.t VALUES (50, 5)"];
    prepare_xa(fixture, "'bad'", &rows).await?;
    fixture.target.run(&["INSERT INTO shop.t VALUES (50, 0)"]).await?;
    fixture.source.run(&["UPDATE shop.t SET v = 11 WHERE id = 1"]).await?;
    finish_xa(fixture, "XA COMMIT 'bad'").await?;
    fixture
        .source
        .run(&["INSERT INTO shop.t VALUES (60, 6)", "INSERT INTO shop.n VALUES (30), (30)"])
        .await?;
    wait_for_stop_point(leader, 10006).await
}

/// Asserts that the target is correct, also after a restart, and that the other prepared transaction can
/// still commit. `keyless_query` selects the expected keyless rows on the source.
async fn assert_task_continues(
    fixture: &mut WorkerFixture,
    leader: Leader,
    keyless_query: &str,
) -> Result<()> {
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(fixture, KEYED_WITHOUT_CONFLICT, KEYED_WITHOUT_CONFLICT).await?;
    assert_same_rows(fixture, keyless_query, KEYLESS).await?;
    wait_for_undecided_xa(&leader, "X'7374617973',X'',1").await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.start_sync(8, 8, MetaStage::MetaCreated).await?;
    fixture.source.run(&["UPDATE shop.t SET v = v + 1 WHERE id < 50"]).await?;
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, "X'7374617973',X'',1").await?;
    finish_xa(fixture, "XA COMMIT 'stays'").await?;
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, "").await?;
    assert_same_rows(fixture, KEYED_WITHOUT_CONFLICT, KEYED_WITHOUT_CONFLICT).await?;
    assert_same_rows(fixture, keyless_query, KEYLESS).await?;
    let report = leader.wait_for_subtask("the task runs", XA_TIMEOUT, |s| s.sync.is_some()).await?;
    assert_eq!(report.sync.unwrap_or_default().rows_missed, 0);
    Ok(())
}

/// Skips a failing XA COMMIT, and asserts that exactly that transaction is omitted.
async fn commit_skipped(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_with_tables(flavor, gtid).await?;
    let at = commit_conflicting_xa(&fixture, &leader).await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    assert_task_continues(&mut fixture, leader, "SELECT * FROM shop.n WHERE v <> 20").await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_xa_commit_is_skipped() -> Result<()> {
    commit_skipped(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_gtid_xa_commit_is_skipped() -> Result<()> {
    commit_skipped(Flavor::MariaDb, true).await
}

/// Replaces an XA COMMIT and kills the worker at `failpoint`: either when the XA PREPARE is in the executed
/// set and the replacement has not run, or when the replacement has run but is not recorded.
async fn commit_replaced(flavor: Flavor, failpoint: &str) -> Result<()> {
    let (mut fixture, leader) = start_with_tables(flavor, true).await?;
    let at = commit_conflicting_xa(&fixture, &leader).await?;
    let replace =
        binlog_operator(5, OperatorKind::OperatorReplace, &at, &["ALTER TABLE shop.n ADD COLUMN made INT"]);
    fixture.hold(failpoint)?;
    set_operator(&leader, replace.clone()).await?;
    fixture.kill_at(failpoint).await?;
    drop(leader);
    let leader = fixture.leader(2).await?;
    let mut again = fixture.bound_sources(2, MetaStage::MetaCreated);
    again[0].subtasks[0].operators = vec![replace];
    leader.assign(again).await?;
    wait_for_operator_consumed(&leader, 5).await?;
    assert_task_continues(&mut fixture, leader, "SELECT v, NULL FROM shop.n WHERE v <> 20").await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_xa_commit_is_replaced() -> Result<()> {
    commit_replaced(Flavor::MySql, "before_intent").await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_xa_commit_is_replaced() -> Result<()> {
    commit_replaced(Flavor::MariaDb, "after_statement").await
}

/// Injects a statement before an XA COMMIT, and kills the worker between that statement and the transaction's
/// rows.
async fn injected_before_commit(flavor: Flavor) -> Result<()> {
    let (mut fixture, leader) = start_with_tables(flavor, true).await?;
    prepare_xa(&fixture, "'stays'", &["INSERT INTO shop.n VALUES (10)"]).await?;
    prepare_xa(&fixture, "'x'", &["INSERT INTO shop.n VALUES (20), (20)"]).await?;
    fixture.wait_caught_up().await?;
    // This column rejects every row that has no value for it.
    fixture.target.run(&["ALTER TABLE shop.n ADD COLUMN wanted INT NOT NULL"]).await?;
    finish_xa(&fixture, "XA COMMIT 'x'").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (30), (30)"]).await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    let inject =
        binlog_operator(3, OperatorKind::OperatorInject, &at, &["ALTER TABLE shop.n DROP COLUMN wanted"]);
    fixture.hold("after_done")?;
    set_operator(&leader, inject.clone()).await?;
    fixture.kill_at("after_done").await?;
    drop(leader);
    let leader = fixture.leader(2).await?;
    let mut again = fixture.bound_sources(2, MetaStage::MetaCreated);
    again[0].subtasks[0].operators = vec![inject];
    leader.assign(again).await?;
    wait_for_operator_consumed(&leader, 3).await?;
    assert_task_continues(&mut fixture, leader, KEYLESS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_statements_are_injected_before_an_xa_commit() -> Result<()> {
    injected_before_commit(Flavor::MariaDb).await
}

/// Sets binlog operators on an XA PREPARE. Injecting is rejected. Skipping leaves the XA COMMIT without rows,
/// which pauses the task.
async fn set_operators_on_xa_prepare(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_with_tables(flavor, gtid).await?;
    let (file, pos) = fixture.binlog_end().await?;
    let at = StopPoint { file, pos, ..StopPoint::default() };
    let inject =
        binlog_operator(1, OperatorKind::OperatorInject, &at, &["ALTER TABLE shop.n ADD COLUMN a INT"]);
    // A running task could read the event before it receives the operator.
    fixture.pause(&leader).await?;
    leader.update_subtask(|s| s.operators = vec![inject]).await?;
    fixture.resume(&leader).await?;
    prepare_xa(&fixture, "'x'", &["INSERT INTO shop.n VALUES (20), (20)"]).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (30), (30)"]).await?;
    let report = leader
        .wait_for_subtask("the task stops", XA_TIMEOUT, |s| {
            s.stage() == Stage::Paused && !s.errors.is_empty()
        })
        .await?;
    assert!(report.errors[0].message.contains("cannot inject statements"), "{report:?}");
    assert!(
        report.errors[0].workaround.contains("at the position of the transaction's XA COMMIT"),
        "{report:?}"
    );
    let met = report.stopped_at.clone().unwrap_or_default();
    assert_eq!((&met.file, met.pos), (&at.file, at.pos), "{report:?}");
    set_operator(&leader, binlog_operator(2, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 2).await?;
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, "").await?;
    assert_eq!(fixture.target.rows(KEYLESS).await?.len(), 2);
    finish_xa(&fixture, "XA COMMIT 'x'").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (40), (40)"]).await?;
    let at = wait_for_stop_point(&leader, 51031).await?;
    set_operator(&leader, binlog_operator(3, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 3).await?;
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let _leader = fixture.start_sync(8, 8, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n WHERE v <> 20", KEYLESS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_operators_at_an_xa_prepare() -> Result<()> {
    set_operators_on_xa_prepare(Flavor::MariaDb, false).await
}

/// Keeps more than 200 transactions prepared across a restart, then commits every second transaction.
async fn prepare_many_transactions(flavor: Flavor) -> Result<()> {
    const TRANSACTION_COUNT: u32 = 230;
    let (mut fixture, leader) = start_with_tables(flavor, true).await?;
    for n in 0..TRANSACTION_COUNT {
        let (keyed, keyless) = (
            format!("INSERT INTO shop.t VALUES ({}, {n})", 1000 + n),
            format!("INSERT INTO shop.n VALUES ({n})"),
        );
        prepare_xa(&fixture, &format!("'x{n}'"), &[&keyed, &keyless]).await?;
        fixture.source.run(&["UPDATE shop.t SET v = v + 1 WHERE id = 1"]).await?;
    }
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, &format!("and {} more", TRANSACTION_COUNT - 4)).await?;
    assert_eq!(fixture.target.rows(KEYLESS).await?.len(), 0);
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, &format!("and {} more", TRANSACTION_COUNT - 4)).await?;
    for n in 0..TRANSACTION_COUNT {
        finish_xa(&fixture, &format!("XA {} 'x{n}'", if n % 2 == 0 { "COMMIT" } else { "ROLLBACK" })).await?;
    }
    fixture.wait_caught_up().await?;
    wait_for_undecided_xa(&leader, "").await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
    assert_eq!(fixture.target.rows(KEYLESS).await?.len(), TRANSACTION_COUNT as usize / 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_many_are_prepared() -> Result<()> {
    prepare_many_transactions(Flavor::MariaDb).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_xa_commit_is_skipped() -> Result<()> {
        commit_skipped(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_position_xa_commit_is_skipped() -> Result<()> {
        commit_skipped(Flavor::MariaDb, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_statements_are_injected_before_an_xa_commit() -> Result<()> {
        injected_before_commit(Flavor::MySql).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_operators_at_an_xa_prepare() -> Result<()> {
        set_operators_on_xa_prepare(Flavor::MySql, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_many_are_prepared() -> Result<()> {
        prepare_many_transactions(Flavor::MySql).await
    }
}
