//! Rows that are at the target already: the error says whether they are the same, and what accepts them.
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

/// The same statements at the target first.
async fn insert(fixture: &WorkerFixture, there: &[&str], here: &[&str]) -> Result<()> {
    fixture.target.run(there).await?;
    fixture.source.run(here).await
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
    let told = error(&leader).await?;
    assert!(told.message.contains("(2 rows), identical to the source's"), "{told:?}");
    let command = format!("`dmctl binlog skip t1 --binlog-pos {}:{} -s s1` accepts that", at.file, at.pos);
    assert!(told.workaround.contains(&command), "{told:?}");
    set(&leader, operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    consumed(&leader, 1).await?;
    forget(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, ROWS, ROWS).await?;

    let other = "INSERT INTO shop.t VALUES (4, 40, 'secret', NULL)";
    insert(&fixture, &[other], &["INSERT INTO shop.t VALUES (4, 4, 'four', NULL)"]).await?;
    let told = error(&leader).await?;
    assert!(told.message.contains("`shop`.`t` differs in `u`, `v`"), "{told:?}");
    assert!(!format!("{told:?}").contains("secret"), "{told:?}");
    insert(&fixture, &["DELETE FROM shop.t WHERE id = 4"], &[]).await?;
    fixture.resume(&leader).await?;
    fixture.caught_up().await?;

    insert(
        &fixture,
        &["INSERT INTO shop.t VALUES (50, 5, 'x', NULL)"],
        &["INSERT INTO shop.t VALUES (5, 5, 'x', NULL)"],
    )
    .await?;
    let told = error(&leader).await?;
    assert!(
        told.message.contains("another row of the target has the same value in a unique key"),
        "{told:?}"
    );
    insert(&fixture, &["DELETE FROM shop.t WHERE id = 50"], &[]).await?;
    fixture.resume(&leader).await?;
    fixture.caught_up().await?;

    // To skip the transaction would lose a row.
    let both = "INSERT INTO shop.t VALUES (6, 6, 'x', NULL), (7, 7, 'y', NULL)";
    insert(&fixture, &["INSERT INTO shop.t VALUES (7, 7, 'y', NULL)"], &[both]).await?;
    let told = error(&leader).await?;
    assert!(
        told.message.contains("lacks the rest") && told.workaround.contains("`safe-mode: true`"),
        "{told:?}"
    );
    fixture.with_rules("    syncer-config-name: s\n", "syncers:\n  s: {safe-mode: true}\n");
    leader.assign(fixture.bound(2, MetaStage::MetaCreated)).await?;
    fixture.caught_up().await?;
    same(&fixture, ROWS, ROWS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_a_mariadb_source_that_are_there() -> Result<()> {
    rows_that_are_there(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_a_mysql_source_that_are_there() -> Result<()> {
    rows_that_are_there(Flavor::MySql, true).await
}
