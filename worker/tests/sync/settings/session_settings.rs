//! SQL modes and time zones of the source, the target and the task change no value. A variable that the
//! target rejects is named.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows, run_pre_check};

const SET_UNUSUAL_SQL_MODE: &str =
    "SET GLOBAL sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'";
const ROWS: &str = "SELECT id, HEX(RTRIM(c)), HEX(v), UNIX_TIMESTAMP(ts), dt, da, n FROM d.t";

/// Writes rows under various SQL modes and time zones, with IDs starting at `first`.
async fn write_in_various_modes(fixture: &WorkerFixture, first: u32) -> Result<()> {
    let mut conn = fixture.source.conn().await?;
    let written = [
        // Without strict mode, the server truncates values and accepts zero dates.
        ("", "+00:00", "'ab', 'x ', '2020-06-01 12:00:00.5', '0000-00-00', '0000-00-00', 300"),
        ("", "-11:00", "'ab\t', 'tr\\\\', '2020-06-01 12:00:00.5', '2020-00-00', '2020-01-00', -300"),
        ("STRICT_ALL_TABLES", "+13:00", "'', '', '2020-06-01 12:00:00.5', NULL, NULL, NULL"),
        (
            "ANSI_QUOTES",
            "+05:45",
            "'\"q\"', 'a''b', '2020-01-01 00:00:00', '2020-01-01 00:00:00', '2020-01-01', 1",
        ),
        ("NO_BACKSLASH_ESCAPES", "SYSTEM", "'a\\b', 'c\\', NULL, '2020-01-01 00:00:00', '2020-01-01', 1"),
        (
            "ALLOW_INVALID_DATES",
            "+00:00",
            "'a', 'b', '1970-01-01 00:00:01', '2020-02-31 00:00:00', '2020-02-31', 1",
        ),
        (
            "PAD_CHAR_TO_FULL_LENGTH",
            "+00:00",
            "'pad', 'pad', '0000-00-00', '2020-02-01 00:00:00', '2020-02-01', 1",
        ),
    ];
    for (id, (mode, zone, values)) in (first..).zip(written) {
        conn.query_drop(format!("SET sql_mode = '{mode}', time_zone = '{zone}'")).await?;
        conn.query_drop(format!("INSERT INTO d.t VALUES ({id}, {values})")).await?;
        conn.query_drop(format!("INSERT INTO d.pad VALUES ({id}, 'a{id}')")).await?;
    }
    // Change rows under a different mode and time zone than they were inserted with.
    conn.query_drop("SET sql_mode = 'PAD_CHAR_TO_FULL_LENGTH', time_zone = '-03:30'").await?;
    conn.query_drop(format!("UPDATE d.t SET n = 7, ts = '2021-03-28 02:30:00' WHERE id = {first}")).await?;
    conn.query_drop(format!("UPDATE d.pad SET c = CONCAT('z', id) WHERE id = {}", first + 1)).await?;
    conn.query_drop(format!("DELETE FROM d.pad WHERE id = {}", first + 2)).await?;
    conn.disconnect().await?;
    Ok(())
}

async fn assert_settings_change_no_value(source: Flavor, target: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.source.run(&[SET_UNUSUAL_SQL_MODE, "SET GLOBAL time_zone = '+07:00'"]).await?;
    fixture.target.run(&[SET_UNUSUAL_SQL_MODE, "SET GLOBAL time_zone = '-05:00'"]).await?;
    fixture
        .source
        .run(&[
            "SET sql_mode = ''",
            "CREATE DATABASE d CHARACTER SET utf8mb4",
            "CREATE TABLE d.t (id INT PRIMARY KEY, c CHAR(8), v VARCHAR(40), ts TIMESTAMP(3) NULL, dt DATETIME NULL, da DATE \
             NULL, n TINYINT) CHARSET=utf8mb4",
            "CREATE TABLE d.pad (id INT PRIMARY KEY, c CHAR(8)) CHARSET=utf8mb4",
        ])
        .await?;
    // A VARCHAR column on the target would preserve any wrong padding.
    fixture
        .target
        .run(&[
            "CREATE DATABASE d CHARACTER SET utf8mb4",
            "CREATE TABLE d.pad (id INT PRIMARY KEY, c VARCHAR(8)) CHARSET=utf8mb4",
        ])
        .await?;
    write_in_various_modes(&fixture, 1).await?;
    fixture.load_first();
    fixture.target_lines = "  session:\n    sql_mode: \"ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH\"\n    time_zone: \
                          \"+09:00\"\n    foreign_key_checks: 0\n    sql_safe_updates: 0\n";
    fixture.set_rules("", "timezone: \"+02:00\"\n");
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    write_in_various_modes(&fixture, 101).await?;
    let mut conn = fixture.source.conn().await?;
    for sql in [
        "SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'",
        r#"CREATE TABLE "d"."q" ("id" INT PRIMARY KEY, "v" VARCHAR(9) DEFAULT 'x\y')"#,
        r#"INSERT INTO "d"."q" ("id") VALUES (1)"#,
        r#"ALTER TABLE "d"."q" ADD COLUMN "w" VARCHAR(9) NOT NULL DEFAULT 'a''\' COMMENT 'it\'"#,
        "SET sql_mode = ''",
        "ALTER TABLE d.q ADD COLUMN z DATE NOT NULL DEFAULT '0000-00-00'",
        "SET time_zone = '+11:00'",
        "ALTER TABLE d.q ADD COLUMN ts TIMESTAMP NOT NULL DEFAULT '2020-01-01 00:00:00'",
        "INSERT INTO d.q (id) VALUES (2)",
    ] {
        conn.query_drop(sql).await?;
    }
    conn.disconnect().await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ROWS, ROWS).await?;
    let pad = "SELECT id, HEX(RTRIM(c)) FROM d.pad";
    assert_same_rows(&fixture, pad, "SELECT id, HEX(c) FROM d.pad").await?;
    let q = "SELECT id, HEX(v), HEX(w), z, UNIX_TIMESTAMP(ts) FROM d.q";
    assert_same_rows(&fixture, q, q).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_change_no_value_from_mariadb_to_mysql() -> Result<()> {
    assert_settings_change_no_value(Flavor::MariaDb, Flavor::MySql).await
}

/// The pre-check reports one item for each variable that the target rejects.
#[tokio::test(flavor = "multi_thread")]
async fn a_variable_that_the_target_rejects_is_named() -> Result<()> {
    for target in [Flavor::MySql, Flavor::MariaDb] {
        let mut fixture = WorkerFixture::start(Flavor::MariaDb, target, true).await?;
        fixture.target_lines = "  session: {no_such_variable: 1, sql_mode: \"ANSI_QUOTES,NO_SUCH_MODE\", max_connections: 5, \
                              div_precision_increment: 6}\n";
        let answer = run_pre_check(&fixture).await?;
        let failed: Vec<_> = answer.items.iter().filter(|i| i.name == "target_session").collect();
        assert_eq!(failed.len(), 3, "{failed:?}");
        for (item, words) in failed.iter().zip(["max_connections", "no_such_variable", "NO_SUCH_MODE"]) {
            assert_eq!(item.error.as_ref().unwrap().code, 20071, "{item:?}");
            assert!(item.message.contains(words), "{words}: {item:?}");
        }
        fixture.target_lines = "  session: {div_precision_increment: 6, sql_mode: \"ANSI_QUOTES\"}\n";
        let answer = run_pre_check(&fixture).await?;
        assert!(
            answer.items.iter().any(|i| i.name == "target_session" && i.state == "success"),
            "{answer:?}"
        );
        fixture.target_lines = "  session: {completion_type: CHAIN}\n";
        let answer = run_pre_check(&fixture).await?;
        let failed = answer.items.iter().find(|i| i.state == "failure").unwrap();
        assert_eq!((failed.name.as_str(), failed.error.as_ref().unwrap().code), ("task_config", 20071));
        assert!(failed.message.contains("`completion_type`"), "{failed:?}");
    }
    Ok(())
}

/// Any spelling of the value that the target accepts enables the checks.
#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_are_checked_if_configured() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let child = "CREATE TABLE d.child (id INT PRIMARY KEY, p INT)";
    fixture.source.run(&["CREATE DATABASE d", child]).await?;
    fixture.mark_start().await?;
    let parent = "CREATE TABLE d.parent (id INT PRIMARY KEY)";
    let joined = "ALTER TABLE d.child ADD FOREIGN KEY (p) REFERENCES d.parent (id)";
    fixture.target.run(&["CREATE DATABASE d", parent, child, joined]).await?;
    fixture.target_lines = "  session: {foreign_key_checks: true}\n";
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO d.child VALUES (1, 7)"]).await?;
    let refused =
        leader.wait_for_subtask("the target's refusal", CATCH_UP_TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert!(format!("{refused:?}").contains("foreign key constraint fails"), "{refused:?}");
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn sessions_change_no_value_from_mysql_to_mariadb() -> Result<()> {
        assert_settings_change_no_value(Flavor::MySql, Flavor::MariaDb).await
    }
}
