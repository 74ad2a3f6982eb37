//! Rows that already exist on the target. The error reports whether they are identical, and how to proceed.
use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, ProcessError, Stage};
use dm_tests::Flavor;

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{
        binlog_operator, clear_operators, set_operator, wait_for_operator_consumed, wait_for_stop_point,
    },
};

const DUPLICATE_ERROR_CODE: i32 = 10006;
const ROWS: &str = "SELECT * FROM shop.t";

async fn run_on_target_then_source(
    fixture: &WorkerFixture,
    on_target: &[&str],
    on_source: &[&str],
) -> Result<()> {
    fixture.target.run(on_target).await?;
    fixture.source.run(on_source).await
}

async fn wait_for_error(leader: &Leader) -> Result<ProcessError> {
    let seen = leader
        .wait_for_subtask("an error", CATCH_UP_TIMEOUT, |s| {
            s.stage() == Stage::Paused && !s.errors.is_empty()
        })
        .await?;
    seen.errors.into_iter().next().context("no error")
}

async fn assert_duplicates_explained(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(20), d DATETIME(3))";
    fixture.source.run(&["CREATE DATABASE shop", table]).await?;
    fixture.wait_caught_up().await?;

    let row = "INSERT INTO shop.t VALUES (1, 1, 'é', '2026-01-01 00:00:00.5'), (2, 2, NULL, NULL)";
    run_on_target_then_source(&fixture, &[row], &[row, "INSERT INTO shop.t VALUES (3, 3, 'next', NULL)"])
        .await?;
    let at = wait_for_stop_point(&leader, DUPLICATE_ERROR_CODE).await?;
    let reported = wait_for_error(&leader).await?;
    assert!(reported.message.contains("(2 rows), identical to the source's"), "{reported:?}");
    let command =
        format!("`dmctl binlog skip t1 --binlog-pos {}:{} -s s1`: nothing will be missing", at.file, at.pos);
    assert!(reported.workaround.contains(&command), "{reported:?}");
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ROWS, ROWS).await?;

    let other = "INSERT INTO shop.t VALUES (4, 40, 'secret', NULL)";
    run_on_target_then_source(&fixture, &[other], &["INSERT INTO shop.t VALUES (4, 4, 'four', NULL)"])
        .await?;
    let reported = wait_for_error(&leader).await?;
    assert!(reported.message.contains("`shop`.`t` differs in `u`, `v`"), "{reported:?}");
    assert!(!format!("{reported:?}").contains("secret"), "{reported:?}");
    run_on_target_then_source(&fixture, &["DELETE FROM shop.t WHERE id = 4"], &[]).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;

    run_on_target_then_source(
        &fixture,
        &["INSERT INTO shop.t VALUES (50, 5, 'x', NULL)"],
        &["INSERT INTO shop.t VALUES (5, 5, 'x', NULL)"],
    )
    .await?;
    let reported = wait_for_error(&leader).await?;
    assert!(
        reported.message.contains("another row of the target has the same value in a unique key"),
        "{reported:?}"
    );
    run_on_target_then_source(&fixture, &["DELETE FROM shop.t WHERE id = 50"], &[]).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;

    // Skipping the transaction would lose a row.
    let both = "INSERT INTO shop.t VALUES (6, 6, 'x', NULL), (7, 7, 'y', NULL)";
    run_on_target_then_source(&fixture, &["INSERT INTO shop.t VALUES (7, 7, 'y', NULL)"], &[both]).await?;
    let reported = wait_for_error(&leader).await?;
    assert!(
        reported.message.contains("lacks the rest")
            && reported.workaround.contains("`dmctl binlog overwrite t1 "),
        "{reported:?}"
    );
    fixture.set_rules("    syncer-config-name: s\n", "syncers:\n  s: {safe-mode: true}\n");
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ROWS, ROWS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_rows_from_a_mariadb_source_are_explained() -> Result<()> {
    assert_duplicates_explained(Flavor::MariaDb, false).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn duplicate_rows_from_a_mysql_source_are_explained() -> Result<()> {
        assert_duplicates_explained(Flavor::MySql, true).await
    }
}
