//! Rows that already exist on the target. The error reports whether they are identical, and how to proceed.
use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, ProcessError, Stage};
use dm_tests::Flavor;

use crate::{
    fixture::{CAUGHT_UP, WorkerFixture, same},
    leader::Leader,
    operators::{consumed, forget, operator, set, stopped},
};

const DUPLICATE: i32 = 10006;
const ROWS: &str = "SELECT * FROM shop.t";

async fn insert(fixture: &WorkerFixture, on_target: &[&str], on_source: &[&str]) -> Result<()> {
    fixture.target.run(on_target).await?;
    fixture.source.run(on_source).await
}

async fn error(leader: &Leader) -> Result<ProcessError> {
    let seen =
        leader.until("an error", CAUGHT_UP, |s| s.stage() == Stage::Paused && !s.errors.is_empty()).await?;
    seen.errors.into_iter().next().context("no error")
}

async fn rows_that_are_there(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(20), d DATETIME(3))";
    fixture.source.run(&["CREATE DATABASE shop", table]).await?;
    fixture.caught_up().await?;

    let row = "INSERT INTO shop.t VALUES (1, 1, 'é', '2026-01-01 00:00:00.5'), (2, 2, NULL, NULL)";
    insert(&fixture, &[row], &[row, "INSERT INTO shop.t VALUES (3, 3, 'next', NULL)"]).await?;
    let at = stopped(&leader, DUPLICATE).await?;
    let reported = error(&leader).await?;
    assert!(reported.message.contains("(2 rows), identical to the source's"), "{reported:?}");
    let command =
        format!("`dmctl binlog skip t1 --binlog-pos {}:{} -s s1`: nothing will be missing", at.file, at.pos);
    assert!(reported.workaround.contains(&command), "{reported:?}");
    set(&leader, operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    consumed(&leader, 1).await?;
    forget(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, ROWS, ROWS).await?;

    let other = "INSERT INTO shop.t VALUES (4, 40, 'secret', NULL)";
    insert(&fixture, &[other], &["INSERT INTO shop.t VALUES (4, 4, 'four', NULL)"]).await?;
    let reported = error(&leader).await?;
    assert!(reported.message.contains("`shop`.`t` differs in `u`, `v`"), "{reported:?}");
    assert!(!format!("{reported:?}").contains("secret"), "{reported:?}");
    insert(&fixture, &["DELETE FROM shop.t WHERE id = 4"], &[]).await?;
    fixture.resume(&leader).await?;
    fixture.caught_up().await?;

    insert(
        &fixture,
        &["INSERT INTO shop.t VALUES (50, 5, 'x', NULL)"],
        &["INSERT INTO shop.t VALUES (5, 5, 'x', NULL)"],
    )
    .await?;
    let reported = error(&leader).await?;
    assert!(
        reported.message.contains("another row of the target has the same value in a unique key"),
        "{reported:?}"
    );
    insert(&fixture, &["DELETE FROM shop.t WHERE id = 50"], &[]).await?;
    fixture.resume(&leader).await?;
    fixture.caught_up().await?;

    // Skipping the transaction would lose a row.
    let both = "INSERT INTO shop.t VALUES (6, 6, 'x', NULL), (7, 7, 'y', NULL)";
    insert(&fixture, &["INSERT INTO shop.t VALUES (7, 7, 'y', NULL)"], &[both]).await?;
    let reported = error(&leader).await?;
    assert!(
        reported.message.contains("lacks the rest") && reported.workaround.contains("`safe-mode: true`"),
        "{reported:?}"
    );
    fixture.with_rules("    syncer-config-name: s\n", "syncers:\n  s: {safe-mode: true}\n");
    leader.assign(fixture.bound(2, MetaStage::MetaCreated)).await?;
    fixture.caught_up().await?;
    same(&fixture, ROWS, ROWS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_rows_from_a_mariadb_source_are_explained() -> Result<()> {
    rows_that_are_there(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_rows_from_a_mysql_source_are_explained() -> Result<()> {
    rows_that_are_there(Flavor::MySql, true).await
}
