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
            "index that MyISAM shortens",
            "CREATE TABLE t (c VARCHAR(300), KEY (c)) CHARSET utf8mb4
             start
             SET sql_mode = '' ;; ALTER TABLE t ENGINE = MyISAM",
        ),
        (
            "virtual column",
            "CREATE TABLE t (j JSON, g TEXT AS (CONCAT(j)))
             start
             INSERT INTO t (j) VALUES ('[1.0]')",
        ),
    ];
    assert_different(pairs::MYSQL_57_TO_80, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_57() -> Result<()> {
    let cases = [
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
            "table that MariaDB leaves behind",
            "CREATE TABLE `a-b` (c INT)
             start
             ALTER TABLE `a-b` RENAME TO t, MODIFY c BIGINT",
        ),
        (
            "implicit index and a descending index",
            "start
             CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (p INT, FOREIGN KEY (p) REFERENCES p (id))
             CREATE INDEX k ON t (p DESC)",
        ),
    ];
    assert_different(pairs::MYSQL_80_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_80() -> Result<()> {
    let cases = [
        (
            "REPLACE with a partial row image and no annotation",
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, c TEXT) ;; INSERT INTO t VALUES (1, 1, 'old')
             start
             SET binlog_row_image = 'NOBLOB', binlog_annotate_row_events = 0 ;; REPLACE INTO t (id, a) VALUES (1, 2)",
        ),
    ];
    assert_different(pairs::MARIADB_TO_80, &cases).await
}
