//! Rules that take in more tables than those by which a task has run.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{CheckItem, MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor};

use crate::{
    fixture::{WorkerFixture, checked, same},
    leader::Leader,
};

const DEADLINE: Duration = Duration::from_secs(60);
const ADDED: u32 = 51041;

/// The task migrates these databases, with more settings of the instance.
pub fn take(fixture: &mut WorkerFixture, dbs: &str, routes: &str) {
    let instance = if routes.is_empty() { "" } else { "    route-rules: [r]\n" };
    let routes = if routes.is_empty() { String::new() } else { format!("routes:\n  r: {routes}\n") };
    fixture.with_rules(
        &format!("    block-allow-list: b\n{instance}"),
        &format!("block-allow-list:\n  b:\n    do-dbs: [marker, {dbs}]\n{routes}"),
    );
}

pub async fn item(fixture: &WorkerFixture) -> Result<CheckItem> {
    let items = checked(fixture).await?.items;
    let found = items.iter().find(|i| i.name == "added_tables").cloned();
    found.with_context(|| format!("nothing is said of added tables: {items:?}"))
}

/// Starts with the present rules what was paused, and waits until it runs.
pub async fn goes_on(fixture: &WorkerFixture, leader: &Leader, epoch: u64) -> Result<()> {
    let told = item(fixture).await?;
    assert_eq!(told.state, "success", "{told:?}");
    leader.assign(fixture.bound(epoch, MetaStage::MetaCreated)).await?;
    let running = |s: &dm_proto::worker::SubtaskReport| s.unit == "Sync" && s.stage() == Stage::Running;
    leader.until("it goes on", DEADLINE, running).await?;
    fixture.caught_up().await?;
    fixture.pause(leader).await
}

/// Both the pre-check and the worker refuse the present rules; gives what they say.
pub async fn refused(fixture: &WorkerFixture, leader: &Leader, epoch: u64) -> Result<String> {
    let told = item(fixture).await?;
    assert_eq!(told.state, "failure", "{told:?}");
    leader.assign(fixture.bound(epoch, MetaStage::MetaCreated)).await?;
    let seen = leader.until("it is refused", DEADLINE, |s| !s.errors.is_empty()).await?;
    assert_eq!((seen.errors[0].code, &seen.errors[0].message), (ADDED as i32, &told.message), "{seen:?}");
    fixture.pause(leader).await?;
    Ok(format!("{} {}", told.message, told.instruction))
}

pub async fn fixture(flavor: Flavor, gtid: bool) -> Result<(WorkerFixture, Leader)> {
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
    take(&mut fixture, "shop", "");
    fixture.load_first();
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.caught_up().await?;
    fixture.pause(&leader).await?;
    Ok((fixture, leader))
}

async fn longer_list(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = fixture(flavor, gtid).await?;
    // What is made while the task stands still comes by itself, whichever rules take it in. Applications make their tables each time
    // they start.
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
    take(&mut fixture, "shop, fresh", "");
    goes_on(&fixture, &leader, 3).await?;
    for table in ["SELECT id FROM fresh.t", "SELECT id FROM shop.more", "SELECT id FROM shop.t"] {
        same(&fixture, table, table).await?;
    }

    // A shorter list that is undone at once has left nothing out.
    take(&mut fixture, "shop", "");
    goes_on(&fixture, &leader, 4).await?;
    take(&mut fixture, "shop, fresh", "");
    let why = refused(&fixture, &leader, 5).await?;
    assert!(why.contains("`fresh`.`t`"), "what changed meanwhile is missing: {why}");
    assert!(why.contains("DROP TABLE `fresh`.`t`;"), "{why}");

    // A person has copied them.
    fixture
        .target
        .run(&[
            "CREATE DATABASE late",
            "CREATE TABLE late.t (id INT PRIMARY KEY)",
            "INSERT INTO late.t VALUES (1), (2), (3)",
        ])
        .await?;
    take(&mut fixture, "shop, fresh, late", "");
    fixture.with_more_rules("", "ignore-checking-items: [added_tables]\n");
    assert_eq!(item(&fixture).await?.state, "warning");
    leader.assign(fixture.bound(6, MetaStage::MetaCreated)).await?;
    fixture.source.run(&["INSERT INTO late.t VALUES (4)"]).await?;
    fixture.caught_up().await?;
    same(&fixture, "SELECT id FROM late.t", "SELECT id FROM late.t").await?;
    fixture.pause(&leader).await?;
    take(&mut fixture, "shop, fresh, late", "");
    goes_on(&fixture, &leader, 7).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_list_at_a_mariadb_source() -> Result<()> {
    longer_list(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_list_at_a_mysql_source() -> Result<()> {
    longer_list(Flavor::MySql, true).await
}

/// What a build of the first release has left at the target does not say by which rules it ran.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_of_an_older_build() -> Result<()> {
    let (mut fixture, leader) = fixture(Flavor::MariaDb, true).await?;
    let forget = "DELETE FROM dm_meta.t1_checkpoint WHERE stream > 0";
    fixture.target.run(&[forget]).await?;
    // A person who starts the task is told by the records of its load.
    take(&mut fixture, "shop, late", "");
    let told = item(&fixture).await?;
    assert!(told.state == "failure" && told.message.contains("`late`.`t`"), "{told:?}");
    // A worker that only goes on lets run what ran before.
    leader.assign(fixture.bound(2, MetaStage::MetaCreated)).await?;
    fixture.caught_up().await?;
    assert!(
        std::fs::read_to_string(fixture.log())?
            .contains("can't be checked which tables the task's new rules add")
    );
    fixture.pause(&leader).await?;
    goes_on(&fixture, &leader, 3).await
}

/// A route leads elsewhere: the rows so far have to come along.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_another_route() -> Result<()> {
    let (mut fixture, leader) = fixture(Flavor::MariaDb, true).await?;
    take(&mut fixture, "shop", "{schema-pattern: shop, target-schema: store}");
    let why = refused(&fixture, &leader, 2).await?;
    let sql = "CREATE DATABASE IF NOT EXISTS `store`; RENAME TABLE `shop`.`t` TO `store`.`t`;";
    assert!(why.contains(sql), "{why}");
    fixture.target.run(&sql.split_terminator(';').collect::<Vec<_>>()).await?;
    goes_on(&fixture, &leader, 3).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (3)"]).await?;
    goes_on(&fixture, &leader, 4).await?;
    same(&fixture, "SELECT id FROM shop.t", "SELECT id FROM store.t").await?;

    // The other table is there, without these rows.
    fixture.target.run(&["CREATE DATABASE all_shops", "CREATE TABLE all_shops.t LIKE store.t"]).await?;
    take(&mut fixture, "shop", "{schema-pattern: shop, target-schema: all_shops}");
    let why = refused(&fixture, &leader, 5).await?;
    let sql = "INSERT INTO `all_shops`.`t` SELECT * FROM `store`.`t`; RENAME TABLE `store`.`t` TO `store`.`t_copied`;";
    assert!(why.contains(sql), "{why}");
    fixture.target.run(&sql.split_terminator(';').collect::<Vec<_>>()).await?;
    goes_on(&fixture, &leader, 6).await?;
    same(&fixture, "SELECT id FROM shop.t", "SELECT id FROM all_shops.t").await
}

/// A copy that has ended is not made longer by a longer list.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_copy_that_has_ended() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let tables = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT)",
        "CREATE DATABASE late",
        "CREATE TABLE late.t (id INT)",
    ];
    fixture.source.run(&tables).await?;
    take(&mut fixture, "shop", "");
    fixture.load_only();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound(1, MetaStage::MetaNone)).await?;
    leader.until_stage(Stage::Finished).await?;
    take(&mut fixture, "shop, late", "");
    let why = refused(&fixture, &leader, 2).await?;
    assert!(why.contains("`late`.`t`") && why.contains("`task-mode: full`"), "{why}");
    take(&mut fixture, "shop", "");
    leader.assign(fixture.bound(3, MetaStage::MetaCreated)).await?;
    leader.until_stage(Stage::Finished).await.map(drop)
}
