//! Following an error's advice to reload the data leads to equal tables.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;

use crate::{
    full_copy::load_resume::wait_for_sync_unit,
    harness::{
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    stream::source_changes::{rotate_and_purge, wait_for_error_text},
};

const SELECT_A: &str = "SELECT * FROM shop.a";
const SELECT_B: &str = "SELECT * FROM shop.b";

/// Pauses the task, runs `changes`, and purges the binlog up to `next_file`. Returns the error of the resumed
/// task.
async fn purge_unread_binlog(
    fixture: &WorkerFixture,
    leader: &Leader,
    changes: &[&str],
    next_file: &str,
) -> Result<String> {
    fixture.pause(leader).await?;
    fixture.source.run(changes).await?;
    rotate_and_purge(fixture, next_file).await?;
    fixture.resume(leader).await?;
    wait_for_error_text(leader, 51009).await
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
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;

    let changes = ["DELETE FROM shop.a WHERE id = 1", "UPDATE shop.a SET v = 20 WHERE id = 2"];
    let advice = purge_unread_binlog(&fixture, &leader, &changes, "binlog.000002").await?;
    for part in [
        "`dmctl stop-task t1`",
        "empty the copied tables on the target",
        "`shop`.`a`, `shop`.`b`.",
        "existing rows are overwritten",
        "`dmctl start-task --remove-meta t1.yaml`",
    ] {
        assert!(advice.contains(part), "{part}: {advice}");
    }

    // Reload over the existing rows. Rows that the source has deleted remain, as the advice warns.
    fixture.recreate_task(&leader, 2, |s| s.remove_meta = true).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, &format!("{SELECT_A} UNION ALL SELECT 1, 1"), SELECT_A).await?;
    assert_same_rows(&fixture, SELECT_B, SELECT_B).await?;

    // Reload into empty tables, which makes them equal.
    let changes = ["DELETE FROM shop.a WHERE id = 2", "INSERT INTO shop.b VALUES (2, 2)"];
    purge_unread_binlog(&fixture, &leader, &changes, "binlog.000003").await?;
    fixture.target.run(&["DELETE FROM shop.a", "DELETE FROM shop.b"]).await?;
    fixture.recreate_task(&leader, 3, |s| s.remove_meta = true).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, SELECT_A, SELECT_A).await?;
    assert_same_rows(&fixture, SELECT_B, SELECT_B).await?;
    assert_eq!(fixture.target.rows(SELECT_A).await?.len(), 1);
    Ok(())
}

/// The origin of an existing row in a merged table is unknown, so the load must not overwrite it.
#[tokio::test]
async fn existing_rows_in_a_merged_table_stop_the_load() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.load_first();
    fixture.set_rules(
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
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.recreate_task(&leader, 2, |s| s.remove_meta = true).await?;
    let stopped = |s: &dm_proto::worker::SubtaskReport| !s.errors.is_empty();
    let seen =
        leader.wait_for_subtask("the load stops", crate::harness::fixture::CATCH_UP_TIMEOUT, stopped).await?;
    assert!(format!("{seen:?}").contains("1062"), "{seen:?}");
    Ok(())
}
