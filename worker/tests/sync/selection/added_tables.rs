//! Tests of rule changes that add tables to a task that has already run.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{CheckItem, MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor};

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows, run_pre_check},
    leader::Leader,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const ADDED_TABLES_ERROR: u32 = 51041;

/// Makes the task migrate the databases `dbs`, with the route `routes` unless it is empty.
pub(super) fn select_databases(fixture: &mut WorkerFixture, dbs: &str, routes: &str) {
    let instance = if routes.is_empty() { "" } else { "    route-rules: [r]\n" };
    let routes = if routes.is_empty() { String::new() } else { format!("routes:\n  r: {routes}\n") };
    fixture.set_rules(
        &format!("    block-allow-list: b\n{instance}"),
        &format!("block-allow-list:\n  b:\n    do-dbs: [marker, {dbs}]\n{routes}"),
    );
}

/// Runs the pre-check and returns its `added_tables` item.
pub(super) async fn added_tables_check(fixture: &WorkerFixture) -> Result<CheckItem> {
    let items = run_pre_check(fixture).await?.items;
    let found = items.iter().find(|i| i.name == "added_tables").cloned();
    found.with_context(|| format!("the pre-check has no added_tables item: {items:?}"))
}

/// Restarts the paused task with the current rules, waits until it has caught up, and pauses it again.
pub(super) async fn assert_rules_accepted(
    fixture: &WorkerFixture,
    leader: &Leader,
    epoch: u64,
) -> Result<()> {
    let check = added_tables_check(fixture).await?;
    assert_eq!(check.state, "success", "{check:?}");
    leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
    let running = |s: &dm_proto::worker::SubtaskReport| s.unit == "Sync" && s.stage() == Stage::Running;
    leader.wait_for_subtask("the sync unit runs", TIMEOUT, running).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(leader).await
}

/// Asserts that the pre-check and the worker both reject the current rules. Returns the message and the
/// advice.
pub(super) async fn assert_rules_rejected(
    fixture: &WorkerFixture,
    leader: &Leader,
    epoch: u64,
) -> Result<String> {
    let check = added_tables_check(fixture).await?;
    assert_eq!(check.state, "failure", "{check:?}");
    leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
    let seen = leader.wait_for_subtask("the rules are rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert_eq!(
        (seen.errors[0].code, &seen.errors[0].message),
        (ADDED_TABLES_ERROR as i32, &check.message),
        "{seen:?}"
    );
    fixture.pause(leader).await?;
    Ok(format!("{} {}", check.message, check.instruction))
}

/// Starts a task that migrates `shop` but not `late`, and pauses it after it has caught up.
pub(super) async fn start_paused_task(flavor: Flavor, gtid: bool) -> Result<(WorkerFixture, Leader)> {
    let options = DatabaseOptions { gtid, ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1), (2)",
            "CREATE DATABASE late",
            "CREATE TABLE late.t (id INT PRIMARY KEY)",
            "INSERT INTO late.t VALUES (1), (2)",
        ])
        .await?;
    select_databases(&mut fixture, "shop", "");
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    Ok((fixture, leader))
}

async fn extend_allow_list(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_paused_task(flavor, gtid).await?;
    // A table that is created while the task is paused arrives through the binlog, whichever rule selects it.
    // Applications run CREATE TABLE IF NOT EXISTS each time they start.
    fixture
        .source
        .run(&[
            "CREATE DATABASE fresh",
            "CREATE TABLE IF NOT EXISTS fresh.t (id INT PRIMARY KEY)",
            "INSERT INTO fresh.t VALUES (1), (2)",
            "CREATE TABLE shop.more (id INT PRIMARY KEY)",
            "INSERT INTO shop.more VALUES (1)",
            "CREATE TABLE IF NOT EXISTS late.t (id INT PRIMARY KEY)",
            "INSERT INTO late.t VALUES (3)",
        ])
        .await?;
    select_databases(&mut fixture, "shop, fresh", "");
    assert_rules_accepted(&fixture, &leader, 3).await?;
    for table in ["SELECT id FROM fresh.t", "SELECT id FROM shop.more", "SELECT id FROM shop.t"] {
        assert_same_rows(&fixture, table, table).await?;
    }

    // Remove a database from the list and add it again.
    select_databases(&mut fixture, "shop", "");
    assert_rules_accepted(&fixture, &leader, 4).await?;
    select_databases(&mut fixture, "shop, fresh", "");
    let error = assert_rules_rejected(&fixture, &leader, 5).await?;
    assert!(error.contains("`fresh`.`t`"), "the table that has missed changes is not named: {error}");
    assert!(error.contains("DROP TABLE `fresh`.`t`;"), "{error}");

    // The operator has copied the added tables by hand.
    fixture
        .target
        .run(&[
            "CREATE DATABASE late",
            "CREATE TABLE late.t (id INT PRIMARY KEY)",
            "INSERT INTO late.t VALUES (1), (2), (3)",
        ])
        .await?;
    select_databases(&mut fixture, "shop, fresh, late", "");
    fixture.add_rules("", "ignore-checking-items: [added_tables]\n");
    assert_eq!(added_tables_check(&fixture).await?.state, "warning");
    leader.assign(fixture.bound_sources(6, MetaStage::MetaCreated)).await?;
    fixture.source.run(&["INSERT INTO late.t VALUES (4)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id FROM late.t", "SELECT id FROM late.t").await?;
    fixture.pause(&leader).await?;
    select_databases(&mut fixture, "shop, fresh, late", "");
    assert_rules_accepted(&fixture, &leader, 7).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extended_allow_list_on_a_mariadb_source() -> Result<()> {
    extend_allow_list(Flavor::MariaDb, false).await
}

/// A checkpoint of the first release does not record the rules with which the task ran.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_of_an_older_build() -> Result<()> {
    let (mut fixture, leader) = start_paused_task(Flavor::MariaDb, true).await?;
    let delete_rules = "DELETE FROM dm_meta.t1_checkpoint WHERE stream > 0";
    fixture.target.run(&[delete_rules]).await?;
    // The pre-check finds the added table by means of the load's records.
    select_databases(&mut fixture, "shop, late", "");
    let check = added_tables_check(&fixture).await?;
    assert!(check.state == "failure" && check.message.contains("`late`.`t`"), "{check:?}");
    // A worker that only resumes the task does not stop it.
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    fixture.wait_caught_up().await?;
    assert!(
        std::fs::read_to_string(fixture.log_path())?
            .contains("cannot verify which tables the task's new rules add")
    );
    fixture.pause(&leader).await?;
    assert_rules_accepted(&fixture, &leader, 3).await
}

/// When a route changes, the existing rows have to be moved to the new target table.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_route_requires_moving_the_rows() -> Result<()> {
    let (mut fixture, leader) = start_paused_task(Flavor::MariaDb, true).await?;
    select_databases(&mut fixture, "shop", "{schema-pattern: shop, target-schema: store}");
    let error = assert_rules_rejected(&fixture, &leader, 2).await?;
    let sql = "CREATE DATABASE IF NOT EXISTS `store`; RENAME TABLE `shop`.`t` TO `store`.`t`;";
    assert!(error.contains(sql), "{error}");
    fixture.target.run(&sql.split_terminator(';').collect::<Vec<_>>()).await?;
    assert_rules_accepted(&fixture, &leader, 3).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (3)"]).await?;
    assert_rules_accepted(&fixture, &leader, 4).await?;
    assert_same_rows(&fixture, "SELECT id FROM shop.t", "SELECT id FROM store.t").await?;

    // The new target table exists but lacks the rows.
    fixture.target.run(&["CREATE DATABASE all_shops", "CREATE TABLE all_shops.t LIKE store.t"]).await?;
    select_databases(&mut fixture, "shop", "{schema-pattern: shop, target-schema: all_shops}");
    let error = assert_rules_rejected(&fixture, &leader, 5).await?;
    let sql = "INSERT INTO `all_shops`.`t` SELECT * FROM `store`.`t`; RENAME TABLE `store`.`t` TO `store`.`t_copied`;";
    assert!(error.contains(sql), "{error}");
    fixture.target.run(&sql.split_terminator(';').collect::<Vec<_>>()).await?;
    assert_rules_accepted(&fixture, &leader, 6).await?;
    assert_same_rows(&fixture, "SELECT id FROM shop.t", "SELECT id FROM all_shops.t").await
}

/// A finished task with `task-mode: full` does not load added tables.
#[tokio::test(flavor = "multi_thread")]
async fn a_finished_full_task_rejects_added_tables() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let tables = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT)",
        "CREATE DATABASE late",
        "CREATE TABLE late.t (id INT)",
    ];
    fixture.source.run(&tables).await?;
    select_databases(&mut fixture, "shop", "");
    fixture.load_only();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    select_databases(&mut fixture, "shop, late", "");
    let error = assert_rules_rejected(&fixture, &leader, 2).await?;
    assert!(error.contains("`late`.`t`") && error.contains("`task-mode: full`"), "{error}");

    // Only the check's own name confirms that the target has the rows.
    fixture.add_rules("", "ignore-checking-items: [all]\n");
    assert_rules_rejected(&fixture, &leader, 3).await?;

    select_databases(&mut fixture, "shop", "");
    leader.assign(fixture.bound_sources(4, MetaStage::MetaCreated)).await?;
    leader.wait_for_stage(Stage::Finished).await.map(drop)
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_extended_allow_list_on_a_mysql_source() -> Result<()> {
        extend_allow_list(Flavor::MySql, true).await
    }
}
