//! The global settings of the servers do not change the result of a migration.
use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::{
    Database, TARGET_USER,
    pairs::{MARIADB_TO_MARIADB, MYSQL_57_TO_80, MYSQL_80_TO_57, MYSQL_80_TO_84, Pair},
};
use mysql_async::{Conn, prelude::Queryable};

use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture, run_pre_check};

/// Global settings that could disturb a migration. Each server gets the variables that it supports.
const AWKWARD_SETTINGS: [(&str, &str); 43] = [
    ("alter_algorithm", "'INSTANT'"),
    ("auto_increment_increment", "7"),
    ("autocommit", "0"),
    ("block_encryption_mode", "'aes-256-ecb'"),
    ("completion_type", "'RELEASE'"),
    ("default_regex_flags", "'EXTENDED'"),
    ("default_storage_engine", "'MyISAM'"),
    ("default_week_format", "3"),
    ("div_precision_increment", "0"),
    ("foreign_key_checks", "0"),
    ("group_concat_max_len", "4"),
    ("idle_readonly_transaction_timeout", "1"),
    ("idle_transaction_timeout", "1"),
    ("idle_write_transaction_timeout", "1"),
    ("innodb_table_locks", "0"),
    ("lc_messages", "'de_DE'"),
    ("lc_time_names", "'de_DE'"),
    ("max_execution_time", "1"),
    ("max_join_size", "1"),
    ("max_sort_length", "64"),
    ("max_statement_time", "0.001"),
    ("net_read_timeout", "1"),
    ("net_write_timeout", "1"),
    ("note_verbosity", "''"),
    ("restrict_fk_on_non_standard_key", "1"),
    ("show_create_table_verbosity", "1"),
    ("show_gipk_in_create_table_and_information_schema", "0"),
    ("sql_auto_is_null", "1"),
    ("sql_big_selects", "0"),
    ("sql_generate_invisible_primary_key", "1"),
    ("sql_if_exists", "1"),
    ("sql_mode", "'ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'"),
    ("sql_notes", "0"),
    ("sql_quote_show_create", "0"),
    ("sql_require_primary_key", "1"),
    ("sql_safe_updates", "1"),
    ("sql_select_limit", "1"),
    ("system_versioning_asof", "'2001-01-01 00:00:00'"),
    ("time_zone", "'+05:45'"),
    ("transaction_isolation", "'READ-UNCOMMITTED'"),
    ("transaction_read_only", "1"),
    ("tx_isolation", "'READ-UNCOMMITTED'"),
    ("tx_read_only", "1"),
];

/// Applies the awkward settings. Returns a session that was opened earlier and so keeps the usual ones.
async fn apply_awkward_settings(server: &Database) -> Result<Conn> {
    let mut conn = server.conn().await?;
    let known: Vec<(String, String)> = conn.query("SHOW GLOBAL VARIABLES").await?;
    for (name, value) in
        AWKWARD_SETTINGS.iter().filter(|(name, _)| known.iter().any(|(known, _)| known == name))
    {
        conn.query_drop(format!("SET GLOBAL {name} = {value}")).await.context(*name)?;
    }
    Ok(conn)
}

async fn table_rows(conn: &mut Conn, name: &str) -> Result<Vec<Vec<mysql_async::Value>>> {
    let rows: Vec<mysql_async::Row> = conn.query(format!("SELECT * FROM shop.{name} ORDER BY 1")).await?;
    Ok(rows.into_iter().map(mysql_async::Row::unwrap).collect())
}

async fn migrates_with_awkward_settings((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let numbers = (1..=3000).map(|n| format!("({n}, {})", n % 7)).collect::<Vec<_>>().join(",");
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            "CREATE TABLE shop.large (id INT PRIMARY KEY, kind INT, KEY (kind))",
            &format!("INSERT INTO shop.large (id, kind) VALUES {numbers}"),
            "CREATE TABLE shop.child (id INT PRIMARY KEY, kind INT, FOREIGN KEY (kind) REFERENCES shop.large (kind))",
            "CREATE TABLE shop.keyless (v INT, `order` CHAR(4))",
            "INSERT INTO shop.keyless VALUES (1, 'a'), (1, 'a'), (2, 'b\\\\')",
        ])
        .await?;
    if source == dm_tests::Server::MySql80 && target == dm_tests::Server::MySql84 {
        let generated = ["SET sql_generate_invisible_primary_key = 1", "CREATE TABLE shop.gipk (v INT)"];
        fixture.source.run(&[generated[0], generated[1], "INSERT INTO shop.gipk VALUES (1), (1)"]).await?;
    } else {
        fixture
            .source
            .run(&["CREATE TABLE shop.gipk (v INT)", "INSERT INTO shop.gipk VALUES (1), (1)"])
            .await?;
    }
    let (mut source, mut target) =
        tokio::try_join!(apply_awkward_settings(&fixture.source), apply_awkward_settings(&fixture.target))?;
    fixture.load_first();

    // MySQL 8 reserves two of the variables. The pre-check names both, and its advice removes the warnings.
    let warnings = async || -> Result<Vec<_>> {
        let items = run_pre_check(&fixture).await?.items.into_iter();
        Ok(items.filter(|item| item.name == "target_session" && item.state != "success").collect())
    };
    let reserved = warnings().await?;
    if matches!(fixture.target.server(), dm_tests::Server::MySql80 | dm_tests::Server::MySql84) {
        let named = |variable| reserved.iter().any(|item| item.message.contains(variable));
        assert!(
            named("sql_require_primary_key=ON") && named("sql_generate_invisible_primary_key=ON"),
            "{reserved:?}"
        );
        let grant =
            reserved[0].instruction.split('`').find(|part| part.starts_with("GRANT")).context("no GRANT")?;
        assert!(grant.contains(TARGET_USER));
        target.query_drop(grant).await?;
    }
    assert_eq!(warnings().await?, []);
    let failures: Vec<_> =
        run_pre_check(&fixture).await?.items.into_iter().filter(|item| item.state == "failure").collect();
    assert_eq!(failures, []);

    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    for sql in [
        "UPDATE shop.keyless SET v = 3 LIMIT 1",
        "DELETE FROM shop.keyless WHERE v = 2",
        "UPDATE shop.gipk SET v = 2 LIMIT 1",
        "UPDATE shop.large SET kind = kind + 1 WHERE id < 100",
        "CREATE TABLE shop.later (a INT NOT NULL)",
        "INSERT INTO shop.later VALUES (1), (2)",
        "ALTER TABLE shop.later ADD PRIMARY KEY (a)",
        "ALTER TABLE shop.later MODIFY a BIGINT NOT NULL",
        "INSERT INTO shop.later VALUES (3)",
    ] {
        source.query_drop(sql).await.context(sql)?;
    }
    let status: mysql_async::Row =
        source.query_first(fixture.source.server().show_binlog_status()).await?.context("no binlog")?;
    let end = format!(", {})", status.get::<u64, _>(1).context("no position")?);
    leader
        .wait_for_subtask("the stream reaches the end", CATCH_UP_TIMEOUT, |report| {
            assert_eq!(report.errors, []);
            report.sync.as_ref().is_some_and(|sync| sync.reached_end && sync.applied_binlog.ends_with(&end))
        })
        .await?;
    for name in ["large", "keyless", "gipk", "later"] {
        assert!(
            table_rows(&mut source, name).await? == table_rows(&mut target, name).await?,
            "{name} differs"
        );
    }
    let engines = "SELECT DISTINCT ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'";
    assert_eq!(target.query::<String, _>(engines).await?, ["InnoDB"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn awkward_settings_change_nothing_from_mysql_80_to_84() -> Result<()> {
    migrates_with_awkward_settings(MYSQL_80_TO_84).await
}

#[tokio::test(flavor = "multi_thread")]
async fn awkward_settings_change_nothing_between_mariadb_servers() -> Result<()> {
    migrates_with_awkward_settings(MARIADB_TO_MARIADB).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn awkward_settings_change_nothing_from_mysql_57_to_80() -> Result<()> {
        migrates_with_awkward_settings(MYSQL_57_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn awkward_settings_change_nothing_from_mysql_80_to_57() -> Result<()> {
        migrates_with_awkward_settings(MYSQL_80_TO_57).await
    }
}
