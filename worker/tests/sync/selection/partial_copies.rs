//! Copies of a subset of the tables and rows, and columns that only the target has.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::Flavor;
use mysql_async::prelude::Queryable;

use crate::{
    harness::fixture::{WorkerFixture, assert_same_rows},
    stream::source_changes::wait_for_error_text,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const TABLES: [&str; 7] = [
    "CREATE DATABASE shop",
    "CREATE DATABASE log",
    "CREATE TABLE shop.a (id INT PRIMARY KEY, v VARCHAR(9))",
    "CREATE TABLE shop.tmp_b (id INT PRIMARY KEY)",
    "CREATE TABLE log.c (id INT PRIMARY KEY)",
    "INSERT INTO shop.a VALUES (1, 'one'), (2, 'two'), (30, 'thirty')",
    "INSERT INTO log.c VALUES (1), (30)",
];

/// Returns the name and the row IDs of each target table.
async fn copied_tables(fixture: &WorkerFixture) -> Result<Vec<String>> {
    let sql = "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.TABLES WHERE TABLE_SCHEMA IN ('shop', 'log')";
    let mut found = Vec::new();
    for name in fixture.target.rows(sql).await? {
        let name = name.trim_matches('\'').to_owned();
        found.push(format!(
            "{name} {}",
            fixture.target.rows(&format!("SELECT id FROM {name}")).await?.join(" ")
        ));
    }
    found.sort();
    Ok(found)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subset_is_dumped_to_and_loaded_from_the_configured_directory() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.run(&TABLES).await?;
    let dir = fixture.scratch.path().join("here");
    fixture.dump_into(&dir);
    fixture.add_rules(
        "    mydumper-config-name: some\n",
        "mydumpers:\n  some: {where: 'id < 30', chunk-filesize: 0, extra-args: '-B shop'}\n",
    );
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert!(dir.join("metadata").exists() && dir.join("shop.a.0000000000000.sql").exists());
    fixture.load_from("load", &dir);
    fixture.recreate_task(&leader, 2, |s| s.task_revision = 2).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert_eq!(copied_tables(&fixture).await?, ["shop.a '1' '2'", "shop.tmp_b "]);
    Ok(())
}

/// Asserts that automatic timestamps in target-only columns are in local time, `utc_offset` seconds from UTC,
/// as they are for other clients.
async fn assert_target_columns_use_local_time(flavor: Flavor, zone: &str, utc_offset: i64) -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, flavor, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.t VALUES (1, 1), (2, 2)",
        ])
        .await?;
    fixture
        .target
        .run(&[
            "SET GLOBAL time_zone = '+05:00'",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, made DATETIME DEFAULT CURRENT_TIMESTAMP, changed DATETIME(3) NULL ON UPDATE \
             CURRENT_TIMESTAMP(3), ts TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)",
        ])
        .await?;
    fixture.load_first();
    if !zone.is_empty() {
        fixture.set_rules("", &format!("timezone: '{zone}'\n"));
    }
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (3, 3), (4, 4)"]).await?;
    fixture.wait_caught_up().await?;
    fixture
        .source
        .run(&["UPDATE shop.t SET v = 5 WHERE id = 1", "UPDATE shop.t SET v = v + 1 WHERE id > 2"])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id, v FROM shop.t", "SELECT id, v FROM shop.t").await?;
    let mut conn = fixture.target.conn().await?;
    conn.query_drop("SET time_zone = '+00:00'").await?;
    let near =
        |column: &str| format!("ABS(TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), {column}) - {utc_offset}) < 600");
    let sql = format!(
        "SELECT SUM({}), SUM(COALESCE({}, 0)), SUM(ABS(TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), ts)) < 600) FROM shop.t",
        near("made"),
        near("changed")
    );
    let found: (u64, u64, u64) = conn.query_first(sql).await?.context("no row")?;
    conn.disconnect().await?;
    assert_eq!(found, (4, 3, 4), "{zone}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn target_only_columns_get_the_targets_local_time() -> Result<()> {
    assert_target_columns_use_local_time(Flavor::MariaDb, "", 5 * 3600).await?;
    assert_target_columns_use_local_time(Flavor::MySql, "-03:00", -3 * 3600).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_zone_that_the_target_does_not_know_is_named() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, made DATETIME DEFAULT NOW())",
        ])
        .await?;
    fixture.load_first();
    fixture.set_rules("", "timezone: Mars/Olympus\n");
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let message = wait_for_error_text(&leader, 20008).await?;
    assert!(message.contains("Mars/Olympus") && message.contains("mysql_tzinfo_to_sql"), "{message}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_load_copies_only_the_selected_tables_and_rows() -> Result<()> {
        let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
        fixture.source.run(&TABLES).await?;
        fixture.load_only();
        let leader = fixture.leader(1).await?;
        leader.assign(Vec::new()).await?;
        for (epoch, block, expected) in [
            (1, "where: 'id > 1', extra-args: '-B shop'", vec!["shop.a '2' '30'", "shop.tmp_b "]),
            (
                2,
                "extra-args: \"-f '*.*,!shop.tmp_*' --where 'id < 3 -- few'\"",
                vec!["log.c '1'", "shop.a '1' '2'"],
            ),
            (3, "chunk-filesize: 0, extra-args: '-T log.c'", vec!["log.c '1' '30'"]),
            (4, "extra-args: '--tables-list=log.c,shop.tmp_b'", vec!["log.c '1' '30'", "shop.tmp_b "]),
            (5, "extra-args: '--filter shop.a'", vec!["shop.a '1' '2' '30'"]),
        ] {
            fixture.target.run(&["DROP DATABASE IF EXISTS shop", "DROP DATABASE IF EXISTS log"]).await?;
            fixture
                .set_rules("    mydumper-config-name: some\n", &format!("mydumpers:\n  some: {{{block}}}\n"));
            fixture.recreate_task(&leader, epoch, |s| s.remove_meta = true).await?;
            leader.wait_for_stage(Stage::Finished).await?;
            assert_eq!(copied_tables(&fixture).await?, expected, "{block}");
        }
        fixture.set_rules("    mydumper: {where: 'nobody = 1'}\n", "");
        fixture.recreate_task(&leader, 6, |s| s.remove_meta = true).await?;
        let seen =
            leader.wait_for_subtask("the task reports an error", TIMEOUT, |s| !s.errors.is_empty()).await?;
        assert!(seen.errors[0].workaround.contains("`where`"), "{seen:?}");
        assert_eq!(seen.stage(), Stage::Paused, "an unknown column must not be retried");
        Ok(())
    }
}
