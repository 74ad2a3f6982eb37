//! DDL that the other server family would reject or interpret differently has the source's effect on the
//! target.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, Flavor, Pair, Server, ServerChoice, pairs};
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

/// These queries select only the attributes of columns and keys that MySQL and MariaDB report alike.
const COLUMNS: &str = "SELECT table_name, column_name, ordinal_position, is_nullable FROM information_schema.columns WHERE table_schema = 'shop'";
const KEYS: &str = "SELECT table_name, index_name, seq_in_index, column_name, non_unique FROM information_schema.statistics \
                    WHERE table_schema = 'shop'";
/// This query also lists the unique keys, so it has rows even if a test expects no foreign key.
const REFERENCES: &str = "SELECT table_name, column_name, referenced_table_name, referenced_column_name \
                          FROM information_schema.key_column_usage WHERE table_schema = 'shop'";

async fn run(source: &Database, statements: &[&str]) -> Result<()> {
    let mut conn = source.conn().await?;
    for sql in statements {
        conn.query_drop(*sql).await.with_context(|| (*sql).to_owned())?;
    }
    Ok(conn.disconnect().await?)
}

async fn assert_replicated(fixture: &WorkerFixture, tables: &[&str]) -> Result<()> {
    fixture.wait_caught_up().await?;
    for sql in [COLUMNS, KEYS, REFERENCES] {
        assert_same_rows(fixture, sql, sql).await?;
    }
    for table in tables {
        let sql = format!("SELECT * FROM shop.{table}");
        assert_same_rows(fixture, &sql, &sql).await?;
    }
    Ok(())
}

/// Runs `before` ahead of the load and `after` during replication, then compares the definitions and the rows
/// of `tables`.
async fn migrate_and_compare(
    source: impl ServerChoice,
    target: impl ServerChoice,
    before: &[&str],
    after: &[&str],
    tables: &[&str],
) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    run(&fixture.source, before).await?;
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run(&fixture.source, after).await?;
    assert_replicated(&fixture, tables).await?;
    let seen = leader.wait_for_subtask("synced", Duration::from_secs(30), |s| s.sync.is_some()).await?;
    assert!(seen.errors.is_empty() && seen.sync.is_some_and(|s| s.rows_missed == 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_only_mysql_reserves() -> Result<()> {
    migrate_and_compare(
        Flavor::MariaDb,
        Flavor::MySql,
        &[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.loaded (rank INT NOT NULL, groups VARCHAR(9), system INT AS (rank + 1) STORED, lead DATE NOT NULL, \
             KEY lag (groups), CONSTRAINT empty CHECK (rank > 0)) PARTITION BY RANGE COLUMNS (lead) (PARTITION of VALUES LESS THAN ('2030-01-01'))",
            "INSERT INTO shop.loaded (rank, groups, lead) VALUES (1, 'a', '2020-01-01')",
        ],
        &[
            "CREATE TABLE shop.made (rank INT PRIMARY KEY, groups INT DEFAULT (1 + 1), system INT CHECK (system <> 7), KEY cube (system))",
            "ALTER TABLE shop.made ADD lag INT AFTER rank, ADD lead INT AS (groups * rank), ADD KEY ntile (lag, groups)",
            "CREATE INDEX dense_rank ON shop.made (groups)",
            "INSERT INTO shop.made (rank, lag) VALUES (1, 2), (2, 3)",
            "ALTER TABLE shop.made RENAME COLUMN lag TO of, DROP KEY cube, MODIFY system BIGINT",
            "UPDATE shop.made SET of = 5 WHERE rank = 1",
            "ALTER TABLE shop.loaded ADD PARTITION (PARTITION rank VALUES LESS THAN ('2040-01-01'))",
            // MySQL's InnoDB creates only one FULLTEXT index at a time.
            "CREATE TABLE shop.texts (id INT PRIMARY KEY, a TEXT, b TEXT) CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci",
            "ALTER TABLE shop.texts ADD FULLTEXT KEY fa (a), ADD FULLTEXT KEY fb (b)",
            "ALTER TABLE shop.made ADD c INT, ALGORITHM=NOCOPY",
            "INSERT INTO shop.texts VALUES (1, 'a', 'b')",
        ],
        &["loaded", "made", "texts"],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_only_mysql_accepts() -> Result<()> {
    migrate_and_compare(
        Flavor::MySql,
        Flavor::MariaDb,
        &[
            "CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "CREATE TABLE shop.loaded (offset INT NOT NULL PRIMARY KEY, returning INT, CHECK (offset > 0))",
            "INSERT INTO shop.loaded VALUES (1, 2)",
            "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT)",
        ],
        &[
            "ALTER TABLE shop.loaded ADD page_checksum INT, ADD KEY stats_persistent (returning)",
            "CREATE TABLE shop.k (a INT, b INT, c INT, PRIMARY KEY (a, b), UNIQUE KEY u (b, c))",
            "INSERT INTO shop.k VALUES (1, 1, 1), (2, 1, 2)",
            "ALTER TABLE shop.k DROP COLUMN b, ALGORITHM=INPLACE, LOCK=NONE",
            "INSERT INTO shop.k VALUES (3, 3)",
            "CREATE TABLE shop.j (id INT PRIMARY KEY, d JSON, v VARCHAR(9) AS (d->>'$.a') STORED, w INT AS (d->'$.b'))",
            "INSERT INTO shop.j (id, d) VALUES (1, '{\"a\": \"x\", \"b\": 3}')",
            "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT REFERENCES p ON DELETE CASCADE)",
            "ALTER TABLE shop.c ADD q INT REFERENCES p (id), ADD own INT REFERENCES c",
            "INSERT INTO shop.p VALUES (1, 1), (2, 2)",
            "INSERT INTO shop.c VALUES (1, 1, 1, 1), (2, 2, NULL, 1)",
            "DELETE FROM shop.p WHERE id = 2",
        ],
        &["loaded", "k", "p", "c"],
    )
    .await
}

/// `REFERENCES p` is the parent's primary key for MySQL, and its column of the same name for MariaDB.
async fn references_without_columns((source, target): Pair, parent: &str) -> Result<()> {
    let create = format!("CREATE TABLE shop.p ({parent} INT PRIMARY KEY)");
    migrate_and_compare(
        source,
        target,
        &["CREATE DATABASE shop", &create],
        &[
            "CREATE TABLE shop.c (a INT PRIMARY KEY, b INT NOT NULL REFERENCES p ON DELETE CASCADE)",
            "CREATE TABLE shop.d (a INT PRIMARY KEY, b INT, FOREIGN KEY (b) REFERENCES p)",
            "INSERT INTO shop.p VALUES (1), (2)",
            "INSERT INTO shop.c VALUES (1, 1), (2, 2)",
            "INSERT INTO shop.d VALUES (1, 2)",
            &format!("DELETE FROM shop.p WHERE {parent} = 1"),
        ],
        &["p", "c", "d"],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn references_without_columns_from_mysql_97() -> Result<()> {
    references_without_columns((Server::MySql97, Server::MySql84), "id").await
}

#[tokio::test(flavor = "multi_thread")]
async fn references_without_columns_from_mariadb() -> Result<()> {
    references_without_columns(pairs::MARIADB_TO_80, "b").await?;
    references_without_columns(pairs::MARIADB_TO_MARIADB, "b").await
}

/// MySQL 8.0 ignores the clause, and MariaDB obeys it. A foreign key on the target would delete the child row.
#[tokio::test(flavor = "multi_thread")]
async fn a_reference_that_the_source_ignores_creates_no_foreign_key() -> Result<()> {
    let statements = [
        "CREATE TABLE shop.c (a INT PRIMARY KEY, b INT NOT NULL REFERENCES p (id) ON DELETE CASCADE)",
        "INSERT INTO shop.p VALUES (1), (2)",
        "INSERT INTO shop.c VALUES (1, 1), (2, 3)",
        "DELETE FROM shop.p WHERE id = 1",
    ];
    let before = ["CREATE DATABASE shop", "CREATE TABLE shop.p (id INT PRIMARY KEY)"];
    migrate_and_compare(Server::MySql80, Server::MariaDb, &before, &statements, &["p", "c"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_names_a_foreign_key_that_blocks_ddl_on_mariadb() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run(
        &fixture.source,
        &[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.p (k VARCHAR(9) CHARACTER SET latin1 PRIMARY KEY)",
            "CREATE TABLE shop.c (k VARCHAR(9) CHARACTER SET latin1, CONSTRAINT named FOREIGN KEY (k) REFERENCES p (k))",
            "SET foreign_key_checks = 0",
            "ALTER TABLE shop.p CONVERT TO CHARACTER SET utf8mb4",
            "ALTER TABLE shop.c CONVERT TO CHARACTER SET utf8mb4",
            "INSERT INTO shop.p VALUES ('\u{e9}')",
        ],
    )
    .await?;
    let seen = leader
        .wait_for_subtask("the DDL is rejected", Duration::from_secs(60), |s| !s.errors.is_empty())
        .await?;
    let error = &seen.errors[0];
    let text = format!("{error:?}");
    assert!(text.contains("named") && text.contains("DROP FOREIGN KEY"), "{text}");
    // Follow the advice of the error.
    fixture.target.run(&["ALTER TABLE shop.c DROP FOREIGN KEY named"]).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    fixture
        .target
        .run(&["ALTER TABLE shop.c ADD CONSTRAINT named FOREIGN KEY (k) REFERENCES shop.p (k)"])
        .await?;
    assert_eq!(fixture.target.rows("SELECT HEX(k) FROM shop.p").await?, ["'C3A9'"]);
    Ok(())
}
