//! Following an error's advice to reload the data leads to equal tables.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;

use crate::{
    fixture::{WorkerFixture, rows, same},
    leader::Leader,
    load_resume::until_sync,
    source::{purge, stops},
};

const A: &str = "SELECT * FROM shop.a";
const B: &str = "SELECT * FROM shop.b";

/// Pauses the task, runs `changes`, and purges the binlog up to `next_file`. Returns the error of the resumed
/// task.
async fn purged(
    fixture: &WorkerFixture,
    leader: &Leader,
    changes: &[&str],
    next_file: &str,
) -> Result<String> {
    fixture.pause(leader).await?;
    fixture.source.run(changes).await?;
    purge(fixture, next_file).await?;
    fixture.resume(leader).await?;
    stops(leader, 51009).await
}

#[tokio::test]
async fn both_ways_to_reload_work_after_a_binlog_purge() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.load_first();
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.a (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.a VALUES (1, 1), (2, 2), (3, 3)",
            "INSERT INTO shop.b VALUES (1, 1)",
        ])
        .await?;
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.caught_up().await?;

    let changes = ["DELETE FROM shop.a WHERE id = 1", "UPDATE shop.a SET v = 20 WHERE id = 2"];
    let advice = purged(&fixture, &leader, &changes, "binlog.000002").await?;
    for part in [
        "`stop-task t1`",
        "empty the copied tables on the target",
        "`shop`.`a`, `shop`.`b`.",
        "existing rows are overwritten",
        "`start-task --remove-meta t1.yaml`",
    ] {
        assert!(advice.contains(part), "{part}: {advice}");
    }

    // Reload over the existing rows. Rows that the source has deleted remain, as the advice warns.
    fixture.start_anew(&leader, 2, |s| s.remove_meta = true).await?;
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, &format!("{A} UNION ALL SELECT 1, 1"), A).await?;
    same(&fixture, B, B).await?;

    // Reload into empty tables, which makes them equal.
    let changes = ["DELETE FROM shop.a WHERE id = 2", "INSERT INTO shop.b VALUES (2, 2)"];
    purged(&fixture, &leader, &changes, "binlog.000003").await?;
    fixture.target.run(&["DELETE FROM shop.a", "DELETE FROM shop.b"]).await?;
    fixture.start_anew(&leader, 3, |s| s.remove_meta = true).await?;
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, A, A).await?;
    same(&fixture, B, B).await?;
    assert_eq!(rows(&fixture.target, A).await?.len(), 1);
    Ok(())
}

/// The origin of an existing row in a merged table is unknown, so the load must not overwrite it.
#[tokio::test]
async fn existing_rows_in_a_merged_table_stop_the_load() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.load_first();
    fixture.with_rules(
        "    route-rules: [all]\n",
        "routes:\n  all: {schema-pattern: shop, table-pattern: 't?', target-schema: shop, target-table: every}\n",
    );
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t1 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.t2 (id INT PRIMARY KEY)",
            "INSERT INTO shop.t1 VALUES (1)",
            "INSERT INTO shop.t2 VALUES (2)",
        ])
        .await?;
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.start_anew(&leader, 2, |s| s.remove_meta = true).await?;
    let stopped = |s: &dm_proto::worker::SubtaskReport| !s.errors.is_empty();
    let seen = leader.until("the load stops", crate::fixture::CAUGHT_UP, stopped).await?;
    assert!(format!("{seen:?}").contains("1062"), "{seen:?}");
    Ok(())
}
