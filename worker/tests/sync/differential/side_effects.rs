//! Statements that change more than they name, on one of the servers.
use anyhow::Result;
use dm_tests::pairs;

use super::regressions::assert_outcomes;

const WRITTEN_IN_TWO_ZONES: &str =
    "CREATE TABLE t (id INT PRIMARY KEY, c TIMESTAMP NULL, v VARCHAR(9), g DATE AS (DATE(c)) STORED)
    SET time_zone = '+05:30' ;; INSERT INTO t (id, c) VALUES (1, '2025-01-15 00:30:00')
    SET time_zone = '-08:00' ;; INSERT INTO t (id, c) VALUES (2, '2025-01-15 23:30:00')
    start";

#[tokio::test(flavor = "multi_thread")]
async fn indexes_and_timestamps_end_as_on_the_source() -> Result<()> {
    let cases = [
        ("implicit indexes of foreign keys", "equal",
            "CREATE TABLE p (id INT PRIMARY KEY)
             CREATE TABLE t (p INT, a INT, FOREIGN KEY (p) REFERENCES p (id))
             CREATE TABLE u (p INT, a INT, FOREIGN KEY (p) REFERENCES p (id))
             CREATE TABLE v (p INT, a INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id))
             start
             CREATE INDEX k ON t (p, a) ;; ALTER TABLE u ADD INDEX (p) ;; ALTER TABLE v ADD UNIQUE (p, a)"),
        ("explicit indexes that look implicit", "equal",
            "CREATE TABLE p (id INT PRIMARY KEY)
             CREATE TABLE t (p INT, a INT, KEY (p), FOREIGN KEY (p) REFERENCES p (id))
             CREATE TABLE u (p INT, a INT, KEY (p), FOREIGN KEY (p) REFERENCES p (id))
             CREATE TABLE v (p INT, a INT, KEY (p), FOREIGN KEY (p) REFERENCES p (id))
             start
             pause
             CREATE INDEX k ON t (p, a)
             CREATE INDEX k ON u (p, a) ;; DROP INDEX p ON u
             ALTER TABLE v ADD INDEX (p, a) ;; DROP INDEX p ON v"),
        ("first TIMESTAMP column without a default", "equal",
            "target-grant ALL ON *.*
             SET sql_mode = '', explicit_defaults_for_timestamp = 1
             CREATE TABLE t (c TIMESTAMP NOT NULL DEFAULT '2025-01-15 12:00:00')
             CREATE TABLE u (c TIMESTAMP(3) NOT NULL COMMENT 'kept') ;; CREATE TABLE v LIKE u
             start
             ALTER TABLE v ADD a INT
             SET explicit_defaults_for_timestamp = 0 ;; ALTER TABLE t ALTER c DROP DEFAULT ;; CREATE INDEX k ON u (c)"),
        ("COLLATE before CHARACTER SET", "equal",
            "start
             CREATE TABLE t (c CHAR(1)) COLLATE utf8mb4_unicode_ci CHARACTER SET utf8mb4
             ALTER DATABASE d1 COLLATE utf8_bin CHARSET utf8"),
        ("national literal of a latin1 client", "equal",
            "start
             SET NAMES latin1 ;; CREATE TABLE t (c CHAR(3) DEFAULT N'ñ') CHARSET utf8mb4"),
    ];
    assert_outcomes(pairs::MYSQL_57_TO_80, &cases).await?;
    let utf8 = (
        "utf8 that means utf8mb4",
        "equal",
        "source-global old_mode = ''
             SET old_mode = ''
             start
             ALTER DATABASE d1 CHARSET utf8 ;; CREATE TABLE t (c CHAR(1) CHARSET utf8)",
    );
    assert_outcomes(pairs::MARIADB_TO_80, &[&cases[..], &[utf8]].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_column_is_computed_again_only_if_the_source_did() -> Result<()> {
    let after = |statement: &str| format!("{WRITTEN_IN_TWO_ZONES}\n{statement}");
    let scripts = [
        (
            "target with old_alter_table",
            "equal",
            format!("target-global old_alter_table = 1\n{}", after("CREATE INDEX k ON t (v)")),
        ),
        (
            "source with old_alter_table",
            "equal",
            format!(
                "source-global old_alter_table = 1\nSET old_alter_table = DEFAULT\n{}",
                after("ALTER TABLE t ADD a INT")
            ),
        ),
        ("both copy the table", "equal", after("ALTER TABLE t MODIFY id BIGINT")),
        ("only the target would copy it", "stopped 10006", after("ALTER TABLE t MODIFY v VARCHAR(300)")),
        (
            "the source may have copied it",
            "stopped 51101",
            after("ALTER TABLE t ADD d DATETIME DEFAULT NOW()"),
        ),
        (
            "only the target copies it, in the zone of all rows",
            "equal",
            format!(
                "source-global time_zone = '+05:30'\n{}",
                after("DELETE FROM t WHERE id = 2 ;; ALTER TABLE t MODIFY v VARCHAR(300)")
            ),
        ),
    ];
    assert_outcomes(
        pairs::MARIADB_TO_80,
        &scripts.each_ref().map(|(name, outcome, script)| (*name, *outcome, script.as_str())),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_converts_only_what_mysql_has_converted() -> Result<()> {
    let cases = [
        ("defaults of BLOB columns", "equal",
            "CREATE TABLE t (a INT) CHARSET utf16 ;; INSERT INTO t VALUES (1)
             CREATE TABLE u (a INT) CHARSET latin1 ;; INSERT INTO u VALUES (1)
             start
             ALTER TABLE t ADD b BLOB DEFAULT ('a') ;; ALTER TABLE u ADD b BLOB DEFAULT ('é')"),
        ("collations of JSON columns", "equal",
            "CREATE TABLE t (a JSON NOT NULL COMMENT 'kept', b JSON, c JSON) ;; INSERT INTO t VALUES ('1', '2', '3')
             start
             ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4, DROP b, RENAME COLUMN c TO d, ADD e JSON NOT NULL FIRST"),
        ("gb18030, which MariaDB lacks", "equal",
            "CREATE TABLE t (c VARCHAR(9)) CHARSET gb18030 ;; INSERT INTO t VALUES ('中é😀')
             start
             INSERT INTO t VALUES ('表€') ;; UPDATE t SET c = CONCAT(c, 'ß')"),
        ("virtual column in a table with zero dates", "equal",
            "CREATE TABLE t (d DATE) ;; INSERT IGNORE INTO t VALUES (0)
             start
             ALTER TABLE t ADD g INT AS (1), RENAME TO u"),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_copied_and_renamed_keeps_its_foreign_keys() -> Result<()> {
    let cases = [
        ("parent and child", "equal",
            "CREATE TABLE p (id INT PRIMARY KEY, v INT) ;; INSERT INTO p VALUES (1, 1), (2, 2)
             CREATE TABLE c (id INT PRIMARY KEY, p INT, v INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)
             INSERT INTO c VALUES (1, 1, 1), (2, 2, 2)
             start
             ALTER TABLE p MODIFY v BIGINT, RENAME TO parent ;; ALTER TABLE c RENAME child, MODIFY v BIGINT
             DELETE FROM parent WHERE id = 1"),
        ("name that is encoded in the file system", "equal",
            "CREATE TABLE `a-b` (c INT)
             start
             ALTER TABLE `a-b` RENAME TO t, MODIFY c BIGINT"),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_57, &cases).await?;
    let json = (
        "with a new default and character set for JSON",
        "equal",
        "CREATE TABLE t (j JSON DEFAULT (JSON_ARRAY()))
             start
             ALTER TABLE t ALTER j DROP DEFAULT, CONVERT TO CHARACTER SET utf8mb4, RENAME u",
    );
    assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &[&cases[..], &[json]].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_adds_a_foreign_key_from_a_comment_only_in_place() -> Result<()> {
    let script = |algorithm| {
        format!(
            "CREATE TABLE p (id INT PRIMARY KEY) ;; CREATE TABLE t (p INT)
             start
             SET foreign_key_checks = 0
             ALTER TABLE t ALGORITHM = {algorithm}, /*!50100 ADD FOREIGN KEY (p) REFERENCES p (id) */"
        )
    };
    let cases = [("in place", "equal", &*script("INPLACE")), ("by a copy", "equal", &*script("COPY"))];
    assert_outcomes(pairs::MYSQL_57_TO_80, &cases).await
}
