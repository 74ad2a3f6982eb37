//! The task pauses with advice if statements only resemble an online schema change, or if the change cannot
//! be replicated.
use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, ProcessError, Stage, StopPoint};
use dm_tests::Flavor;

use crate::{
    ddl::online_ddl::{
        GHOST_SENTRY, GHOST_SWAP, SETUP, assert_equal_without_shadow_tables, run_ghost_copy,
        run_ghost_cut_over,
    },
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows, run_pre_check},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator},
};

const ALTER: [&str; 1] = ["alter /* gh-ost */ table `shop`.`_t_gho` ADD COLUMN added INT"];
const COLUMNS: &str = "id, v, w";

async fn wait_for_online_ddl_error(leader: &Leader) -> Result<(ProcessError, StopPoint)> {
    let report = leader
        .wait_for_subtask("a stop", CATCH_UP_TIMEOUT, |s| {
            s.stage() == Stage::Paused && s.stopped_at.is_some()
        })
        .await?;
    let error = report.errors[0].clone();
    assert_eq!(error.code, 36067, "{error:?}");
    for wanted in ["dmctl binlog skip t1 --binlog-pos", "dmctl binlog replace t1 --binlog-pos"] {
        assert!(error.workaround.contains(wanted), "{error:?}");
    }
    assert!(error.message.contains("endLocation: [position: ("), "{error:?}");
    Ok((error, report.stopped_at.context("no position")?))
}

async fn set_operator_at(leader: &Leader, kind: OperatorKind, at: StopPoint, sqls: &[&str]) -> Result<()> {
    set_operator(leader, binlog_operator(at.pos, kind, &at, sqls)).await
}

async fn start_with_table(flavor: Flavor) -> Result<(WorkerFixture, Leader)> {
    let fixture = WorkerFixture::start(flavor, flavor, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    fixture.wait_caught_up().await?;
    Ok((fixture, leader))
}

/// The user swaps the tables manually with two RENAME statements.
#[tokio::test(flavor = "multi_thread")]
async fn two_separate_renames_are_not_a_swap() -> Result<()> {
    let (fixture, leader) = start_with_table(Flavor::MySql).await?;
    run_ghost_copy(&fixture.source, &ALTER, COLUMNS).await?;
    fixture.source.run(&["RENAME TABLE shop.t TO shop._t_del"]).await?;
    let (error, at) = wait_for_online_ddl_error(&leader).await?;
    assert!(error.message.contains("[RENAME TABLE shop.t TO shop._t_del]"), "{error:?}");
    assert!(error.workaround.contains("online-ddl: false"), "{error:?}");
    set_operator_at(&leader, OperatorKind::OperatorSkip, at, &[]).await?;
    fixture
        .source
        .run(&["RENAME TABLE shop._t_gho TO shop.t", "INSERT INTO shop.t (added) VALUES (3)"])
        .await?;
    let report = leader
        .wait_for_subtask("the second stop", CATCH_UP_TIMEOUT, |s| {
            s.errors.iter().any(|e| e.message.contains("RENAME TABLE shop._t_gho TO shop.t"))
        })
        .await?;
    // The workaround quotes the pending ALTER, ready to be copied.
    assert!(report.errors[0].workaround.contains("ADD COLUMN added INT"), "{report:?}");
    let at = report.stopped_at.context("no position")?;
    set_operator_at(&leader, OperatorKind::OperatorReplace, at, &["ALTER TABLE shop.t ADD COLUMN added INT"])
        .await?;
    assert_equal_without_shadow_tables(&fixture).await
}

/// An empty, unaltered table replaces a table with rows.
#[tokio::test(flavor = "multi_thread")]
async fn swapping_in_an_empty_table_is_not_a_schema_change() -> Result<()> {
    let (fixture, leader) = start_with_table(Flavor::MariaDb).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop._t_new LIKE shop.t",
            "RENAME TABLE shop.t TO shop._t_old, shop._t_new TO shop.t",
            "INSERT INTO shop.t (v) VALUES ('new')",
        ])
        .await?;
    let (error, at) = wait_for_online_ddl_error(&leader).await?;
    assert!(error.message.contains("was never altered"), "{error:?}");
    assert_eq!(fixture.target.rows("SELECT id FROM shop.t").await?.len(), 4);
    set_operator_at(&leader, OperatorKind::OperatorReplace, at, &["TRUNCATE TABLE shop.t"]).await?;
    assert_equal_without_shadow_tables(&fixture).await
}

/// The table is altered manually while the tool runs, and the swap reverts that change.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_the_swap_reverts_stops_the_task() -> Result<()> {
    let (fixture, leader) = start_with_table(Flavor::MySql).await?;
    run_ghost_copy(&fixture.source, &ALTER, COLUMNS).await?;
    fixture.source.run(&["ALTER TABLE shop.t ADD COLUMN by_hand INT"]).await?;
    run_ghost_cut_over(&fixture.source).await?;
    let (error, at) = wait_for_online_ddl_error(&leader).await?;
    assert!(error.message.contains("one was altered separately"), "{error:?}");
    let given = ["ALTER TABLE shop.t ADD COLUMN added INT, DROP COLUMN by_hand"];
    set_operator_at(&leader, OperatorKind::OperatorReplace, at, &given).await?;
    fixture.source.run(&["INSERT INTO shop.t (added) VALUES (5)"]).await?;
    assert_equal_without_shadow_tables(&fixture).await
}

/// Starts the task after the tool has altered the ghost table, so that the task does not know the ALTER.
async fn start_task_after_tool(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, flavor, true).await?;
    fixture.load_first();
    fixture.source.run(&SETUP).await?;
    run_ghost_copy(&fixture.source, &ALTER, COLUMNS).await?;
    let answer = run_pre_check(&fixture).await?;
    let item = answer.items.iter().find(|i| i.name == "online_ddl").context("no item")?;
    assert_eq!(item.state, "warning");
    assert!(item.message.contains("`shop`.`_t_gho`") && item.message.contains("`shop`.`_t_ghc`"), "{item:?}");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    fixture.source.run(&GHOST_SENTRY).await?;
    fixture.source.run(&[GHOST_SWAP, "INSERT INTO shop.t (added) VALUES (3)"]).await?;
    let (error, at) = wait_for_online_ddl_error(&leader).await?;
    assert!(
        error.message.contains("has not seen the statements that created and altered `shop`.`_t_gho`"),
        "{error:?}"
    );
    set_operator_at(&leader, OperatorKind::OperatorReplace, at, &["ALTER TABLE shop.t ADD COLUMN added INT"])
        .await?;
    assert_equal_without_shadow_tables(&fixture).await?;
    leader.update_subtask(|s| s.operators.clear()).await?;
    // If the table already has the new definition, the ALTER is not needed.
    fixture.pause(&leader).await?;
    fixture.source.run(&["CREATE TABLE IF NOT EXISTS shop._t_gho LIKE shop.t"]).await?;
    fixture
        .source
        .run(&["INSERT INTO shop._t_gho SELECT * FROM shop.t", "DROP TABLE shop._t_del", GHOST_SWAP])
        .await?;
    fixture.source.run(&["INSERT INTO shop.t (added) VALUES (4)"]).await?;
    fixture.resume(&leader).await?;
    assert_equal_without_shadow_tables(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_that_began_before_the_task_on_mariadb() -> Result<()> {
    start_task_after_tool(Flavor::MariaDb).await
}

/// With `online-ddl: false`, shadow tables are replicated like any table. Otherwise their changes follow the
/// route of the original table.
#[tokio::test(flavor = "multi_thread")]
async fn rules_and_routes_are_obeyed() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules("", "online-ddl: false\n");
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    run_ghost_copy(&fixture.source, &ALTER, COLUMNS).await?;
    run_ghost_cut_over(&fixture.source).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop._t_del", "SELECT * FROM shop._t_del").await?;

    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    fixture.set_rules(
        "    route-rules: [move]\n    block-allow-list: only\n",
        "routes:\n  move:\n    schema-pattern: shop\n    table-pattern: t\n    target-schema: archive\n    target-table: all_t\n\
         block-allow-list:\n  only:\n    do-tables:\n      - {db-name: shop, tbl-name: t}\n      - {db-name: marker, tbl-name: m}\n",
    );
    fixture.target.run(&["CREATE DATABASE archive"]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    run_ghost_copy(&fixture.source, &ALTER, COLUMNS).await?;
    run_ghost_cut_over(&fixture.source).await?;
    fixture.source.run(&["INSERT INTO shop.t (added) VALUES (3)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM archive.all_t").await
}

/// The first shard's swap alters the merged table and the second finds it already altered, as with ordinary
/// ALTER statements.
#[tokio::test(flavor = "multi_thread")]
async fn the_second_shard_finds_its_change_already_applied() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t_1 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.t_2 (id INT PRIMARY KEY)",
        ])
        .await?;
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture.mark_start().await?;
    fixture.set_rules(
        "    route-rules: [merge]\n",
        "routes:\n  merge:\n    schema-pattern: shop\n    table-pattern: t_*\n    target-schema: shop\n    target-table: t\n",
    );
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.t_1 VALUES (1)", "INSERT INTO shop.t_2 VALUES (2)"]).await?;
    for n in [1, 2] {
        let statements = [
            format!("create /* gh-ost */ table `shop`.`_t_{n}_gho` like `shop`.`t_{n}`"),
            format!("alter /* gh-ost */ table `shop`.`_t_{n}_gho` ADD COLUMN added INT"),
            format!("insert ignore into `shop`.`_t_{n}_gho` (id) select id from `shop`.`t_{n}`"),
            format!(
                "rename /* gh-ost */ table `shop`.`t_{n}` to `shop`.`_t_{n}_del`, `shop`.`_t_{n}_gho` to `shop`.`t_{n}`"
            ),
            format!("INSERT INTO shop.t_{n} VALUES ({n}0, {n})"),
        ];
        fixture.source.run(&statements.each_ref().map(String::as_str)).await?;
    }
    fixture.wait_caught_up().await?;
    let both = "SELECT * FROM shop.t_1 UNION ALL SELECT * FROM shop.t_2";
    assert_same_rows(&fixture, both, "SELECT * FROM shop.t").await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_tool_that_began_before_the_task_on_mysql() -> Result<()> {
        start_task_after_tool(Flavor::MySql).await
    }
}
