//! A task resumes from the meta schema that the first version stored on the target.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{DatabaseOptions, Flavor};

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

/// The server ID in the GTIDs of the stored dump.
const SERVER_ID: u32 = 77;

/// Statements that ran on the source before the task started.
const BEFORE: [&str; 3] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.m_1 (id INT PRIMARY KEY, v VARCHAR(9), old INT)",
    "CREATE TABLE shop.m_2 (id INT PRIMARY KEY, v VARCHAR(9), old INT)",
];

/// Statements that the first version applied.
const APPLIED: [&str; 23] = [
    "CREATE TABLE shop.a (id INT PRIMARY KEY, x VARCHAR(10), y VARCHAR(10))",
    "INSERT INTO shop.a VALUES (1, 'x1', 'y1')",
    "ALTER TABLE shop.a ADD COLUMN n INT AFTER id",
    "INSERT INTO shop.a VALUES (2, 20, 'x2', 'y2')",
    "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT)",
    "CREATE TABLE shop.c (id INT PRIMARY KEY, v ENUM('no', 'yes'))",
    "ALTER TABLE shop.c RENAME TO shop.d",
    "ALTER TABLE shop.d MODIFY v ENUM('no', 'yes', 'perhaps'), ADD KEY (v)",
    "INSERT INTO shop.d VALUES (1, 'yes')",
    "CREATE TABLE shop.gone (id INT PRIMARY KEY)",
    "INSERT INTO shop.gone VALUES (1)",
    "DROP TABLE shop.gone",
    "CREATE TABLE shop.g (id INT PRIMARY KEY, v INT)",
    "INSERT INTO shop.g VALUES (1, 1), (2, 2)",
    "create /* gh-ost */ table shop._g_gho like shop.g",
    "alter /* gh-ost */ table shop._g_gho ADD COLUMN w INT NOT NULL DEFAULT 7 AFTER id",
    "insert /* gh-ost */ ignore into shop._g_gho (id, v) (select id, v from shop.g)",
    "INSERT INTO shop.m_1 VALUES (1, 'one', 1)",
    "INSERT INTO shop.m_2 VALUES (2, 'two', 2)",
    "ALTER TABLE shop.m_1 ADD COLUMN w INT",
    "ALTER TABLE shop.m_1 DROP COLUMN old",
    "CREATE TABLE shop.untouched (id INT PRIMARY KEY, v INT)",
    "INSERT INTO shop.b VALUES (100, 100)",
];

/// The first version was killed after executing this statement on the target, before recording it as done.
const PENDING: &str = "ALTER TABLE shop.b ADD COLUMN w INT FIRST";

/// Later statements on the source. Their first rows cannot be decoded with the source's current definitions.
const SINCE: [&str; 15] = [
    "INSERT INTO shop.b VALUES (5, 101, 101)",
    "INSERT INTO shop.a VALUES (3, 30, 'x3', 'y3')",
    "ALTER TABLE shop.a CHANGE x z VARCHAR(10) AFTER y, DROP COLUMN n",
    "INSERT INTO shop.a VALUES (4, 'y4', 'z4')",
    "INSERT INTO shop.d VALUES (2, 'perhaps')",
    "ALTER TABLE shop.d MODIFY v ENUM('perhaps', 'yes', 'no')",
    "INSERT INTO shop.d VALUES (3, 'no')",
    "INSERT INTO shop.g VALUES (3, 3)",
    "insert /* gh-ost */ ignore into shop._g_gho (id, v) (select id, v from shop.g)",
    "rename /* gh-ost */ table shop.g to shop._g_del, shop._g_gho to shop.g",
    "INSERT INTO shop.g VALUES (4, 8, 4)",
    "INSERT INTO shop.untouched VALUES (1, 1)",
    "ALTER TABLE shop.untouched ADD COLUMN w INT",
    "INSERT INTO shop.m_1 VALUES (3, 'three', 3)",
    "INSERT INTO shop.m_2 VALUES (4, 'four', 4)",
];

/// A dump of the target as the first version (commit 9d37e4f) left it, with the tests' cluster ID.
const TARGET_DUMP: &str = include_str!("../fixtures/dm_meta_0_1.sql");

/// A query for the table in which later versions store definitions.
const STORED_DEFINITIONS: &str = "SELECT schema_name, table_name FROM dm_meta.t1_definition";

/// Covers altered, renamed, dropped and merged tables, an online schema change in progress, and a DDL with an
/// unknown outcome.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_of_the_first_version_resumes() -> Result<()> {
    let source = DatabaseOptions { server_id: Some(SERVER_ID), ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(Flavor::MariaDb, source, Flavor::MariaDb).await?;
    fixture.set_rules(
        "    route-rules: [merged]\n",
        "shard-mode: optimistic\nroutes:\n  merged: {schema-pattern: shop, table-pattern: \"m_*\", target-schema: shop, target-table: m}\n",
    );
    fixture.source.run(&BEFORE).await?;
    fixture.mark_start().await?;
    fixture.source.run(&APPLIED).await?;
    fixture.source.run(&[PENDING]).await?;
    fixture.source.run(&SINCE).await?;
    let dump: Vec<&str> = TARGET_DUMP.split(";\n").filter(|sql| !sql.trim().is_empty()).collect();
    fixture.target.run(&dump).await?;
    // The source fingerprint belongs to another server that ran the same statements.
    fixture.target.run(&["UPDATE dm_meta.t1_checkpoint SET position_proof = ''"]).await?;

    let leader = fixture.start_sync(5, 5, MetaStage::MetaCreated).await?;
    assert_all_tables_equal(&fixture).await?;
    let text =
        fixture.target.rows("SELECT table_schemas FROM dm_meta.t1_checkpoint WHERE stream = 0").await?;
    // The first version would show this text in its error.
    assert!(text[0].contains("t1_definition has them") && text[0].contains("please upgrade"), "{text:?}");
    assert!(fixture.target.rows(STORED_DEFINITIONS).await?.contains(&"'', 'all'".to_owned()));

    // The task also resumes from the converted format.
    drop(leader);
    fixture.worker().kill9()?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.a VALUES (5, 'y5', 'z5')",
            "ALTER TABLE shop.a DROP COLUMN y",
            "INSERT INTO shop.a VALUES (6, 'z6')",
        ])
        .await?;
    fixture.start_worker()?;
    let _leader = fixture.start_sync(6, 6, MetaStage::MetaCreated).await?;
    assert_all_tables_equal(&fixture).await?;
    let kept = fixture.target.rows(STORED_DEFINITIONS).await?;
    assert!(kept.contains(&"'shop', 'a'".to_owned()), "{kept:?}");
    Ok(())
}

async fn assert_all_tables_equal(fixture: &WorkerFixture) -> Result<()> {
    fixture.wait_caught_up().await?;
    for table in ["a", "b", "d", "g", "untouched"] {
        let all = format!("SELECT * FROM shop.{table}");
        assert_same_rows(fixture, &all, &all).await?;
    }
    let shards = "SELECT id, v, w FROM shop.m_1 UNION ALL SELECT id, v, NULL FROM shop.m_2";
    assert_same_rows(fixture, shards, "SELECT id, v, w FROM shop.m").await
}
