//! The minimised findings of long runs. `script.rs` describes the scripts.
use anyhow::{Result, ensure};
use dm_tests::{Pair, pairs};

use super::servers::Servers;

/// What a case shows, the label of its expected outcome, and its script.
type Regression<'a> = (&'a str, &'a str, &'a str);

/// Runs each script with `d1` as the default database.
pub(super) async fn assert_outcomes(pair: Pair, cases: &[Regression<'_>]) -> Result<()> {
    // With GTIDs, MySQL 5.7 rejects CREATE TABLE ... SELECT.
    let gtid =
        pair.0 != dm_tests::Server::MySql57 || !cases.iter().any(|(.., script)| script.contains("AS SELECT"));
    let mut servers = Servers::start(pair, gtid).await?;
    let mut failures = Vec::new();
    for (name, expected, script) in cases {
        let outcome = servers.replay(&format!("CREATE DATABASE d1 ;; USE d1\n{script}")).await?;
        if outcome.label() != *expected {
            failures.push(format!("{name}: expected {expected}, got {outcome}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_80() -> Result<()> {
    let cases = [
("definitions that the server logs for a latin1 client", "equal", "start
             SET NAMES latin1
             CREATE TABLE `é` (`ü` ENUM('é') DEFAULT 'é') CHARSET utf8mb4 ;; INSERT INTO `é` () VALUES ()
             CREATE TABLE `ö` AS SELECT * FROM `é`
             CREATE TEMPORARY TABLE s (e ENUM('é')) ;; CREATE TABLE t LIKE s
             compare
             DROP TABLE IF EXISTS `é`"),
("JSON with a whole DOUBLE becomes text", "stopped 51101", "CREATE TABLE t (j JSON)
             start
             INSERT INTO t VALUES ('[1.0]')
             compare
             ALTER TABLE t MODIFY j TEXT"),
("other JSON becomes text", "equal", "CREATE TABLE t (j JSON)
             start
             INSERT INTO t VALUES ('[1, 1.05]'), (NULL) ;; ALTER TABLE t MODIFY j TEXT"),
("default of a generated column", "equal", "CREATE TABLE t (a INT, g INT AS (a))
             start
             ALTER TABLE t ALTER g SET DEFAULT 1"),
        (
            "empty row image",
            "equal",
            "SET binlog_row_image = 'MINIMAL'
             CREATE TABLE t (a INT DEFAULT 5)
             start
             INSERT INTO t () VALUES () ;; INSERT INTO t () VALUES ()",
        ),
        (
            "TIME to DATE in a time zone that the binlog lacks",
            "stopped 51101",
            "CREATE TABLE t (c TIME) ;; INSERT INTO t VALUES ('12:00:00')
             start
             SET time_zone = '+00:00', timestamp = 1751322600 ;; ALTER TABLE t MODIFY c DATE",
        ),
        (
            "CHARACTER SET DEFAULT",
            "equal",
            "ALTER DATABASE d1 CHARSET latin1
             CREATE TABLE t (c CHAR(3)) CHARSET utf8mb4
             start
             ALTER TABLE t CONVERT TO CHARACTER SET DEFAULT",
        ),
        (
            "foreign key that MyISAM ignores",
            "equal",
            "CREATE TABLE p (id INT PRIMARY KEY)
             start
             CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE SET NULL) ENGINE = MyISAM",
        ),
        (
            "foreign key that the default engine ignores",
            "equal",
            "CREATE TABLE p (id INT PRIMARY KEY)
             start
             SET default_storage_engine = MyISAM
             CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id))",
        ),
        (
            "default in the gap of daylight saving time",
            "equal",
            "start
             SET sql_mode = '' ;; CREATE TABLE t (c TIMESTAMP DEFAULT '2025-03-30 02:30:00')",
        ),
        (
            "DESC that 5.7 ignores",
            "equal",
            "start
             CREATE TABLE t (a INT, b INT, KEY (a DESC), KEY USING HASH (b DESC))",
        ),
        (
            "default with a four-byte character",
            "equal",
            "CREATE TABLE t (c VARCHAR(9) CHARSET utf8mb4 DEFAULT '😀')
             start",
        ),
        (
            "FLOAT default with more than six digits",
            "equal",
            "SET binlog_row_image = 'MINIMAL'
             CREATE TABLE t (id INT PRIMARY KEY, f FLOAT DEFAULT 16777216)
             start
             INSERT INTO t (id) VALUES (1)",
        ),
        (
            "hexadecimal ENUM members",
            "equal",
            "start
             CREATE TABLE t (e ENUM('a', X'62', 0x63)) ;; INSERT INTO t VALUES ('b'), ('c')",
        ),
        (
            "JSON double in a table without a key",
            "equal",
            "CREATE TABLE t (j JSON) ;; INSERT INTO t VALUES ('[1.0]')
             start
             DELETE FROM t",
        ),
        (
            "numbering of a MyISAM table",
            "stopped 51101",
            "source-grant ALL ON *.*
             CREATE TABLE t (c INT NOT NULL UNIQUE) ENGINE = MyISAM ;; INSERT INTO t VALUES (2), (1)
             start
             ALTER TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY",
        ),
        (
            "partition bound in the session's time zone",
            "equal",
            "start
             CREATE TABLE t (c TIMESTAMP NULL) PARTITION BY RANGE (UNIX_TIMESTAMP(c)) (PARTITION p0 VALUES LESS THAN (UNIX_TIMESTAMP('2025-07-01 00:00:00')), PARTITION p1 VALUES LESS THAN (UNIX_TIMESTAMP('2026-01-01 00:00:00')))",
        ),
        (
            "JSON double in a routed table",
            "equal",
            "route
             CREATE TABLE t (id INT PRIMARY KEY, j JSON) ;; INSERT INTO t VALUES (1, '[1.0]')
             start
             UPDATE t SET j = '2'",
        ),
    ];
    assert_outcomes(pairs::MYSQL_57_TO_80, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_84() -> Result<()> {
    let cases = [
        (
            "DROP TABLE that a foreign key has prevented",
            "stopped 51101",
            "CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id))
             start
             DROP TABLE IF EXISTS missing, p
             -- rejected",
        ),
        (
            "DROP TABLE with an unknown table",
            "equal",
            "CREATE TABLE t (a INT)
             start
             DROP TABLE missing, t
             -- rejected",
        ),
("foreign key in an executable comment", "equal", "CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (id INT PRIMARY KEY, p INT)
             INSERT INTO p VALUES (1) ;; INSERT INTO t VALUES (1, 1)
             start
             ALTER TABLE t /*!50100 ADD FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE */
             DELETE FROM p"),
("DROP PARTITION into a target with old_alter_table", "equal", "target-global old_alter_table = 1
             CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (3), PARTITION p1 VALUES LESS THAN (6))
             INSERT INTO t VALUES (1), (4)
             start
             ALTER TABLE t DROP PARTITION p0"),(
        "zero date in a table that only the target rebuilds",
        "equal",
        "CREATE TABLE t (d DATETIME) ;; INSERT IGNORE INTO t VALUES (0)
             start
             ALTER TABLE t PACK_KEYS = 1",
    )];
    assert_outcomes(pairs::MYSQL_57_TO_84, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_80() -> Result<()> {
    let cases = [
("copy of a temporary table with another collation", "equal", "start
             CREATE TEMPORARY TABLE s (c TEXT) COLLATE utf8mb4_unicode_ci ;; CREATE TABLE t LIKE s ;; INSERT INTO t VALUES ('é')"),
("copy of a temporary table with another character set", "stopped 51101", "start
             CREATE TEMPORARY TABLE s (c TEXT) CHARSET latin1 ;; CREATE TABLE t LIKE s ;; INSERT INTO t VALUES ('é')"),
        (
            "definitions that the server logs for a latin1 client",
            "equal",
            "start
             SET NAMES latin1
             CREATE TABLE `é` (`ü` ENUM('é') DEFAULT 'é') CHARSET utf8mb4 ;; INSERT INTO `é` () VALUES ()
             CREATE TABLE `ö` AS SELECT * FROM `é`
             CREATE TEMPORARY TABLE s (e ENUM('é')) ;; CREATE TABLE t LIKE s
             compare
             DROP TABLE IF EXISTS `é`",
        ),
        (
            "TIME gets the zero date",
            "stopped 51101",
            "source-global old_mode = 'UTF8_IS_UTF8MB3,ZERO_DATE_TIME_CAST'
             SET old_mode = DEFAULT
             CREATE TABLE t (c TIME) ;; INSERT INTO t VALUES ('12:00:00')
             start
             ALTER TABLE t MODIFY c DATETIME",
        ),
        (
            "locale of the target",
            "equal",
            "target-global lc_time_names = 'de_DE'
             CREATE TABLE t (c DATE) ;; INSERT INTO t VALUES ('2025-07-01')
             start
             ALTER TABLE t ADD m VARCHAR(20) DEFAULT (MONTHNAME('2025-07-01'))",
        ),
        (
            "bytes that are not characters become text",
            "stopped 51101",
            "CREATE TABLE t (c VARBINARY(3)) ;; INSERT INTO t VALUES (X'61FF62')
             start
             SET sql_mode = '' ;; ALTER TABLE t MODIFY c VARCHAR(3)",
        ),
        (
            "bytes that are characters become text",
            "equal",
            "CREATE TABLE t (c VARBINARY(3)) ;; INSERT INTO t VALUES (X'C3A9'), (NULL)
             start
             SET sql_mode = '' ;; ALTER TABLE t MODIFY c VARCHAR(3)",
        ),
        (
            "new default of a TEXT column",
            "equal",
            "CREATE TABLE t (c TEXT)
             start
             ALTER TABLE t ALTER c SET DEFAULT 'ss'",
        ),
        (
            "SET STATEMENT with a character set",
            "equal",
            "CREATE TABLE t (a INT)
             start
             SET STATEMENT foreign_key_checks = 0 FOR ALTER TABLE t DEFAULT CHARACTER SET utf8mb4",
        ),
        (
            "function as a default",
            "equal",
            "CREATE TABLE t (a DATETIME DEFAULT UTC_TIMESTAMP(), b CHAR(3) DEFAULT CONCAT('a', 'b'))
             start
             CREATE TABLE u (a DATETIME DEFAULT UTC_TIMESTAMP(), b CHAR(3) DEFAULT CONCAT('a', 'b'))",
        ),
        (
            "compressed column",
            "equal",
            "CREATE TABLE t (a TEXT COMPRESSED)
             start
             CREATE TABLE u (a TEXT COMPRESSED)",
        ),
        (
            "PERSISTENT",
            "equal",
            "CREATE TABLE t (a INT, g INT AS (a + 1) PERSISTENT)
             start
             CREATE TABLE u (a INT, g INT AS (a + 1) PERSISTENT)",
        ),
        (
            "unique TEXT column",
            "refused 51106",
            "CREATE TABLE t (a TEXT UNIQUE)
             start
             CREATE TABLE u (a TEXT UNIQUE)",
        ),
        (
            "ALTER IGNORE",
            "equal",
            "CREATE TABLE t (a INT)
             start
             ALTER IGNORE TABLE t RENAME TO u",
        ),
        (
            "IF EXISTS and NOWAIT",
            "equal",
            "CREATE TABLE t (a INT)
             start
             ALTER TABLE IF EXISTS t NOWAIT MODIFY IF EXISTS a BIGINT",
        ),
        (
            "CREATE OR REPLACE INDEX",
            "equal",
            "CREATE TABLE t (a INT)
             start
             CREATE OR REPLACE INDEX k ON t (a)",
        ),
        (
            "renamed column with a CHECK",
            "equal",
            "CREATE TABLE t (a INT)
             start
             ALTER TABLE t ADD CHECK (a > 0) ;; ALTER TABLE t CHANGE a b INT",
        ),
        (
            "ignored index",
            "equal",
            "CREATE TABLE t (a INT, KEY (a) IGNORED)
             start
             CREATE TABLE u (a INT, KEY (a) IGNORED)",
        ),
        (
            "truncated default",
            "equal",
            "start
             CREATE TABLE t (c TIME DEFAULT '23:59:59.9')",
        ),
        (
            "default with a four-byte character",
            "equal",
            "CREATE TABLE t (c VARCHAR(9) DEFAULT '😀')
             start",
        ),
    ];
    assert_outcomes(pairs::MARIADB_TO_80, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_57() -> Result<()> {
    let cases = [
("copy of a temporary table with another collation", "equal", "start
             CREATE TEMPORARY TABLE s (c TEXT) COLLATE utf8mb4_unicode_ci ;; CREATE TABLE t LIKE s ;; INSERT INTO t VALUES ('é')"),
("copy of a temporary table with another character set", "stopped 51101", "start
             CREATE TEMPORARY TABLE s (c TEXT) CHARSET latin1 ;; CREATE TABLE t LIKE s ;; INSERT INTO t VALUES ('é')"),
        (
            "JSON with a whole number becomes text",
            "stopped 51101",
            "CREATE TABLE t (j JSON)
             start
             INSERT INTO t VALUES ('[1.0]')
             compare
             ALTER TABLE t MODIFY j TEXT",
        ),
        (
            "JSON without a whole number becomes text",
            "equal",
            "CREATE TABLE t (j JSON)
             start
             INSERT INTO t VALUES ('[1.25, true]') ;; ALTER TABLE t MODIFY j TEXT",
        ),
        (
            "literal in a generated column",
            "equal",
            "start
             CREATE TABLE t (k INT PRIMARY KEY, g VARCHAR(9) AS (UPPER(CONCAT('a', k))) STORED)
             INSERT INTO t (k) VALUES (1)",
        ),
        (
            "JSON path in a generated column",
            "equal",
            "start
             CREATE TABLE t (j JSON, g VARCHAR(9) AS (j->>'$.a'))
             INSERT INTO t (j) VALUES (JSON_OBJECT('a', 'b'))",
        ),
        (
            "KEY partitions under another collation",
            "stopped 51101",
            "CREATE TABLE t (c VARCHAR(12)) PARTITION BY KEY (c) PARTITIONS 3
             INSERT INTO t VALUES ('a'), ('b'), ('c'), ('ß'), ('12'), ('A')
             start
             ALTER TABLE t TRUNCATE PARTITION p0",
        ),
        (
            "invisible column",
            "equal",
            "CREATE TABLE t (a INT, c INT INVISIBLE)
             start
             CREATE TABLE u (a INT, c INT INVISIBLE)",
        ),
        (
            "SRID",
            "equal",
            "CREATE TABLE t (a INT, c POINT SRID 0)
             start
             CREATE TABLE u (a INT, c POINT SRID 0)",
        ),
        (
            "literal in parentheses as a default",
            "equal",
            "CREATE TABLE t (a INT, c VARCHAR(3) DEFAULT ('a'))
             start
             CREATE TABLE u (a INT, c VARCHAR(3) DEFAULT ('a'))",
        ),
        (
            "REGEXP in a generated column",
            "refused 51106",
            "CREATE TABLE t (a INT, c CHAR(3), g INT AS (c REGEXP '^a'))
             start
             CREATE TABLE u (a INT, c CHAR(3), g INT AS (c REGEXP '^a'))",
        ),
        (
            "RENAME COLUMN",
            "equal",
            "CREATE TABLE t (a INT)
             start
             ALTER TABLE t RENAME COLUMN a TO b",
        ),
        (
            "target with COMPACT rows by default",
            "refused 51106",
            "target-global innodb_default_row_format = 'COMPACT'
             CREATE TABLE t (c VARCHAR(300) UNIQUE)
             start
             CREATE TABLE u (c VARCHAR(300) UNIQUE)",
        ),
        (
            "literal that the connection's character set lacks",
            "equal",
            "CREATE TABLE t (c CHAR(3))
             start
             SET collation_connection = 'latin1_german1_ci' ;; ALTER TABLE t ALTER c SET DEFAULT 'Я'",
        ),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_57, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_mariadb() -> Result<()> {
    let cases = [
("DROP PARTITION that keeps its rows", "stopped 51101", "CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (3), PARTITION p1 VALUES LESS THAN (6))
             INSERT INTO t VALUES (1), (4)
             start
             ALTER TABLE t ALGORITHM = COPY, DROP PARTITION p0"),
        (
            "definitions that the server logs for a latin1 client",
            "equal",
            "start
             SET NAMES latin1
             CREATE TABLE `é` (`ü` ENUM('é') DEFAULT 'é') CHARSET utf8mb4 ;; INSERT INTO `é` () VALUES ()
             CREATE TABLE `ö` AS SELECT * FROM `é`
             CREATE TEMPORARY TABLE s (e ENUM('é')) ;; CREATE TABLE t LIKE s
             compare
             DROP TABLE IF EXISTS `é`",
        ),
        (
            "rounded default",
            "equal",
            "CREATE TABLE t (a INT) ;; INSERT INTO t VALUES (1)
             start
             ALTER TABLE t ADD c TIME NOT NULL DEFAULT '00:00:00.5'",
        ),
        (
            "text that is too long, without strict mode",
            "stopped 51101",
            "CREATE TABLE t (c TEXT) ;; INSERT INTO t VALUES (REPEAT('é', 200))
             start
             SET sql_mode = '' ;; ALTER TABLE t MODIFY c TINYTEXT",
        ),
        (
            "default expression that is not ASCII",
            "equal",
            "CREATE TABLE t (a INT) ;; ALTER TABLE t ADD j JSON DEFAULT (JSON_ARRAY('é'))
             start",
        ),
        (
            "CHECK with a backslash",
            "equal",
            "ALTER DATABASE d1 CHARSET latin1
             CREATE TABLE t (c CHAR(3), CHECK (c <> 'é\\\\'))
             start",
        ),
        (
            "CONVERT TO with a JSON column",
            "stopped 51106",
            "CREATE TABLE t (j JSON)
             start
             ALTER TABLE t CONVERT TO CHARACTER SET latin1",
        ),
        (
            "binary default that is not UTF-8",
            "equal",
            "CREATE TABLE t (a INT)
             start
             ALTER TABLE t ADD c VARBINARY(3) DEFAULT 0xFF ;; INSERT INTO t (a) VALUES (1)",
        ),
        (
            "COLUMN_FORMAT and STORAGE",
            "equal",
            "CREATE TABLE t (a INT COLUMN_FORMAT DYNAMIC, b INT STORAGE DISK)
             start
             CREATE TABLE u (a INT COLUMN_FORMAT DYNAMIC, b INT STORAGE DISK)",
        ),
        (
            "NOT ENFORCED",
            "equal",
            "CREATE TABLE t (a INT, CHECK (a > 0) NOT ENFORCED)
             start
             CREATE TABLE u (a INT, CHECK (a > 0) NOT ENFORCED)",
        ),
        (
            "table options of MySQL",
            "equal",
            "CREATE TABLE t (a INT) ENCRYPTION = 'N' SECONDARY_ENGINE_ATTRIBUTE = '{}'
             start
             CREATE TABLE u (a INT) ENCRYPTION = 'N' SECONDARY_ENGINE_ATTRIBUTE = '{}'",
        ),
        (
            "SRID",
            "equal",
            "CREATE TABLE t (c POINT SRID 0)
             start
             CREATE TABLE u (c POINT SRID 0)",
        ),
        (
            "REGEXP in a generated column",
            "refused 51106",
            "CREATE TABLE t (c CHAR(3), g INT AS (c REGEXP '^a'))
             start
             CREATE TABLE u (c CHAR(3), g INT AS (c REGEXP '^a'))",
        ),
        (
            "DATABASE() as a default",
            "stopped 36067",
            "source-grant ALL ON *.*
             CREATE TABLE t (a INT PRIMARY KEY) ENGINE = MyISAM ;; INSERT INTO t VALUES (1)
             start
             ALTER TABLE t ADD c VARCHAR(40) DEFAULT (DATABASE())",
        ),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_mariadb() -> Result<()> {
    let cases = [
("old_mode of the target", "equal", "target-global old_mode = 'UTF8_IS_UTF8MB3,ZERO_DATE_TIME_CAST'
             CREATE TABLE t (c TIME) ;; INSERT INTO t VALUES ('12:00:00')
             start
             ALTER TABLE t MODIFY c DATETIME"),
("old_mode of the source", "equal", "source-global old_mode = 'UTF8_IS_UTF8MB3,ZERO_DATE_TIME_CAST'
             SET old_mode = DEFAULT
             CREATE TABLE t (c TIME) ;; INSERT INTO t VALUES ('12:00:00')
             start
             ALTER TABLE t MODIFY c DATETIME"),
("unique keys with hidden hash columns", "equal", "CREATE TABLE t (id INT PRIMARY KEY, a TEXT UNIQUE, b VARCHAR(2000) UNIQUE, c BLOB, UNIQUE (c(9)))
             INSERT INTO t (id, a) VALUES (1, 'a')
             start
             INSERT INTO t (id, a, b) VALUES (2, 'b', 'b') ;; UPDATE t SET a = 'c' WHERE id = 1 ;; UPDATE t SET a = 'a' WHERE id = 2
             CREATE TABLE u (a TEXT UNIQUE) ;; INSERT INTO u VALUES ('a'), ('b') ;; DELETE FROM u WHERE a = 'a'
             ALTER TABLE t DROP KEY a, ADD z BIGINT ;; UPDATE t SET z = 7"),(
        "checksum of a TIMESTAMP in a stored column",
        "equal",
        "CREATE TABLE t (c TIMESTAMP NULL, g CHAR(32) AS (MD5(c)) STORED)
             INSERT INTO t (c) VALUES ('2025-07-01')
             start",
    )];
    assert_outcomes(pairs::MARIADB_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_84_to_80() -> Result<()> {
    let cases = [
("DROP PARTITION from a source with old_alter_table", "equal", "source-global old_alter_table = 1
             SET old_alter_table = DEFAULT
             CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (3), PARTITION p1 VALUES LESS THAN (6))
             INSERT INTO t VALUES (1), (4)
             start
             ALTER TABLE t DROP PARTITION p0"),];
    assert_outcomes(pairs::MYSQL_84_TO_80, &cases).await
}
