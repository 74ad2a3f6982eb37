//! Binlog operators for a DDL statement that runs concurrently with row changes of other tables.

use anyhow::{Context, Result};
use dm_proto::worker::{ErrorOperator, MetaStage, OperatorKind, StopPoint};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    ddl::barrier::{SELECT_A, SELECT_B, assert_b_replicates, start_with_locked_table, wait_for_blocking_ddl},
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{binlog_operator, wait_for_operator_consumed},
};

/// Waits for an up-to-date report and returns whether it lists binlog operator 3 as done.
async fn is_operator_done(leader: &Leader) -> Result<bool> {
    let mut reports = leader.reports.clone();
    for _ in 0..2 {
        reports.borrow_and_update();
        tokio::time::timeout(CATCH_UP_TIMEOUT, reports.changed()).await.context("no report")??;
    }
    let report = reports.borrow();
    Ok(report.sources.iter().flat_map(|s| &s.subtasks).any(|s| s.operators_done.contains(&3)))
}

/// Restarts the worker with a new epoch and sends it the binlog operator again.
async fn take_over_with_operator(
    fixture: &mut WorkerFixture,
    leader: Leader,
    operator: ErrorOperator,
) -> Result<Leader> {
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    let mut bound = fixture.bound_sources(2, MetaStage::MetaCreated);
    bound[0].subtasks[0].operators = vec![operator];
    leader.assign(bound).await?;
    Ok(leader)
}

/// Checks that a replacement does not run concurrently with row changes: its binlog operator is done only
/// after it was executed, and an earlier crash does not bring back the original event.
async fn replacement_runs_before_its_operator_is_done(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader, mut holder) = start_with_locked_table(flavor, flavor, gtid).await?;
    let (file, pos) = fixture.binlog_end().await?;
    let at = StopPoint { file, pos, ..StopPoint::default() };
    let other = "ALTER TABLE shop.a ADD COLUMN x INT NOT NULL DEFAULT 9";
    let replace = binlog_operator(3, OperatorKind::OperatorReplace, &at, &[other]);
    fixture.pause(&leader).await?;
    leader.update_subtask(|s| s.operators = vec![replace.clone()]).await?;
    fixture.resume(&leader).await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
    wait_for_blocking_ddl(&leader, "ADD COLUMN").await?;
    wait_until(CATCH_UP_TIMEOUT, "the replacement on the target", async || {
        let mut conn = fixture.target.conn().await?;
        let sql =
            "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'ALTER TABLE%COLUMN%x%'";
        let running: Option<u32> = conn.query_first(sql).await?;
        conn.disconnect().await?;
        Ok(running == Some(1))
    })
    .await?;
    assert!(
        !is_operator_done(&leader).await?,
        "the binlog operator is done before its statement was executed"
    );
    let leader = take_over_with_operator(&mut fixture, leader, replace).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    wait_for_operator_consumed(&leader, 3).await?;
    assert_same_rows(&fixture, "SELECT id, v, 9 FROM shop.a", SELECT_A).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_position_a_replacement_runs_before_its_operator_is_done() -> Result<()> {
    replacement_runs_before_its_operator_is_done(Flavor::MariaDb, false).await
}

/// Skips a DDL that is already running. The stream has passed its position, so the skip takes effect after a
/// restart.
async fn skip_is_kept_while_its_ddl_runs(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader, mut holder) = start_with_locked_table(flavor, flavor, gtid).await?;
    let (file, pos) = fixture.binlog_end().await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
    assert_b_replicates(&fixture, 1..5).await?;
    wait_for_blocking_ddl(&leader, "ADD COLUMN").await?;
    let skip =
        binlog_operator(3, OperatorKind::OperatorSkip, &StopPoint { file, pos, ..StopPoint::default() }, &[]);
    leader.update_subtask(|s| s.operators = vec![skip.clone()]).await?;
    is_operator_done(&leader).await?;
    assert_b_replicates(&fixture, 5..20).await?;
    assert!(
        !is_operator_done(&leader).await?,
        "the binlog operator was discarded although its event can be read again"
    );
    let leader = take_over_with_operator(&mut fixture, leader, skip).await?;
    assert_b_replicates(&fixture, 20..25).await?;
    wait_for_operator_consumed(&leader, 3).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id, v FROM shop.a", SELECT_A).await?;
    assert_same_rows(&fixture, SELECT_B, SELECT_B).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_position_a_skip_is_kept_while_its_ddl_runs() -> Result<()> {
    skip_is_kept_while_its_ddl_runs(Flavor::MariaDb, false).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_gtid_a_replacement_runs_before_its_operator_is_done() -> Result<()> {
        replacement_runs_before_its_operator_is_done(Flavor::MySql, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_gtid_a_skip_is_kept_while_its_ddl_runs() -> Result<()> {
        skip_is_kept_while_its_ddl_runs(Flavor::MySql, true).await
    }
}
