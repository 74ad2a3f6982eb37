//! The cases of `docs/values.md#known-differences`. When a case no longer differs, move it to `regressions.rs` and remove
//! its row from that page.
use anyhow::Result;
use dm_tests::{Pair, pairs};

use super::regressions::assert_outcomes;

/// Each case has a name and a script.
async fn assert_different(pair: Pair, cases: &[(&'static str, &'static str)]) -> Result<()> {
    let cases: Vec<_> = cases.iter().map(|&(name, script)| (name, "DIFFERENT", script)).collect();
    assert_outcomes(pair, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_80() -> Result<()> {
    let cases = [
        (
            "COLLATE before CHARACTER SET",
            "start
             CREATE TABLE t (c CHAR(1)) COLLATE utf8mb4_bin CHARACTER SET utf8mb4",
        ),
        (
            "index that MyISAM shortens",
            "CREATE TABLE t (c VARCHAR(300), KEY (c)) CHARSET utf8mb4
             start
             SET sql_mode = '' ;; ALTER TABLE t ENGINE = MyISAM",
        ),
        (
            "national literal of a latin1 client",
            "start
             SET NAMES latin1 ;; CREATE TABLE t (c CHAR(3) DEFAULT N'ñ') CHARSET utf8mb4",
        ),
        (
            "virtual column",
            "CREATE TABLE t (j JSON, g TEXT AS (CONCAT(j)))
             start
             INSERT INTO t (j) VALUES ('[1.0]')",
        ),
        (
            "first TIMESTAMP column without a default",
            "CREATE TABLE t (c TIMESTAMP NOT NULL DEFAULT '2025-01-15 12:00:00')
             start
             SET sql_mode = '' ;; ALTER TABLE t ALTER c DROP DEFAULT",
        ),
    ];
    assert_different(pairs::MYSQL_57_TO_80, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_57() -> Result<()> {
    let cases = [
        (
            "copied default with NO_BACKSLASH_ESCAPES",
            "SET sql_mode = 'NO_BACKSLASH_ESCAPES' ;; CREATE TABLE t (c CHAR(9) DEFAULT 'a\\b')
             start
             CREATE TABLE u AS SELECT * FROM t",
        ),
        (
            "stored column in a table that only the target rebuilds",
            "target-global old_alter_table = 1
             CREATE TABLE t (id INT PRIMARY KEY, c TIMESTAMP NULL, g CHAR(30) AS (CONCAT(c)) STORED)
             SET time_zone = '+05:30' ;; INSERT INTO t (id, c) VALUES (1, '2025-01-15 12:00:00')
             start
             ALTER TABLE t ALTER c DROP DEFAULT",
        ),
        (
            "stored generated column without a key",
            "CREATE TABLE t (c VARCHAR(5), g INT AS (c = 'A') STORED) ;; INSERT INTO t (c) VALUES ('a ')
             start",
        ),
        (
            "FLOAT with more decimals than its type",
            "CREATE TABLE t (c FLOAT) ;; INSERT INTO t VALUES (1.0000001) ;; ALTER TABLE t MODIFY c FLOAT(7,3)
             start",
        ),
        (
            "variable of the session in DDL",
            "CREATE TABLE t (c DATE) ;; INSERT INTO t VALUES ('2025-07-01')
             start
             SET default_week_format = 3 ;; ALTER TABLE t ADD g INT AS (WEEK(c)) STORED",
        ),
    ];
    assert_different(pairs::MYSQL_80_TO_57, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_mariadb() -> Result<()> {
    let cases = [
        (
            "default of a BLOB in a utf16 table",
            "CREATE TABLE t (a INT) CHARSET utf16 ;; INSERT INTO t VALUES (1)
             start
             ALTER TABLE t ADD b BLOB DEFAULT ('a')",
        ),
        (
            "collation of a JSON column",
            "CREATE TABLE t (j JSON)
         start
         ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4",
        ),
    ];
    assert_different(pairs::MYSQL_80_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_80() -> Result<()> {
    let cases = [
        (
            "copied default that is logged as a question mark",
            "CREATE TABLE t (c CHAR(1) DEFAULT '😀') CHARSET utf8mb4
             start
             CREATE TABLE u AS SELECT * FROM t",
        ),
        (
            "copied TIMESTAMP column without a default",
            "CREATE TABLE t (c TIMESTAMP NOT NULL)
             start
             SET explicit_defaults_for_timestamp = 0 ;; CREATE TABLE u AS SELECT * FROM t",
        ),
        (
            "REPLACE with a partial row image and no annotation",
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, c TEXT) ;; INSERT INTO t VALUES (1, 1, 'old')
             start
             SET binlog_row_image = 'NOBLOB', binlog_annotate_row_events = 0 ;; REPLACE INTO t (id, a) VALUES (1, 2)",
        ),
        (
            "implicit index of a foreign key",
            "CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (p INT, a INT, FOREIGN KEY (p) REFERENCES p (id))
             start
             CREATE INDEX k ON t (p, a)",
        ),
    ];
    assert_different(pairs::MARIADB_TO_80, &cases).await
}
