//! The cases of `docs/reference/values.md#known-differences`. When a case no longer differs, move it to `regressions.rs` and remove
//! its row from that page.
use anyhow::Result;
use dm_tests::{Pair, pairs};

use super::regressions::assert_outcomes;

/// A name and a script.
type Case = (&'static str, &'static str);

/// Expects that all cases differ in a task without `auto-repair`, and that only the `healed` ones end equal with it.
async fn assert_differences(pair: Pair, healed: &[Case], remaining: &[Case]) -> Result<()> {
    let mut scripts = Vec::new();
    for (cases, with_healing) in [(healed, "equal"), (remaining, "DIFFERENT")] {
        for &(name, script) in cases {
            scripts.push((name, "DIFFERENT", script.to_owned()));
            scripts.push((name, with_healing, format!("heal\n{script}")));
        }
    }
    let cases: Vec<_> =
        scripts.iter().map(|(name, expected, script)| (*name, *expected, script.as_str())).collect();
    assert_outcomes(pair, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_80() -> Result<()> {
    let healed = [
        (
            "index that MyISAM shortens",
            "source-grant SELECT, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.*
             CREATE TABLE t (c VARCHAR(300), KEY (c)) CHARSET utf8mb4
             start
             SET sql_mode = '' ;; ALTER TABLE t ENGINE = MyISAM",
        ),
        (
            "members that the conversion to a wide character set corrupts",
            "CREATE TABLE t (c SET('1', '0', 'a')) CHARSET latin1 ;; INSERT INTO t VALUES (1), (5)
             start
             SET sql_mode = '' ;; ALTER TABLE t CONVERT TO CHARACTER SET ucs2",
        ),
        (
            "members in a table with a wide character set",
            "CREATE TABLE t (c INT) CHARSET utf16
             start
             ALTER TABLE t ADD e ENUM('a', 'b') ;; ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4",
        ),
        (
            "CONVERT TO with another change of a column",
            "CREATE TABLE t (c VARCHAR(3)) CHARSET latin1
             start
             ALTER TABLE t MODIFY c MEDIUMTEXT, CONVERT TO CHARACTER SET utf8mb4",
        ),
        (
            "CONVERT TO twice",
            "CREATE TABLE t (c INT)
             start
             ALTER TABLE t CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin, CONVERT TO CHARSET utf8mb4",
        ),
        (
            "foreign key that the source loses",
            "CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (p INT, v INT, FOREIGN KEY (p) REFERENCES p (id))
             start
             ALTER TABLE t MODIFY v BIGINT, RENAME TO u",
        ),
        (
            "implicit index of a dropped foreign key",
            "CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id))
             start
             ALTER TABLE t DROP FOREIGN KEY f ;; ALTER TABLE t ADD KEY k (p)",
        ),
        (
            "copied backslash",
            "SET sql_mode = 'NO_BACKSLASH_ESCAPES' ;; CREATE TABLE t (c CHAR(9) DEFAULT 'a\\b')
             start
             CREATE TABLE u AS SELECT * FROM t",
        ),
    ];
    let remaining = [
        (
            "virtual column",
            "CREATE TABLE t (j JSON, g TEXT AS (CONCAT(j)))
             start
             INSERT INTO t (j) VALUES ('[1.0]')",
        ),
        (
            "DROP DATABASE that fails",
            "CREATE DATABASE d2 CHARSET gbk ;; CREATE TABLE d2.p (id INT PRIMARY KEY)
             CREATE TABLE t (p INT, FOREIGN KEY (p) REFERENCES d2.p (id))
             start
             DROP DATABASE d2
             -- rejected",
        ),
    ];
    assert_differences(pairs::MYSQL_57_TO_80, &healed, &remaining).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_57() -> Result<()> {
    let healed = [
        (
            "variable of the session in DDL",
            "CREATE TABLE t (c DATE) ;; INSERT INTO t VALUES ('2025-07-01')
             start
             SET default_week_format = 3 ;; ALTER TABLE t ADD g INT AS (WEEK(c)) STORED",
        ),
        (
            "column before a generated invisible primary key",
            "SET sql_generate_invisible_primary_key = 1 ;; CREATE TABLE t (a INT)
             start
             ALTER TABLE t ADD b INT FIRST",
        ),
        (
            "rows that are numbered with old_alter_table of the session",
            "CREATE TABLE t (c INT PRIMARY KEY) ;; INSERT INTO t VALUES (1)
             start
             SET old_alter_table = 1, auto_increment_increment = 3 ;; ALTER TABLE t ADD id SERIAL",
        ),
    ];
    let remaining = [(
        "FLOAT with more decimals than its type",
        "CREATE TABLE t (c FLOAT) ;; INSERT INTO t VALUES (1.0000001) ;; ALTER TABLE t MODIFY c FLOAT(7,3)
             start",
    )];
    assert_differences(pairs::MYSQL_80_TO_57, &healed, &remaining).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_healing_compares_stored_generated_columns_without_a_key() -> Result<()> {
    let table = "CREATE TABLE t (c VARCHAR(5), g INT AS (c = 'A') STORED) ;; INSERT INTO t (c) VALUES ('a')";
    // Only MySQL 5.7 ignores the trailing space.
    let loaded = format!("{table}, ('a ')\nstart");
    let replicated = |change: &str| format!("heal\n{table}\nstart\n{change}");
    let cases = [
        ("without healing", "DIFFERENT", loaded.as_str()),
        ("loaded", "stopped 51161", &format!("heal\n{loaded}")),
        ("inserted", "stopped 51161", &replicated("INSERT INTO t (c) VALUES ('a ')")),
        ("updated", "stopped 51161", &replicated("UPDATE t SET c = 'a '")),
        ("equal values", "equal", &replicated("INSERT INTO t (c) VALUES ('b')")),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_57, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_mariadb() -> Result<()> {
    let healed = [
        (
            "implicit index and a descending index",
            "start
             CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (p INT, FOREIGN KEY (p) REFERENCES p (id))
             CREATE INDEX k ON t (p DESC)",
        ),
        (
            "LIKE a temporary table of another database",
            "CREATE DATABASE d2 ;; ALTER DATABASE d1 CHARSET gbk
             start
             pause
             CREATE TEMPORARY TABLE s (c INT) ;; CREATE TABLE d2.t LIKE s ;; RENAME TABLE d2.t TO d2.u",
        ),
    ];
    let remaining = [("half a character in a member",
            "CREATE TABLE t (id INT PRIMARY KEY, c SET('c', 'b', 'a')) ;; INSERT INTO t VALUES (1, 'a')
             start
             SET sql_mode = '' ;; ALTER TABLE t CONVERT TO CHARACTER SET ucs2"),
        (
            "TIMESTAMP column with ON UPDATE and no default",
            "CREATE TABLE t (c TIMESTAMP NOT NULL)
             start
             SET explicit_defaults_for_timestamp = 0 ;; ALTER TABLE t ADD d INT",
        ),
        (
            "default that collation_connection converts",
            "start
             SET sql_mode = '', collation_connection = 'latin1_bin' ;; CREATE TABLE t (c CHAR(1) DEFAULT '😀')",
        ),
        (
            "JSON default in a table with a wide character set",
            "start
             CREATE TABLE t (c JSON DEFAULT (JSON_ARRAY(1, 'é'))) CHARSET utf16",
        ),
    ];
    assert_differences(pairs::MYSQL_80_TO_MARIADB, &healed, &remaining).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_80() -> Result<()> {
    let healed = [
        (
            "old_mode of the session",
            "start
             SET old_mode = '' ;; CREATE TABLE t (c INT) CHARSET utf8",
        ),
        (
            "copied column in ORACLE mode",
            "CREATE TABLE t (c DATETIME ON UPDATE NOW())
             start
             SET sql_mode = 'ORACLE' ;; CREATE TABLE u AS SELECT * FROM t",
        ),
        (
            "copied binary default",
            "CREATE TABLE t (c VARBINARY(9) DEFAULT 0xFF)
             start
             CREATE TABLE u AS SELECT * FROM t",
        ),
        (
            "descending part of a hash index",
            "source-grant SELECT, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.*
             start
             CREATE TABLE t (c INT, UNIQUE KEY (c DESC)) ENGINE = MEMORY",
        ),
    ];
    let remaining = [
        (
            "REPLACE with a partial row image and no annotation",
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, c TEXT) ;; INSERT INTO t VALUES (1, 1, 'old')
             start
             SET binlog_row_image = 'NOBLOB', binlog_annotate_row_events = 0 ;; REPLACE INTO t (id, a) VALUES (1, 2)",
        ),
        (
            "wrong before image",
            "syncer safe-mode: true
             CREATE TABLE t (c DATETIME(3) NOT NULL UNIQUE, v INT) ;; INSERT INTO t VALUES (0, 1)
             start
             SET sql_mode = 'ORACLE'
             INSERT IGNORE INTO t VALUES (NULL, 2) ON DUPLICATE KEY UPDATE c = '2025-01-01', c = '2025-01-02'",
        ),
        (
            "default that the source corrupts",
            "start
             CREATE TABLE t (c TEXT DEFAULT (_latin1 X'E9'))",
        ),
    ];
    assert_differences(pairs::MARIADB_TO_80, &healed, &remaining).await
}
