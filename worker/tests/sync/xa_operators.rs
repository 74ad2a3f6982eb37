//! Binlog operators on XA transactions, and many concurrently prepared transactions.
use anyhow::Result;
use dm_proto::worker::{MetaStage, OperatorKind, Stage, StopPoint};
use dm_tests::Flavor;

use crate::{
    fixture::{WorkerFixture, rows, same},
    leader::Leader,
    operators::{consumed, forget, operator, set, stopped},
    xa::{SHORT, decide, prepare, prepared},
};

const T: &str = "SELECT * FROM shop.t";
const N: &str = "SELECT * FROM shop.n";
/// Excludes row 50, which conflicts between the source and the target.
const BUT_50: &str = "SELECT * FROM shop.t WHERE id <> 50";

/// Starts a task with failpoints enabled, and replicates a keyed and a keyless table.
async fn fixture(flavor: Flavor, gtid: bool) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    fixture.worker().kill9()?;
    fixture.holds = true;
    fixture.start_worker()?;
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.n (v INT)",
            "INSERT INTO shop.t VALUES (1, 1), (2, 2)",
        ])
        .await?;
    fixture.caught_up().await?;
    Ok((fixture, leader))
}

/// Prepares two transactions and commits the one that the target rejects. Returns the position at which the
/// task pauses.
async fn refused(fixture: &WorkerFixture, leader: &Leader) -> Result<StopPoint> {
    prepare(fixture, "'stays'", &["INSERT INTO shop.n VALUES (10)"]).await?;
    let rows = ["INSERT INTO shop.n VALUES (20), (20)", "INSERT INTO shop.t VALUES (50, 5)"];
    prepare(fixture, "'bad'", &rows).await?;
    fixture.target.run(&["INSERT INTO shop.t VALUES (50, 0)"]).await?;
    fixture.source.run(&["UPDATE shop.t SET v = 11 WHERE id = 1"]).await?;
    decide(fixture, "XA COMMIT 'bad'").await?;
    fixture
        .source
        .run(&["INSERT INTO shop.t VALUES (60, 6)", "INSERT INTO shop.n VALUES (30), (30)"])
        .await?;
    stopped(leader, 10006).await
}

/// Asserts that the target is correct, also after a restart, and that the other prepared transaction can
/// still commit. `keyless_query` selects the expected keyless rows on the source.
async fn goes_on(fixture: &mut WorkerFixture, leader: Leader, keyless_query: &str) -> Result<()> {
    forget(&leader).await?;
    fixture.caught_up().await?;
    same(fixture, BUT_50, BUT_50).await?;
    same(fixture, keyless_query, N).await?;
    prepared(&leader, "X'7374617973',X'',1").await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.sync(8, 8, MetaStage::MetaCreated).await?;
    fixture.source.run(&["UPDATE shop.t SET v = v + 1 WHERE id < 50"]).await?;
    fixture.caught_up().await?;
    prepared(&leader, "X'7374617973',X'',1").await?;
    decide(fixture, "XA COMMIT 'stays'").await?;
    fixture.caught_up().await?;
    prepared(&leader, "").await?;
    same(fixture, BUT_50, BUT_50).await?;
    same(fixture, keyless_query, N).await?;
    let report = leader.until("the task runs", SHORT, |s| s.sync.is_some()).await?;
    assert_eq!(report.sync.unwrap_or_default().rows_missed, 0);
    Ok(())
}

/// Skips a failing XA COMMIT, and asserts that exactly that transaction is omitted.
async fn commit_skipped(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = fixture(flavor, gtid).await?;
    let at = refused(&fixture, &leader).await?;
    set(&leader, operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    consumed(&leader, 1).await?;
    goes_on(&mut fixture, leader, "SELECT * FROM shop.n WHERE v <> 20").await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_xa_commit_is_skipped() -> Result<()> {
    commit_skipped(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_position_xa_commit_is_skipped() -> Result<()> {
    commit_skipped(Flavor::MySql, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_gtid_xa_commit_is_skipped() -> Result<()> {
    commit_skipped(Flavor::MariaDb, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_position_xa_commit_is_skipped() -> Result<()> {
    commit_skipped(Flavor::MariaDb, false).await
}

/// Replaces an XA COMMIT and kills the worker at `failpoint`: either when the XA PREPARE is in the executed
/// set and the replacement has not run, or when the replacement has run but is not recorded.
async fn commit_replaced(flavor: Flavor, failpoint: &str) -> Result<()> {
    let (mut fixture, leader) = fixture(flavor, true).await?;
    let at = refused(&fixture, &leader).await?;
    let replace =
        operator(5, OperatorKind::OperatorReplace, &at, &["ALTER TABLE shop.n ADD COLUMN made INT"]);
    fixture.hold(failpoint)?;
    set(&leader, replace.clone()).await?;
    fixture.kill_at(failpoint).await?;
    drop(leader);
    let leader = fixture.leader(2).await?;
    let mut again = fixture.bound(2, MetaStage::MetaCreated);
    again[0].subtasks[0].operators = vec![replace];
    leader.assign(again).await?;
    consumed(&leader, 5).await?;
    goes_on(&mut fixture, leader, "SELECT v, NULL FROM shop.n WHERE v <> 20").await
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
    let (mut fixture, leader) = fixture(flavor, true).await?;
    prepare(&fixture, "'stays'", &["INSERT INTO shop.n VALUES (10)"]).await?;
    prepare(&fixture, "'x'", &["INSERT INTO shop.n VALUES (20), (20)"]).await?;
    fixture.caught_up().await?;
    // This column rejects every row that has no value for it.
    fixture.target.run(&["ALTER TABLE shop.n ADD COLUMN wanted INT NOT NULL"]).await?;
    decide(&fixture, "XA COMMIT 'x'").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (30), (30)"]).await?;
    let at = stopped(&leader, 10006).await?;
    let inject = operator(3, OperatorKind::OperatorInject, &at, &["ALTER TABLE shop.n DROP COLUMN wanted"]);
    fixture.hold("after_done")?;
    set(&leader, inject.clone()).await?;
    fixture.kill_at("after_done").await?;
    drop(leader);
    let leader = fixture.leader(2).await?;
    let mut again = fixture.bound(2, MetaStage::MetaCreated);
    again[0].subtasks[0].operators = vec![inject];
    leader.assign(again).await?;
    consumed(&leader, 3).await?;
    goes_on(&mut fixture, leader, N).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_statements_are_injected_before_an_xa_commit() -> Result<()> {
    injected_before_commit(Flavor::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_statements_are_injected_before_an_xa_commit() -> Result<()> {
    injected_before_commit(Flavor::MariaDb).await
}

/// Sets binlog operators on an XA PREPARE. Injecting is rejected. Skipping leaves the XA COMMIT without rows,
/// which pauses the task.
async fn at_the_prepare(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = fixture(flavor, gtid).await?;
    let (file, pos) = fixture.end().await?;
    let at = StopPoint { file, pos, ..StopPoint::default() };
    let inject = operator(1, OperatorKind::OperatorInject, &at, &["ALTER TABLE shop.n ADD COLUMN a INT"]);
    // A running task could read the event before it receives the operator.
    fixture.pause(&leader).await?;
    leader.change(|s| s.operators = vec![inject]).await?;
    fixture.resume(&leader).await?;
    prepare(&fixture, "'x'", &["INSERT INTO shop.n VALUES (20), (20)"]).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (30), (30)"]).await?;
    let report =
        leader.until("the task stops", SHORT, |s| s.stage() == Stage::Paused && !s.errors.is_empty()).await?;
    assert!(report.errors[0].message.contains("cannot inject statements"), "{report:?}");
    assert!(
        report.errors[0].workaround.contains("at the position of the transaction's XA COMMIT"),
        "{report:?}"
    );
    let met = report.stopped_at.clone().unwrap_or_default();
    assert_eq!((&met.file, met.pos), (&at.file, at.pos), "{report:?}");
    set(&leader, operator(2, OperatorKind::OperatorSkip, &at, &[])).await?;
    consumed(&leader, 2).await?;
    forget(&leader).await?;
    fixture.caught_up().await?;
    prepared(&leader, "").await?;
    assert_eq!(rows(&fixture.target, N).await?.len(), 2);
    decide(&fixture, "XA COMMIT 'x'").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (40), (40)"]).await?;
    let at = stopped(&leader, 51031).await?;
    set(&leader, operator(3, OperatorKind::OperatorSkip, &at, &[])).await?;
    consumed(&leader, 3).await?;
    forget(&leader).await?;
    fixture.caught_up().await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let _leader = fixture.sync(8, 8, MetaStage::MetaCreated).await?;
    fixture.caught_up().await?;
    same(&fixture, T, T).await?;
    same(&fixture, "SELECT * FROM shop.n WHERE v <> 20", N).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_operators_at_an_xa_prepare() -> Result<()> {
    at_the_prepare(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_operators_at_an_xa_prepare() -> Result<()> {
    at_the_prepare(Flavor::MariaDb, false).await
}

/// Keeps more than 200 transactions prepared across a restart, then commits every second transaction.
async fn many(flavor: Flavor) -> Result<()> {
    const MANY: u32 = 230;
    let (mut fixture, leader) = fixture(flavor, true).await?;
    for n in 0..MANY {
        let (keyed, keyless) = (
            format!("INSERT INTO shop.t VALUES ({}, {n})", 1000 + n),
            format!("INSERT INTO shop.n VALUES ({n})"),
        );
        prepare(&fixture, &format!("'x{n}'"), &[&keyed, &keyless]).await?;
        fixture.source.run(&["UPDATE shop.t SET v = v + 1 WHERE id = 1"]).await?;
    }
    fixture.caught_up().await?;
    prepared(&leader, &format!("and {} more", MANY - 4)).await?;
    assert_eq!(rows(&fixture.target, N).await?.len(), 0);
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.caught_up().await?;
    prepared(&leader, &format!("and {} more", MANY - 4)).await?;
    for n in 0..MANY {
        decide(&fixture, &format!("XA {} 'x{n}'", if n % 2 == 0 { "COMMIT" } else { "ROLLBACK" })).await?;
    }
    fixture.caught_up().await?;
    prepared(&leader, "").await?;
    same(&fixture, T, T).await?;
    same(&fixture, N, N).await?;
    assert_eq!(rows(&fixture.target, N).await?.len(), MANY as usize / 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_many_are_prepared() -> Result<()> {
    many(Flavor::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_many_are_prepared() -> Result<()> {
    many(Flavor::MariaDb).await
}
