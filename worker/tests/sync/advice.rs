//! What the errors advise leads to equal tables.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;

use crate::{
    leader::Leader,
    load_resume::until_sync,
    scene::{Scene, rows, same},
    source::{purge, stops},
};

const A: &str = "SELECT * FROM shop.a";
const B: &str = "SELECT * FROM shop.b";

/// Purges what a paused task has not read yet; gives the error that it stops with.
async fn purged(scene: &Scene, leader: &Leader, changes: &[&str], new: &str) -> Result<String> {
    scene.pause(leader).await?;
    scene.source.run(changes).await?;
    purge(scene, new).await?;
    scene.resume(leader).await?;
    stops(leader, 51009).await
}

#[tokio::test]
async fn after_purged_binlogs_both_ways_of_loading_anew_work() -> Result<()> {
    let mut scene = Scene::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    scene.load_first();
    scene
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.a (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.a VALUES (1, 1), (2, 2), (3, 3)",
            "INSERT INTO shop.b VALUES (1, 1)",
        ])
        .await?;
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    scene.caught_up().await?;

    let changes = ["DELETE FROM shop.a WHERE id = 1", "UPDATE shop.a SET v = 20 WHERE id = 2"];
    let advice = purged(&scene, &leader, &changes, "binlog.000002").await?;
    for part in [
        "`stop-task t1`",
        "empty the copied tables at the target (",
        "`shop`.`a`, `shop`.`b`)",
        "rows that are left there are written over",
        "`start-task --remove-meta t1.yaml`",
    ] {
        assert!(advice.contains(part), "{part}: {advice}");
    }

    // Written over: what the source has deleted stays, as the advice says.
    scene.start_anew(&leader, 2, |s| s.remove_meta = true).await?;
    until_sync(&leader).await?;
    scene.caught_up().await?;
    same(&scene, &format!("{A} UNION ALL SELECT 1, 1"), A).await?;
    same(&scene, B, B).await?;

    // Emptied: equal.
    let changes = ["DELETE FROM shop.a WHERE id = 2", "INSERT INTO shop.b VALUES (2, 2)"];
    purged(&scene, &leader, &changes, "binlog.000003").await?;
    scene.target.run(&["DELETE FROM shop.a", "DELETE FROM shop.b"]).await?;
    scene.start_anew(&leader, 3, |s| s.remove_meta = true).await?;
    until_sync(&leader).await?;
    scene.caught_up().await?;
    same(&scene, A, A).await?;
    same(&scene, B, B).await?;
    assert_eq!(rows(&scene.target, A).await?.len(), 1);
    Ok(())
}

/// Rows of several tables in one: whose they are is not known, and none of them takes another one's place.
#[tokio::test]
async fn former_rows_of_merged_tables_stop_the_load() -> Result<()> {
    let mut scene = Scene::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    scene.load_first();
    scene.with_rules(
        "    route-rules: [all]\n",
        "routes:\n  all: {schema-pattern: shop, table-pattern: 't?', target-schema: shop, target-table: every}\n",
    );
    scene
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t1 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.t2 (id INT PRIMARY KEY)",
            "INSERT INTO shop.t1 VALUES (1)",
            "INSERT INTO shop.t2 VALUES (2)",
        ])
        .await?;
    let leader = scene.sync(1, 1, MetaStage::MetaNone).await?;
    scene.start_anew(&leader, 2, |s| s.remove_meta = true).await?;
    let stopped = |s: &dm_proto::worker::SubtaskReport| !s.errors.is_empty();
    let seen = leader.until("the load stops", crate::scene::CAUGHT_UP, stopped).await?;
    assert!(format!("{seen:?}").contains("1062"), "{seen:?}");
    Ok(())
}
