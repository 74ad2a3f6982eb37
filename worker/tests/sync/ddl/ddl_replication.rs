//! DDL is replicated between server families, between server settings, and through the task's rules.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor};
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

/// Returns the collation of each text column of `shop.words` on the target.
async fn collations(fixture: &WorkerFixture) -> Result<String> {
    let sql = "SELECT COLUMN_NAME, COLLATION_NAME FROM information_schema.COLUMNS \
               WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = 'words' AND COLLATION_NAME IS NOT NULL";
    let mut conn = fixture.target.conn().await?;
    let found: Vec<(String, String)> = conn.query(sql).await?;
    conn.disconnect().await?;
    Ok(format!("{found:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn collations_of_mysql_are_translated_for_mariadb() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop COLLATE utf8mb4_0900_ai_ci",
            "CREATE TABLE shop.words (w VARCHAR(20) PRIMARY KEY) COLLATE utf8mb4_0900_ai_ci COMMENT 'utf8mb4_0900_bin'",
            "INSERT INTO shop.words VALUES ('\u{e9}t\u{e9}'), ('hiver')",
            "ALTER TABLE shop.words ADD c VARCHAR(9) COLLATE 'utf8mb4_0900_as_cs' DEFAULT 'x'",
            "UPDATE shop.words SET c = 'Y' WHERE w = 'ETE'",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.words", "SELECT * FROM shop.words").await?;
    let found = collations(&fixture).await?;
    assert!(found.contains("utf8mb4_uca1400_nopad_ai_ci"), "{found}");
    assert!(found.contains("utf8mb4_uca1400_nopad_as_cs"), "{found}");
    Ok(())
}

/// `ALTER TABLE .. RENAME TO` obeys the same rules as RENAME TABLE.
#[tokio::test(flavor = "multi_thread")]
async fn a_rename_by_alter_stays_within_the_rules() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(
        "    block-allow-list: only\n    route-rules: [move]\n",
        "block-allow-list:\n  only:\n    do-dbs: [shop, marker]\n    ignore-tables:\n      - {db-name: shop, tbl-name: secret*}\n\
         routes:\n  move:\n    schema-pattern: shop\n    table-pattern: o*\n    target-schema: archive\n    target-table: all_orders\n",
    );
    fixture.target.run(&["CREATE DATABASE archive"]).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.o1 (id INT PRIMARY KEY)",
            "INSERT INTO shop.o1 VALUES (1)",
            // Both names are routed to the same target table.
            "ALTER TABLE shop.o1 RENAME TO shop.o2",
            "INSERT INTO shop.o2 VALUES (2)",
            "RENAME TABLE shop.o2 TO shop.o3",
            "INSERT INTO shop.o3 VALUES (3)",
            "CREATE TABLE shop.plain (id INT PRIMARY KEY)",
            "INSERT INTO shop.plain VALUES (1)",
            "ALTER TABLE shop.plain ADD v INT, RENAME TO shop.plainer",
            "INSERT INTO shop.plainer VALUES (2, 2)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.o3", "SELECT * FROM archive.all_orders").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.plainer", "SELECT * FROM shop.plainer").await?;
    fixture.source.run(&["ALTER TABLE shop.plainer RENAME TO shop.secret_b"]).await?;
    let seen = leader
        .wait_for_subtask("the task stops", Duration::from_secs(60), |s| {
            !s.errors.is_empty() && s.stage() == Stage::Paused
        })
        .await?;
    let error = &seen.errors[0];
    assert_eq!(error.code, 36067, "{error:?}");
    assert!(error.message.contains("crosses the block-allow-list"), "{error:?}");
    assert!(error.workaround.contains("dmctl binlog skip t1"), "{error:?}");
    Ok(())
}

/// Asserts that a target of another family executes exactly those versioned comments that the source
/// executed.
async fn executable_comments(
    source: Flavor,
    target: Flavor,
    statements: &[&str],
    expected_columns: &[&str],
) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, true).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    fixture.source.run(statements).await?;
    fixture.wait_caught_up().await?;
    let columns = "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop'";
    let expected_columns: Vec<String> = expected_columns.iter().map(|name| format!("'{name}'")).collect();
    assert_eq!(fixture.source.rows(columns).await?, expected_columns, "on the source");
    assert_eq!(fixture.target.rows(columns).await?, expected_columns, "on the target");
    let partitions = "SELECT COUNT(*) FROM information_schema.PARTITIONS WHERE TABLE_SCHEMA = 'shop'";
    assert_same_rows(&fixture, partitions, partitions).await
}

#[tokio::test(flavor = "multi_thread")]
async fn executable_comments_of_mysql_mean_the_same_on_mariadb() -> Result<()> {
    let statements = [
        "CREATE TABLE shop.p (a INT PRIMARY KEY /*!80000 , b INT */ /*M!100301 , c INT */) /*!50100 PARTITION BY HASH (a) PARTITIONS 3 */",
        "ALTER TABLE shop.p ADD d INT /*! , ADD e INT */ /*!80033 , ADD f INT */ /*!80400 , ADD g INT */",
    ];
    executable_comments(Flavor::MySql, Flavor::MariaDb, &statements, &["a", "b", "d", "e", "f"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn executable_comments_of_mariadb_mean_the_same_on_mysql() -> Result<()> {
    let statements = [
        "CREATE TABLE shop.p (a INT PRIMARY KEY /*!50700 , b INT */ /*M!100301 , c INT */) /*!50100 PARTITION BY HASH (a) PARTITIONS 3 */",
        "ALTER TABLE shop.p ADD d INT /*! , ADD e INT */ /*!100100 , ADD f INT */ /*M!190000 , ADD g INT */ /*!80000 , ADD h INT */",
    ];
    executable_comments(Flavor::MariaDb, Flavor::MySql, &statements, &["a", "c", "d", "e", "f"]).await
}

/// The implicit attributes of a TIMESTAMP column depend on `explicit_defaults_for_timestamp`, which may
/// differ on the target.
#[tokio::test(flavor = "multi_thread")]
async fn implicit_timestamp_attributes_follow_the_source() -> Result<()> {
    for explicit in [false, true] {
        let set = |on: bool| {
            DatabaseOptions::default().line(format!("explicit-defaults-for-timestamp={}", u8::from(on)))
        };
        let source = (Flavor::MariaDb, set(explicit));
        let fixture = WorkerFixture::start_between(source, (Flavor::MariaDb, set(!explicit))).await?;
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture
            .source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.o (id INT PRIMARY KEY)",
                "INSERT INTO shop.o VALUES (1), (2)",
                "ALTER TABLE shop.o ADD a TIMESTAMP(3), ADD b TIMESTAMP COMMENT 'b'",
                "ALTER TABLE shop.o ADD c TIMESTAMP",
                "ALTER TABLE shop.o ADD d TIMESTAMP FIRST",
                "ALTER TABLE shop.o MODIFY c TIMESTAMP(2) AFTER id",
                "CREATE TABLE shop.p (id INT PRIMARY KEY, a TIMESTAMP, b TIMESTAMP, c TIMESTAMP NULL, d TIMESTAMP DEFAULT NOW())",
                "INSERT INTO shop.p (id) VALUES (1)",
                // The session's value overrides the server's.
                &format!("SET explicit_defaults_for_timestamp = {}", u8::from(!explicit)),
                "CREATE TABLE shop.q (id INT PRIMARY KEY, a TIMESTAMP, b TIMESTAMP)",
                "INSERT INTO shop.q (id) VALUES (1)",
                "ALTER TABLE shop.q ADD c TIMESTAMP",
                "UPDATE shop.o SET id = id + 10",
            ])
            .await?;
        fixture.wait_caught_up().await?;
        let columns = "SELECT TABLE_NAME, ORDINAL_POSITION, COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE, COLUMN_DEFAULT, EXTRA \
                       FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop'";
        assert_same_rows(&fixture, columns, columns).await?;
        for table in ["o", "p", "q"] {
            let sql = format!("SELECT * FROM shop.{table}");
            assert_same_rows(&fixture, &sql, &sql).await?;
        }
    }
    Ok(())
}

/// An implicit collation must not become the target's default, under which other values are equal.
#[tokio::test(flavor = "multi_thread")]
async fn implicit_collations_follow_the_source() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.words (w VARCHAR(8) PRIMARY KEY) CHARSET=utf8mb4",
            "CREATE TABLE shop.plain (w VARCHAR(8) PRIMARY KEY)",
            "INSERT INTO shop.words VALUES ('\u{1F600}'), ('\u{1F601}')",
            "INSERT INTO shop.plain VALUES ('\u{1F600}'), ('\u{1F601}')",
            "ALTER TABLE shop.words ADD c VARCHAR(9) CHARACTER SET utf8mb4 DEFAULT 'x'",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for sql in ["SELECT HEX(w) FROM shop.words", "SELECT HEX(w) FROM shop.plain"] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    let found = collations(&fixture).await?;
    assert_eq!(found.matches("utf8mb4_uca1400_nopad_ai_ci").count(), 2, "{found}");
    Ok(())
}

/// A column for which the target would generate other values than the source is added only to an empty table.
#[tokio::test(flavor = "multi_thread")]
async fn new_columns_have_the_values_of_the_source_or_the_task_stops() -> Result<()> {
    for (table, change) in [
        // Several lanes write the rows, so their order differs on the target.
        ("v INT", "ADD id INT AUTO_INCREMENT PRIMARY KEY"),
        ("v INT PRIMARY KEY", "ADD u CHAR(36) NOT NULL DEFAULT UUID()"),
    ] {
        let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        let alter = |name: &str| format!("ALTER TABLE shop.{name} {change}");
        fixture
            .source
            .run(&[
                "CREATE DATABASE shop",
                &format!("CREATE TABLE shop.empty ({table})"),
                &alter("empty"),
                "INSERT INTO shop.empty (v) VALUES (1), (2)",
                &format!("CREATE TABLE shop.t ({table})"),
                "INSERT INTO shop.t VALUES (1), (2)",
            ])
            .await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.empty", "SELECT * FROM shop.empty").await?;
        fixture.source.run(&[&alter("t")]).await?;
        let seen = leader
            .wait_for_subtask("the DDL is rejected", Duration::from_secs(60), |s| !s.errors.is_empty())
            .await?;
        let error = &seen.errors[0];
        assert!(error.message.contains("would get different values"), "{error:?}");
        assert!(error.workaround.contains("--tables shop.t --yes`"), "{error:?}");
        assert_eq!(fixture.target.rows("SELECT * FROM shop.t").await?, ["1", "2"].map(|v| format!("'{v}'")));
    }
    Ok(())
}

/// A source with `lower_case_table_names=1` logs statements as they were typed, but row events with lowercase
/// names.
#[tokio::test(flavor = "multi_thread")]
async fn names_are_case_insensitive_with_lower_case_table_names() -> Result<()> {
    let options = DatabaseOptions {
        gtid: true,
        extra: vec!["lower_case_table_names=1".to_owned()],
        ..DatabaseOptions::default()
    };
    let mut fixture = WorkerFixture::start_with(Flavor::MariaDb, options, Flavor::MariaDb).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE Shop",
            "CREATE TABLE Shop.Orders (id INT PRIMARY KEY)",
            "INSERT INTO shop.orders VALUES (1)",
        ])
        .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "ALTER TABLE shop.Orders ADD C INT",
            "INSERT INTO SHOP.orders VALUES (2, 2)",
            "CREATE TABLE Shop.Items (id INT PRIMARY KEY)",
            "INSERT INTO shop.ITEMS VALUES (1)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for sql in ["SELECT * FROM shop.orders", "SELECT * FROM shop.items"] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn collations_of_mariadb_are_translated_for_mysql() -> Result<()> {
        let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture
            .source
            .run(&[
                "CREATE DATABASE shop COLLATE utf8mb4_uca1400_ai_ci",
                "CREATE TABLE shop.words (id INT PRIMARY KEY, w VARCHAR(20) COLLATE utf8mb4_uca1400_as_cs) \
                 CHARSET utf8mb4 COLLATE utf8mb4_uca1400_ai_ci",
                "INSERT INTO shop.words VALUES (1, '\u{e9}t\u{e9}'), (2, 'hiver')",
                "ALTER TABLE shop.words ADD c VARCHAR(9) COLLATE utf8mb4_nopad_bin",
                "UPDATE shop.words SET c = 'Y' WHERE id = 2",
            ])
            .await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.words", "SELECT * FROM shop.words").await?;
        let found = collations(&fixture).await?;
        assert!(found.contains("utf8mb4_0900_as_cs") && found.contains("utf8mb4_0900_bin"), "{found}");
        Ok(())
    }
}
