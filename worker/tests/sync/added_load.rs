//! Tables that are added to a task are loaded, and join its stream.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;

use crate::{
    added::{goes_on, item, refused, scene, take},
    leader::Leader,
    scene::{Scene, rows, same},
};

/// The pre-check names the table, and the task comes up to the source.
async fn loads(scene: &Scene, leader: &Leader, epoch: u64, table: &str) -> Result<()> {
    let told = item(scene).await?;
    assert!(told.state == "warning" && told.message.contains(table), "{told:?}");
    leader.assign(scene.bound(epoch, MetaStage::MetaCreated)).await?;
    scene.caught_up().await
}

async fn equal(scene: &Scene, tables: &[&str]) -> Result<()> {
    for table in tables {
        let all = format!("SELECT * FROM {table}");
        same(scene, &all, &all).await?;
    }
    Ok(())
}

/// Between the stream's position and the snapshot lies what the stream has to bring of one table and pass over of another.
async fn behind_the_source(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut scene, leader) = scene(flavor, gtid).await?;
    scene
        .source
        .run(&[
            "CREATE TABLE late.keyless (v INT)",
            "BEGIN",
            "INSERT INTO late.keyless VALUES (1), (1)",
            "INSERT INTO shop.t VALUES (3)",
            "INSERT INTO late.t VALUES (3)",
            "COMMIT",
            "ALTER TABLE late.t ADD v INT NOT NULL DEFAULT 7 FIRST",
            "ALTER TABLE shop.t ADD w INT",
            "CREATE TABLE late.gone (v INT)",
            "INSERT INTO late.gone VALUES (1)",
            "DROP TABLE late.gone",
            "CREATE DATABASE twice",
            "DROP DATABASE twice",
            "CREATE DATABASE twice",
            "CREATE TABLE twice.t SELECT 1 AS v",
        ])
        .await?;
    take(&mut scene, "shop, late, twice", "");
    loads(&scene, &leader, 2, "`late`.`t`").await?;
    let later =
        ["INSERT INTO late.keyless VALUES (1)", "UPDATE late.t SET v = id", "ALTER TABLE late.t ADD x INT"];
    scene.source.run(&later).await?;
    scene.pause(&leader).await?;
    goes_on(&scene, &leader, 3).await?;
    equal(&scene, &["shop.t", "late.t", "late.keyless", "twice.t"]).await?;

    // Taken out and in again, as the refusal advises.
    take(&mut scene, "shop, late", "");
    scene.source.run(&["ALTER TABLE twice.t ADD w INT", "INSERT INTO twice.t VALUES (2, 2)"]).await?;
    goes_on(&scene, &leader, 4).await?;
    take(&mut scene, "shop, late, twice", "");
    let (why, sql) = (refused(&scene, &leader, 5).await?, "DROP TABLE `twice`.`t`");
    assert!(why.contains(sql), "{why}");
    scene.target.run(&[sql]).await?;
    loads(&scene, &leader, 6, "`twice`.`t`").await?;
    scene.source.run(&["INSERT INTO twice.t VALUES (3, 3)"]).await?;
    scene.caught_up().await?;
    equal(&scene, &["late.keyless", "twice.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn added_tables_join_a_stream_by_position() -> Result<()> {
    behind_the_source(Flavor::MariaDb, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn added_tables_join_a_stream_by_gtid() -> Result<()> {
    behind_the_source(Flavor::MySql, true).await
}

#[cfg(feature = "test-switches")]
#[tokio::test(flavor = "multi_thread")]
async fn the_worker_is_killed_at_each_step_while_rows_change() -> Result<()> {
    let (mut scene, _) = scene(Flavor::MariaDb, true).await?;
    scene.source.run(&["CREATE TABLE late.keyless (v INT)", "CREATE TABLE shop.keyless (v INT)"]).await?;
    take(&mut scene, "shop, late", "");
    scene.worker().kill9()?;
    scene.holds = true;
    scene.start_worker()?;
    let tables = ["shop.t", "shop.keyless", "late.t", "late.keyless"];
    for (epoch, failpoint) in
        (3..).zip(["half_plan", "after_plan", "after_intent", "before_begin", "after_begin"])
    {
        scene.hold(failpoint)?;
        let leader = scene.leader(epoch).await?;
        leader.assign(scene.bound(epoch, MetaStage::MetaCreated)).await?;
        scene.kill_at(failpoint).await?;
        if failpoint == "before_begin" {
            // All its chunks are recorded as done.
            scene.target.run(&["DROP TABLE late.t"]).await?;
        }
        for table in tables {
            scene.source.run(&[&format!("INSERT INTO {table} VALUES ({epoch})")]).await?;
        }
    }
    let _leader = scene.sync(9, 9, MetaStage::MetaCreated).await?;
    scene.caught_up().await?;
    equal(&scene, &tables).await
}

#[cfg(feature = "test-switches")]
#[tokio::test(flavor = "multi_thread")]
async fn a_load_that_is_given_up_at_its_keys_does_not_stop_the_stream() -> Result<()> {
    let (mut scene, _) = scene(Flavor::MariaDb, true).await?;
    let keyed = "CREATE TABLE late.k (id INT PRIMARY KEY, v INT, KEY (v)) SELECT seq id, seq v FROM late.seq_1_to_5000";
    scene.source.run(&[keyed, "ANALYZE TABLE late.k"]).await?;
    take(&mut scene, "shop, late", "");
    scene.worker().kill9()?;
    scene.holds = true;
    scene.start_worker()?;
    scene.hold("after_intent")?;
    let leader = scene.leader(3).await?;
    leader.assign(scene.bound(3, MetaStage::MetaCreated)).await?;
    scene.held("after_intent").await?;
    // Those that create the tables come first.
    let of_key = "SELECT 1 FROM dm_meta.t1_ddl WHERE sql_text LIKE '%ADD KEY%'";
    while rows(&scene.target, of_key).await?.is_empty() {
        scene.hold("after_intent")?;
        scene.release("after_intent")?;
        scene.held("after_intent").await?;
    }
    scene.kill_at("after_intent").await?;
    take(&mut scene, "shop", "");
    scene.source.run(&["INSERT INTO shop.t VALUES (7)"]).await?;
    let _leader = scene.sync(4, 4, MetaStage::MetaCreated).await?;
    scene.caught_up().await?;
    equal(&scene, &["shop.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shard_is_loaded_once_the_task_has_executed_what_concerns_its_table() -> Result<()> {
    let (mut scene, leader) = scene(Flavor::MariaDb, true).await?;
    let changes =
        ["UPDATE late.t SET id = id + 10", "TRUNCATE TABLE shop.t", "INSERT INTO shop.t VALUES (5)"];
    scene.source.run(&changes).await?;
    let route = "{schema-pattern: late, target-schema: shop}";
    take(&mut scene, "shop, late", route);
    let why = refused(&scene, &leader, 2).await?;
    assert!(why.contains("TRUNCATE") && why.contains("former block-allow-list"), "{why}");
    take(&mut scene, "shop", "");
    goes_on(&scene, &leader, 3).await?;
    take(&mut scene, "shop, late", route);
    loads(&scene, &leader, 4, "`late`.`t`").await?;
    same(&scene, "SELECT id FROM shop.t UNION ALL SELECT id FROM late.t", "SELECT id FROM shop.t").await
}

/// The target would delete the copied child when the stream comes to the earlier DELETE of its parent.
#[tokio::test(flavor = "multi_thread")]
async fn a_cascading_key_to_a_table_of_the_task_is_refused() -> Result<()> {
    let (mut scene, leader) = scene(Flavor::MariaDb, true).await?;
    scene
        .source
        .run(&["ALTER TABLE late.t ADD FOREIGN KEY (id) REFERENCES shop.t (id) ON DELETE CASCADE"])
        .await?;
    take(&mut scene, "shop, late", "");
    let why = refused(&scene, &leader, 2).await?;
    assert!(why.contains("foreign key of `late`.`t` to `shop`.`t`"), "{why}");
    assert!(rows(&scene.target, "SHOW DATABASES LIKE 'late'").await?.is_empty(), "something was changed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_an_added_table_that_was_made_anew_are_passed_over() -> Result<()> {
    let (mut scene, leader) = scene(Flavor::MariaDb, true).await?;
    scene
        .source
        .run(&["INSERT INTO late.t VALUES (3)", "DROP TABLE late.t", "CREATE TABLE late.t SELECT 4 AS v"])
        .await?;
    take(&mut scene, "shop, late", "");
    loads(&scene, &leader, 2, "`late`.`t`").await?;
    equal(&scene, &["late.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_lose_or_double_copied_rows_is_refused() -> Result<()> {
    let (mut scene, leader) = scene(Flavor::MariaDb, true).await?;
    scene.target.run(&["ALTER TABLE shop.t DROP PRIMARY KEY"]).await?;
    for (epoch, setting, words) in [
        (2, "    mydumper: {extra-args: '-B shop'}\n", "`extra-args` leaves `late`.`t` out"),
        (3, "    syncer: {safe-mode: true}\n", "in safe mode"),
        (4, "", "may have rows of `late`.`t`"),
    ] {
        take(&mut scene, "shop, late", "{schema-pattern: late, target-schema: shop}");
        scene.with_more_rules(setting, "");
        let told = item(&scene).await?;
        assert!(told.state == "failure" && told.message.contains(words), "{told:?}");
        leader.assign(scene.bound(epoch, MetaStage::MetaCreated)).await?;
        leader
            .until(words, crate::scene::CAUGHT_UP, |s| s.errors.iter().any(|e| e.message.contains(words)))
            .await?;
    }
    Ok(())
}
