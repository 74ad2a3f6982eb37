//! Rows are decoded with the definitions, character sets and savepoints that applied when they were written.
//! Changes to excluded tables are skipped.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{DefinitionOp, DefinitionRequest, MetaStage, Stage};
use dm_tests::{Flavor, Server, ServerChoice};
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{TASK, WorkerFixture, assert_same_rows};

const RULES: &str = "block-allow-list:\n  some:\n    do-dbs: [shop, old, fresh, marker]\n";

async fn assert_tables_equal(fixture: &WorkerFixture, tables: &[&str]) -> Result<()> {
    for table in tables {
        let sql = format!("SELECT * FROM {table}");
        assert_same_rows(fixture, &sql, &sql).await?;
    }
    Ok(())
}

async fn start_fixture(flavor: impl ServerChoice) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(flavor, flavor, true).await?;
    fixture.set_rules("    block-allow-list: some\n", RULES);
    Ok(fixture)
}

/// Statements that create, fill and alter tables while the task is paused.
const PAUSED_CHANGES: [&str; 24] = [
    "CREATE TABLE shop.a (a INT PRIMARY KEY, b VARCHAR(10), c TEXT)",
    "INSERT INTO shop.a VALUES (1, 'é', 'é')",
    "ALTER TABLE shop.a CONVERT TO CHARACTER SET latin1",
    "INSERT INTO shop.a VALUES (2, 'é', 'é')",
    "CREATE TABLE old.a (a INT PRIMARY KEY, b VARCHAR(10), c TEXT)",
    "INSERT INTO old.a VALUES (1, 'é', 'é')",
    "CREATE TABLE old.l LIKE old.a",
    "INSERT INTO old.l SELECT * FROM old.a",
    "ALTER TABLE old.a CONVERT TO CHARACTER SET utf8mb4",
    "INSERT INTO old.a VALUES (2, 'é', '😀')",
    "ALTER DATABASE old CHARACTER SET utf8mb4",
    "CREATE TABLE old.b (a INT PRIMARY KEY, c TEXT)",
    "INSERT INTO old.b VALUES (1, '😀')",
    "CREATE DATABASE IF NOT EXISTS fresh CHARACTER SET latin1",
    "CREATE TABLE fresh.t (a INT PRIMARY KEY, c TEXT)",
    "INSERT INTO fresh.t VALUES (1, 'é')",
    "ALTER DATABASE fresh CHARACTER SET utf8mb4",
    "ALTER TABLE fresh.t CONVERT TO CHARACTER SET utf8mb4",
    "CREATE TABLE IF NOT EXISTS shop.i (a INT PRIMARY KEY, b INT)",
    "INSERT INTO shop.i VALUES (1, 2)",
    "ALTER TABLE shop.i CHANGE a z INT, CHANGE b a INT",
    "INSERT INTO shop.i VALUES (2, 3)",
    "CREATE TABLE IF NOT EXISTS shop.i (a INT PRIMARY KEY, b INT)",
    "INSERT INTO shop.i VALUES (3, 4)",
];

/// Changes to excluded tables, most of them in statement format.
const EXCLUDED_CHANGES: [&str; 16] = [
    "CREATE DATABASE other",
    "CREATE TABLE other.q (id INT, name VARCHAR(20) CHARACTER SET latin1, city VARCHAR(20), pos POINT)",
    "INSERT INTO other.q VALUES (1, 'é', 'é', ST_GeomFromText('POINT(1 2)'))",
    "CREATE TABLE other.hb (id INT PRIMARY KEY, value INT)",
    "CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value BIGINT)",
    "SET SESSION binlog_format = STATEMENT",
    "INSERT INTO other.hb VALUES (1, 1) ON DUPLICATE KEY UPDATE value = 1",
    "INSERT INTO mysql.rds_heartbeat2 (id, value) VALUES (1, 1) ON DUPLICATE KEY UPDATE value = 1",
    "REPLACE INTO other.hb SELECT 2, COUNT(*) FROM shop.i",
    "UPDATE other.hb h JOIN shop.i ON h.id = i.z SET h.value = i.a",
    "SELECT id, value FROM other.hb INTO OUTFILE '@@'",
    "DELETE other.hb FROM other.hb JOIN shop.i ON hb.id = i.z",
    "LOAD DATA INFILE '@@' INTO TABLE other.hb",
    "BEGIN",
    "UPDATE other.hb SET value = 7",
    "COMMIT",
];

/// Asserts that a backlog is decoded with its historical definitions, and that statement-format changes are
/// skipped unless they can affect a migrated table.
async fn assert_backlog_decoded(fixture: &WorkerFixture, tables: &[&str]) -> Result<()> {
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE DATABASE old CHARACTER SET latin1"]).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&PAUSED_CHANGES).await?;
    let file = fixture.source.inner_dir()?.join("loaded").display().to_string();
    let others: Vec<String> = EXCLUDED_CHANGES.iter().map(|sql| sql.replace("@@", &file)).collect();
    fixture.source.run(&others.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_tables_equal(fixture, tables).await?;
    // A trigger changes a migrated table without any row event in the binlog.
    fixture
        .source
        .run(&[
            "CREATE TRIGGER other.tr AFTER INSERT ON other.hb FOR EACH ROW INSERT INTO shop.i VALUES (NEW.id, 0)",
            "SET SESSION binlog_format = STATEMENT",
            "INSERT INTO other.hb VALUES (9, 9)",
        ])
        .await?;
    let seen = leader
        .wait_for_subtask("the task stops", Duration::from_secs(60), |s| {
            !s.errors.is_empty() && s.stage() == Stage::Paused
        })
        .await?;
    let error = &seen.errors[0];
    assert!(error.code == 36014 && error.message.contains("trigger other.tr"), "{error:?}");
    Ok(())
}

const TABLES: [&str; 6] = ["shop.a", "old.a", "old.l", "old.b", "fresh.t", "shop.i"];

#[tokio::test(flavor = "multi_thread")]
async fn rows_use_historical_definitions_on_mysql() -> Result<()> {
    assert_backlog_decoded(&start_fixture(Flavor::MySql).await?, &TABLES).await
}

/// By default, MariaDB does not log character sets in its events.
#[tokio::test(flavor = "multi_thread")]
async fn rows_use_historical_definitions_on_mariadb() -> Result<()> {
    assert_backlog_decoded(&start_fixture(Flavor::MariaDb).await?, &TABLES).await
}

/// Asserts that logged character sets are matched to the right columns. Servers differ in which column types
/// have an entry.
async fn logged_character_sets(server: Server, kind: &str, value: &str) -> Result<()> {
    let columns = "a VARCHAR(20) CHARACTER SET latin1, u VARCHAR(20) CHARACTER SET utf8mb4, b VARCHAR(20) CHARACTER SET latin1";
    let fixture = start_fixture(server).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let first = format!("CREATE TABLE shop.f (id INT PRIMARY KEY, x {kind}, {columns})");
    let last = format!("CREATE TABLE shop.l (id INT PRIMARY KEY, title VARCHAR(99), body TEXT, x {kind})");
    let into_first = format!("INSERT INTO shop.f VALUES (1, {value}, 'é', 'é😀', 'é')");
    let into_last = format!("INSERT INTO shop.l VALUES (1, 'é', '😀', {value})");
    let mut statements = vec!["CREATE DATABASE shop", &first, &last];
    let levels = ["SET GLOBAL binlog_row_metadata = MINIMAL", "SET GLOBAL binlog_row_metadata = FULL"];
    for level in levels {
        statements.extend([level, &into_first, &into_last, "UPDATE shop.f SET b = 'ü', u = '😀'"]);
        statements.extend([
            "UPDATE shop.f SET id = id + 1 ORDER BY id DESC",
            "UPDATE shop.l SET id = id + 1 ORDER BY id DESC",
        ]);
    }
    fixture.source.run(&statements).await?;
    fixture.wait_caught_up().await?;
    assert_tables_equal(&fixture, &["shop.f", "shop.l"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn logged_character_sets_belong_to_their_columns_on_mariadb() -> Result<()> {
    logged_character_sets(Server::MariaDb, "POINT", "ST_GeomFromText('POINT(1 2)')").await
}

#[tokio::test(flavor = "multi_thread")]
async fn logged_character_sets_belong_to_their_columns_on_mysql() -> Result<()> {
    logged_character_sets(Server::MySql80, "POINT", "ST_GeomFromText('POINT(1 2)')").await
}

#[tokio::test(flavor = "multi_thread")]
async fn logged_character_sets_belong_to_their_columns_on_mysql_97() -> Result<()> {
    logged_character_sets(Server::MySql97, "VECTOR(2)", "STRING_TO_VECTOR('[1,2]')").await
}

/// Only the operator, by following the advice, can supply the character set that the column had when the row
/// was written.
#[tokio::test(flavor = "multi_thread")]
async fn the_advice_about_a_character_set_keeps_the_text() -> Result<()> {
    let mut fixture = start_fixture(Flavor::MariaDb).await?;
    let create = "CREATE TABLE shop.x (a INT PRIMARY KEY, c LONGTEXT) CHARACTER SET latin1";
    for database in [&fixture.source, &fixture.target] {
        database.run(&["CREATE DATABASE shop", create]).await?;
    }
    fixture.mark_start().await?;
    let change = "ALTER TABLE shop.x CONVERT TO CHARACTER SET utf8mb4";
    fixture.source.run(&["INSERT INTO shop.x VALUES (1, 'é')", change]).await?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let stopped = leader
        .wait_for_subtask("the task stops", Duration::from_secs(60), |s| {
            !s.errors.is_empty() && s.stage() == Stage::Paused
        })
        .await?;
    let error = &stopped.errors[0];
    let advice = "`dmctl binlog-schema update t1 shop x FILE -s s1`";
    assert!(error.code == 51013 && error.workaround.contains(advice), "{error:?}");
    let given = DefinitionRequest {
        source_id: "s1".to_owned(),
        task: TASK.to_owned(),
        task_revision: 1,
        op: DefinitionOp::DefinitionSet.into(),
        schema: "shop".to_owned(),
        table: "x".to_owned(),
        create: create.to_owned(),
        ..DefinitionRequest::default()
    };
    let set = leader.request_definition(&fixture.address, given).await?;
    assert!(set.error.is_none(), "{set:?}");
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_tables_equal(&fixture, &["shop.x"]).await
}

/// Rolled-back rows remain in the binlog if the transaction has created a temporary table.
#[tokio::test(flavor = "multi_thread")]
async fn savepoints_with_any_name() -> Result<()> {
    let fixture = start_fixture(Flavor::MariaDb).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (a INT PRIMARY KEY)"]).await?;
    for (n, mode, [first, second, back]) in [
        (10, "", ["`x b`", "`y b`", "`x b`"]),
        (20, "", ["`a``b`", "`b`", "`A``B`"]),
        (30, "ANSI_QUOTES", ["\"q\"\"`\"", "\"`\"", "\"Q\"\"`\""]),
        (40, "", ["日本", "日木", "日本"]),
        (50, "", ["É", "x", "é"]),
    ] {
        let insert = |i: u32| format!("INSERT INTO shop.t VALUES ({})", n + i);
        let statements = [
            format!("SET sql_mode = '{mode}'"),
            if n == 40 { "SET character_set_client = gbk" } else { "SET NAMES utf8mb4" }.to_owned(),
            "BEGIN".to_owned(),
            insert(1),
            "CREATE TEMPORARY TABLE shop.tmp (a INT)".to_owned(),
            format!("SAVEPOINT {first}"),
            insert(2),
            format!("SAVEPOINT {second}"),
            insert(3),
            format!("ROLLBACK TO SAVEPOINT {back}"),
            "COMMIT".to_owned(),
        ];
        fixture.source.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    fixture.wait_caught_up().await?;
    assert_tables_equal(&fixture, &["shop.t"]).await
}

/// Replicates names and comments from a GBK client. Two of the characters contain the bytes of a backslash
/// and a backtick.
async fn ddl_in_gbk(flavor: Flavor) -> Result<()> {
    let fixture = start_fixture(flavor).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4"]).await?;
    let mut client = fixture.source.conn().await?;
    client.query_drop("SET NAMES gbk").await?;
    client
        .query_drop(
            &b"CREATE TABLE shop.`\xC1\xAA\x95\x5C` (a INT COMMENT '\xC4\xE3\xBA\xC3', b INT COMMENT '\x81\x60')"[..],
        )
        .await?;
    client.query_drop(&b"INSERT INTO shop.`\xC1\xAA\x95\x5C` VALUES (1, 2)"[..]).await?;
    // The server rewrites DROP TABLE before logging it.
    client.query_drop(&b"CREATE TABLE shop.`gone \xC1\xAA\x95\x5C` (a INT)"[..]).await?;
    client.query_drop(&b"DROP TABLE shop.`gone \xC1\xAA\x95\x5C`"[..]).await?;
    client.disconnect().await?;
    fixture.wait_caught_up().await?;
    let columns = "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_COMMENT FROM information_schema.COLUMNS \
                   WHERE TABLE_SCHEMA = 'shop'";
    assert!(
        fixture
            .target
            .rows(columns)
            .await?
            .concat()
            .contains(&"\u{4F60}\u{597D}".as_bytes().escape_ascii().to_string())
    );
    assert_same_rows(&fixture, columns, columns).await?;
    assert_same_rows(
        &fixture,
        "SELECT * FROM shop.`\u{8054}\u{661E}`",
        "SELECT * FROM shop.`\u{8054}\u{661E}`",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_ddl_in_gbk() -> Result<()> {
    ddl_in_gbk(Flavor::MariaDb).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_ddl_in_gbk() -> Result<()> {
        ddl_in_gbk(Flavor::MySql).await
    }
}
