//! Minimised findings in which a server supplies a value or an attribute that the statement does not name.
use anyhow::Result;
use dm_tests::pairs;

use super::regressions::assert_outcomes;

const CHANGED_AUTOMATIC_DEFAULT: (&str, &str, &str) = (
            "changed default of a column with ON UPDATE",
            "equal",
            "CREATE TABLE t (a DATETIME(6) DEFAULT NOW(6) ON UPDATE NOW(6) COMMENT 'c', i INT)
     ALTER TABLE t ADD b TIMESTAMP NOT NULL DEFAULT NOW() ON UPDATE NOW() INVISIBLE ;; INSERT INTO t () VALUES ()
     start
     ALTER TABLE t ALTER a DROP DEFAULT, ALTER b SET DEFAULT '2025-07-01 12:00:00'",
);

const NULL_BECOMES_NOT_NULL: (&str, &str, &str) = (
    "NULL in a column that becomes NOT NULL",
    "stopped 51101",
    "CREATE TABLE t (id INT PRIMARY KEY, c INT DEFAULT 5) ;; INSERT INTO t VALUES (1, NULL)
     start
     SET sql_mode = '' ;; ALTER TABLE t MODIFY c INT NOT NULL",
);

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_mariadb() -> Result<()> {
    let cases = [
        (
            "negative TIME becomes a date",
            "stopped 51101",
            "CREATE TABLE t (c TIME(6)) ;; INSERT INTO t VALUES ('-00:00:00.5')
             start
             ALTER TABLE t MODIFY c DATE",
        ),
        (
            "zero in an AUTO_INCREMENT column",
            "equal",
            "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, e ENUM('a'))
             SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO' ;; INSERT INTO t VALUES (-1, 'a'), (0, 'a'), (10, 'a')
             start",
        ),
        (
            "new JSON NOT NULL columns",
            "equal",
            "CREATE TABLE t (id INT PRIMARY KEY) ;; INSERT INTO t VALUES (1)
             start
             ALTER TABLE t ADD a JSON NOT NULL FIRST, ADD (b JSON, c JSON NOT NULL)
             ALTER TABLE t ADD d JSON NOT NULL, RENAME TO u",
        ),
        CHANGED_AUTOMATIC_DEFAULT,
        NULL_BECOMES_NOT_NULL,
        (
            "NULL in a JSON column that becomes NOT NULL",
            "stopped 51101",
            "CREATE TABLE t (id INT PRIMARY KEY, j JSON) ;; INSERT INTO t VALUES (1, NULL)
             start
             SET sql_mode = '' ;; ALTER TABLE t MODIFY j JSON NOT NULL",
        ),
        (
            "utf8 on a target where it means utf8mb4",
            "equal",
            "target-global old_mode = ''
             start
             CREATE TABLE t (a TEXT CHARACTER SET utf8, b TEXT COLLATE utf8_bin) CHARSET 'utf8'",
        ),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_84() -> Result<()> {
    let cases = [(
        "auto_increment_increment of the target",
        "equal",
        "target-global auto_increment_increment = 3
             CREATE TABLE t (id INT PRIMARY KEY) ;; INSERT INTO t VALUES (1), (2), (3)
             start
             ALTER TABLE t ADD n SERIAL",
    )];
    assert_outcomes(pairs::MYSQL_80_TO_84, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_80() -> Result<()> {
    let cases = [
        (
            "REPLACE with partial row images",
            "equal",
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT DEFAULT 7, c TEXT)
             INSERT INTO t SELECT seq, 1, 1, 'old' FROM seq_1_to_5
             start
             SET binlog_row_image = 'NOBLOB' ;; REPLACE INTO t (id, a) VALUES (1, 2)
             SET binlog_row_image = 'MINIMAL' ;; REPLACE INTO d1.t (id, a) VALUES (2, 2), (3, 3), (9, 9)
             SET binlog_annotate_row_events = 0 ;; UPDATE t SET a = 4 WHERE id = 4 ;; SET binlog_annotate_row_events = 1
             INSERT INTO t (id) VALUES (5) ON DUPLICATE KEY UPDATE a = REPLACE(a, 1, 5)",
        ),
        (
            "UPDATE in a trigger of a replaced table",
            "equal",
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT) ;; INSERT INTO t VALUES (1, 1, 1)
             CREATE TABLE r (id INT PRIMARY KEY) ;; CREATE TRIGGER g AFTER INSERT ON r FOR EACH ROW UPDATE t SET a = a + 1
             start
             SET binlog_row_image = 'MINIMAL' ;; REPLACE INTO r VALUES (1)",
        ),
        CHANGED_AUTOMATIC_DEFAULT,
        NULL_BECOMES_NOT_NULL,
        (
            "default of a column that is no longer generated",
            "stopped 10006",
            "CREATE TABLE t (a INT, g INT AS (a) STORED)
             start
             ALTER TABLE t ALTER g SET DEFAULT 1, MODIFY g INT FIRST",
        ),
        (
            "size of a converted TEXT column",
            "equal",
            "CREATE TABLE t (id INT)
             start
             pause
             ALTER TABLE t ADD c TINYTEXT CHARACTER SET utf8
             ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci",
        ),
    ];
    assert_outcomes(pairs::MARIADB_TO_80, &cases).await
}
