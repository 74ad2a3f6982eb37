//! Binlog operators for a DDL statement that runs concurrently with row changes of other tables.

use anyhow::{Context, Result};
use dm_proto::worker::{ErrorOperator, MetaStage, OperatorKind, StopPoint};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    barrier::{A, B, b_goes_on, blocked, fixture},
    fixture::{CAUGHT_UP, WorkerFixture, same},
    leader::Leader,
    operators::{consumed, operator},
};

/// Waits for an up-to-date report and returns whether it lists binlog operator 3 as done.
async fn told(leader: &Leader) -> Result<bool> {
    let mut reports = leader.reports.clone();
    for _ in 0..2 {
        reports.borrow_and_update();
        tokio::time::timeout(CAUGHT_UP, reports.changed()).await.context("no report")??;
    }
    let report = reports.borrow();
    Ok(report.sources.iter().flat_map(|s| &s.subtasks).any(|s| s.operators_done.contains(&3)))
}

/// Restarts the worker with a new epoch and sends it the binlog operator again.
async fn taken_over(fixture: &mut WorkerFixture, leader: Leader, operator: ErrorOperator) -> Result<Leader> {
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    let mut bound = fixture.bound(2, MetaStage::MetaCreated);
    bound[0].subtasks[0].operators = vec![operator];
    leader.assign(bound).await?;
    Ok(leader)
}

/// Checks that a replacement does not run concurrently with row changes: its binlog operator is done only
/// after it was executed, and an earlier crash does not bring back the original event.
async fn a_replacement_is_executed_before_its_operator_is_done_with(
    flavor: Flavor,
    gtid: bool,
) -> Result<()> {
    let (mut fixture, leader, mut holder) = fixture(flavor, flavor, gtid).await?;
    let (file, pos) = fixture.end().await?;
    let at = StopPoint { file, pos, ..StopPoint::default() };
    let other = "ALTER TABLE shop.a ADD COLUMN x INT NOT NULL DEFAULT 9";
    let replace = operator(3, OperatorKind::OperatorReplace, &at, &[other]);
    fixture.pause(&leader).await?;
    leader.change(|s| s.operators = vec![replace.clone()]).await?;
    fixture.resume(&leader).await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
    blocked(&leader, "ADD COLUMN").await?;
    wait_until(CAUGHT_UP, "the replacement on the target", async || {
        let mut conn = fixture.target.conn().await?;
        let sql =
            "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'ALTER TABLE%COLUMN%x%'";
        let running: Option<u32> = conn.query_first(sql).await?;
        conn.disconnect().await?;
        Ok(running == Some(1))
    })
    .await?;
    assert!(!told(&leader).await?, "the binlog operator is done before its statement was executed");
    let leader = taken_over(&mut fixture, leader, replace).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.caught_up().await?;
    consumed(&leader, 3).await?;
    same(&fixture, "SELECT id, v, 9 FROM shop.a", A).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_a_replacement_runs_before_its_operator_is_done() -> Result<()> {
    a_replacement_is_executed_before_its_operator_is_done_with(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_position_a_replacement_runs_before_its_operator_is_done() -> Result<()> {
    a_replacement_is_executed_before_its_operator_is_done_with(Flavor::MariaDb, false).await
}

/// Skips a DDL that is already running. The stream has passed its position, so the skip takes effect after a
/// restart.
async fn a_skip_waits_for_the_ddl_that_is_executed(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader, mut holder) = fixture(flavor, flavor, gtid).await?;
    let (file, pos) = fixture.end().await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
    b_goes_on(&fixture, 1..5).await?;
    blocked(&leader, "ADD COLUMN").await?;
    let skip = operator(3, OperatorKind::OperatorSkip, &StopPoint { file, pos, ..StopPoint::default() }, &[]);
    leader.change(|s| s.operators = vec![skip.clone()]).await?;
    told(&leader).await?;
    b_goes_on(&fixture, 5..20).await?;
    assert!(!told(&leader).await?, "the binlog operator was discarded although its event can be read again");
    let leader = taken_over(&mut fixture, leader, skip).await?;
    b_goes_on(&fixture, 20..25).await?;
    consumed(&leader, 3).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT id, v FROM shop.a", A).await?;
    same(&fixture, B, B).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_a_skip_is_kept_while_its_ddl_runs() -> Result<()> {
    a_skip_waits_for_the_ddl_that_is_executed(Flavor::MySql, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_position_a_skip_is_kept_while_its_ddl_runs() -> Result<()> {
    a_skip_waits_for_the_ddl_that_is_executed(Flavor::MariaDb, false).await
}
