//! Changes whose effect on the source cannot be derived from the text of the binlog alone.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

async fn replicate_session_dependent_changes(flavor: Flavor) -> Result<()> {
    let fixture = WorkerFixture::start(flavor, flavor, true).await?;
    // The target database has another default character set.
    fixture.target.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4"]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let mut conn = fixture.source.conn().await?;
    for sql in [
        "CREATE DATABASE IF NOT EXISTS shop CHARACTER SET latin1",
        "CREATE TABLE shop.text (id INT PRIMARY KEY, v VARCHAR(40), k VARCHAR(10) NOT NULL, UNIQUE KEY (k))",
        "INSERT INTO shop.text VALUES (1, 'caf\u{e9} \u{20ac}', 'a'), (2, '\u{fc}', 'b')",
        "UPDATE shop.text SET v = 'se\u{f1}or' WHERE id = 2",
        // The target may still lag when these rows are read. They precede the change and use the earlier
        // character set.
        "CREATE TABLE shop.later (id INT PRIMARY KEY, v VARCHAR(40))",
        "INSERT INTO shop.later VALUES (1, 'na\u{ef}ve')",
        "SET sql_mode = 'PIPES_AS_CONCAT'",
        "CREATE TABLE shop.modes (id INT PRIMARY KEY, a VARCHAR(9), b VARCHAR(9), g VARCHAR(20) GENERATED ALWAYS AS (a || b) STORED)",
        "INSERT INTO shop.modes (id, a, b) VALUES (1, 'x', 'y')",
        // Outside strict mode, values that do not fit are truncated, also on the target.
        "CREATE TABLE shop.loose (id INT PRIMARY KEY, n INT)",
        "INSERT INTO shop.loose VALUES (0, 5), (1, 70000)",
        "ALTER TABLE shop.loose MODIFY n TINYINT",
        "ALTER TABLE shop.loose ADD COLUMN made DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)",
        "SET time_zone = '+03:00'",
        "ALTER TABLE shop.loose ADD COLUMN local DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)",
        "SET time_zone = 'SYSTEM'",
    ] {
        conn.query_drop(sql).await?;
    }
    // Switch the client to another character set.
    conn.query_drop("SET NAMES latin1").await?;
    conn.query_drop(&b"CREATE TABLE shop.labels (id INT PRIMARY KEY, e ENUM('caf\xE9', 'b'))"[..]).await?;
    conn.query_drop("INSERT INTO shop.labels VALUES (1, 1)").await?;
    conn.query_drop("SET NAMES utf8mb4").await?;
    // A temporary table makes the server keep rolled-back changes in the binlog.
    for sql in [
        "CREATE TABLE shop.saved (v INT)",
        "BEGIN",
        "INSERT INTO shop.saved VALUES (1)",
        "CREATE TEMPORARY TABLE shop.tmp (a INT)",
        "SAVEPOINT s",
        "INSERT INTO shop.saved VALUES (2)",
        "ROLLBACK TO SAVEPOINT s",
        "INSERT INTO shop.saved VALUES (3)",
        "COMMIT",
    ] {
        conn.query_drop(sql).await?;
    }
    conn.disconnect().await?;
    fixture.wait_caught_up().await?;
    for sql in [
        "SELECT id, HEX(CONVERT(v USING utf8mb4)), k FROM shop.text",
        "SELECT id, HEX(CONVERT(v USING utf8mb4)) FROM shop.later",
        "SELECT * FROM shop.modes",
        "SELECT * FROM shop.loose",
        "SELECT id, HEX(CONVERT(e USING utf8mb4)) FROM shop.labels",
        "SELECT * FROM shop.saved",
    ] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    assert_eq!(fixture.target.rows("SELECT * FROM shop.saved").await?.len(), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn character_sets_modes_zones_and_savepoints_on_mariadb() -> Result<()> {
    replicate_session_dependent_changes(Flavor::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn character_sets_modes_zones_and_savepoints_on_mysql() -> Result<()> {
    replicate_session_dependent_changes(Flavor::MySql).await
}

async fn replicate_cascades(flavor: Flavor) -> Result<()> {
    let fixture = WorkerFixture::start(flavor, flavor, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE \
             ON UPDATE CASCADE)",
            "CREATE TABLE shop.n (id INT PRIMARY KEY, c INT, FOREIGN KEY (c) REFERENCES shop.c (id) ON DELETE SET NULL)",
            "INSERT INTO shop.p VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
            "INSERT INTO shop.c VALUES (10, 1), (11, 1), (20, 2), (30, 3), (40, 4)",
            "INSERT INTO shop.n VALUES (100, 10), (200, 20), (300, 30)",
            "DELETE FROM shop.p WHERE id = 1",
            "UPDATE shop.p SET id = 22 WHERE id = 2",
            "INSERT INTO shop.p VALUES (1, 5)",
            "INSERT INTO shop.c VALUES (10, 1)",
            // Without foreign key checks, the source does not cascade.
            "SET foreign_key_checks = 0; DELETE FROM shop.p WHERE id = 4; SET foreign_key_checks = 1",
            "DELETE FROM shop.c WHERE id = 30",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for sql in ["SELECT * FROM shop.p", "SELECT * FROM shop.c", "SELECT * FROM shop.n"] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    assert_eq!(fixture.target.rows("SELECT * FROM shop.c").await?.len(), 3);
    let seen = leader.wait_for_subtask("synced", Duration::from_secs(30), |s| s.sync.is_some()).await?;
    assert_eq!(seen.sync.unwrap().rows_missed, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_of_loaded_tables_follow_a_route() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.p (id INT PRIMARY KEY)",
            "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)",
            "INSERT INTO shop.p VALUES (1), (2)",
            "INSERT INTO shop.c VALUES (10, 1), (20, 2)",
        ])
        .await?;
    fixture.set_rules(
        "    route-rules: [move]\n",
        "routes:\n  move:\n    schema-pattern: shop\n    target-schema: archive\n",
    );
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["DELETE FROM shop.p WHERE id = 1"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.c", "SELECT * FROM archive.c").await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_refer_to_parents_that_are_not_migrated() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(
        "    block-allow-list: only\n",
        "block-allow-list:\n  only:\n    do-dbs: [shop, marker]\n    ignore-tables:\n      - {db-name: shop, tbl-name: p}\n",
    );
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.p (id INT PRIMARY KEY)",
            "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE)",
            // Referential actions still apply between migrated tables.
            "CREATE TABLE shop.n (id INT PRIMARY KEY, c INT, \
             FOREIGN KEY (c) REFERENCES shop.c (id) ON DELETE CASCADE ON UPDATE CASCADE)",
            "INSERT INTO shop.p VALUES (1), (2)",
            "INSERT INTO shop.c VALUES (10, 1), (20, 1), (30, NULL)",
            "INSERT INTO shop.n VALUES (100, 10), (200, 20), (300, 30)",
            "UPDATE shop.c SET p = 2 WHERE id = 10",
            "UPDATE shop.n SET c = 30 WHERE id = 100",
            "DELETE FROM shop.c WHERE id = 20",
            // When the primary key changes, the target also checks the row's own parent. This row has none.
            "UPDATE shop.c SET id = 31 WHERE id = 30",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for sql in ["SELECT * FROM shop.c", "SELECT * FROM shop.n"] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_cannot_be_applied_exactly_once_are_rejected() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.o1 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.o2 (id INT PRIMARY KEY)",
        ])
        .await?;
    fixture
        .target
        .run(&["CREATE DATABASE archive", "CREATE TABLE archive.every (id INT PRIMARY KEY)"])
        .await?;
    fixture.set_rules(
        "    route-rules: [move]\n",
        "routes:\n  move:\n    schema-pattern: shop\n    table-pattern: o*\n    target-schema: archive\n    target-table: every\n",
    );
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    // The rows before the rejected statement are still applied.
    fixture
        .source
        .run(&["INSERT INTO shop.o1 VALUES (1)", "INSERT INTO shop.o2 VALUES (2)", "TRUNCATE TABLE shop.o1"])
        .await?;
    let seen = leader
        .wait_for_subtask("the TRUNCATE is rejected", Duration::from_secs(60), |s| !s.errors.is_empty())
        .await?;
    assert!(format!("{:?}", seen.errors).contains("o2"), "{:?}", seen.errors);
    assert_eq!(fixture.target.rows("SELECT * FROM archive.every").await?.len(), 2);

    let kinds = [
        // The row events of this table include its history rows.
        (
            "CREATE TABLE shop.old (v INT PRIMARY KEY) WITH SYSTEM VERSIONING",
            "INSERT INTO shop.old VALUES (1)",
            "system-versioned",
        ),
    ];
    for (create, write, reason) in kinds {
        let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(&["CREATE DATABASE shop", create, write]).await?;
        let seen = leader.wait_for_subtask(reason, Duration::from_secs(60), |s| !s.errors.is_empty()).await?;
        assert!(format!("{:?}", seen.errors).contains(reason), "{:?}", seen.errors);
        assert!(fixture.target.rows("SELECT * FROM shop.old").await?.is_empty());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_converts_rows_to_existing_target_tables() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.text (id INT PRIMARY KEY, v VARCHAR(40) CHARACTER SET latin1)",
            "INSERT INTO shop.text VALUES (1, 'caf\u{e9} \u{20ac}')",
            "CREATE TABLE shop.old (v INT)",
        ])
        .await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            // Without transactions, rows could be written twice.
            "CREATE TABLE shop.old (v INT) ENGINE=MyISAM",
            "CREATE TABLE shop.text (v VARCHAR(40) CHARACTER SET utf8mb4, id INT PRIMARY KEY)",
        ])
        .await?;
    fixture.load_first();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen = leader
        .wait_for_subtask("the engine is rejected", Duration::from_secs(60), |s| !s.errors.is_empty())
        .await?;
    assert!(format!("{:?}", seen.errors).contains("MyISAM"), "{:?}", seen.errors);
    fixture.target.run(&["ALTER TABLE shop.old ENGINE=InnoDB"]).await?;
    leader.update_subtask(|s| s.resume_serial += 1).await?;
    // A marker row that is written during the load could arrive before the other table is loaded.
    leader.wait_for_subtask("the load is done", Duration::from_secs(60), |s| s.unit == "Sync").await?;
    fixture.wait_caught_up().await?;
    let sql = "SELECT id, HEX(CONVERT(v USING utf8mb4)) FROM shop.text";
    assert_same_rows(&fixture, sql, sql).await?;
    fixture.source.run(&["UPDATE shop.text SET v = '\u{fc}ber'"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, sql, sql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_older_than_a_swap_of_columns_are_not_guessed() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, a INT, b INT)";
    fixture.target.run(&["CREATE DATABASE shop", create]).await?;
    fixture.source.run(&["CREATE DATABASE shop", create]).await?;
    fixture.mark_start().await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.t VALUES (1, 10, 20)",
            "ALTER TABLE shop.t CHANGE a x INT",
            "ALTER TABLE shop.t CHANGE b a INT",
            "ALTER TABLE shop.t CHANGE x b INT",
        ])
        .await?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen = leader
        .wait_for_subtask("the row is rejected", Duration::from_secs(60), |s| !s.errors.is_empty())
        .await?;
    assert!(format!("{:?}", seen.errors).contains("fit both"), "{:?}", seen.errors);
    assert!(fixture.target.rows("SELECT * FROM shop.t").await?.is_empty());
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn foreign_keys_cascade_as_on_the_source_on_mariadb() -> Result<()> {
        replicate_cascades(Flavor::MariaDb).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn foreign_keys_cascade_as_on_the_source_on_mysql() -> Result<()> {
        replicate_cascades(Flavor::MySql).await
    }
}
