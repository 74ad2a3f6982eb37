//! Statements from the schema histories of applications, at which a task must not stop.
use anyhow::Result;
use dm_tests::pairs;

use super::regressions::assert_outcomes;

#[tokio::test(flavor = "multi_thread")]
async fn ddl_of_an_excluded_database_needs_no_privilege() -> Result<()> {
    let cases = [(
        "statements whose rules read a definition",
        "equal",
        "target-grant ALL ON d1.*
         target-grant ALL ON marker.*
         target-grant ALL ON dm_meta.*
         source-grant REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.*
         source-grant SELECT ON d1.*
         source-grant SELECT ON d2.*
         source-grant SELECT ON marker.*
         CREATE DATABASE crm ;; CREATE TABLE crm.c (id INT PRIMARY KEY, n INT, m INT, UNIQUE (n, m))
         start
         ALTER TABLE crm.c DROP COLUMN n
         ALTER TABLE crm.c ADD t TIMESTAMP, ADD FOREIGN KEY (m) REFERENCES crm.c (id)
         ALTER TABLE crm.c CONVERT TO CHARACTER SET DEFAULT
         CREATE TABLE IF NOT EXISTS crm.d AS SELECT * FROM crm.c
         ALTER TABLE crm.d MODIFY m DATE, DROP id, ADD s SERIAL
         RENAME TABLE crm.d TO crm.e ;; TRUNCATE crm.e ;; DROP DATABASE crm",
    )];
    assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_mysql() -> Result<()> {
    let cases = [
        (
            "utf8 table that has been converted since",
            "equal",
            "start
             pause
             CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9)) CHARSET utf8 ;; INSERT INTO t VALUES (1, 'é')
             ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4",
        ),
        (
            "utf8 table with TEXT that has been converted since",
            "equal",
            "start
             pause
             CREATE TABLE t (v VARCHAR(9), x TEXT, y LONGTEXT) CHARSET utf8 ;; INSERT INTO t VALUES ('é', 'é', 'é')
             ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4 ;; INSERT INTO t VALUES ('😀', '😀', '😀')",
        ),
        (
            "utf8 column that has been converted since",
            "equal",
            "CREATE TABLE t (id INT PRIMARY KEY)
             start
             pause
             ALTER TABLE t ADD v CHAR(9) CHARSET utf8 ;; INSERT INTO t VALUES (1, 'é')
             ALTER TABLE t MODIFY v CHAR(9) CHARSET utf8mb4",
        ),
        (
            "utf8 database that has been converted since",
            "equal",
            "start
             pause
             CREATE DATABASE d2 CHARSET utf8 ;; CREATE TABLE d2.t (v VARCHAR(9)) ;; INSERT INTO d2.t VALUES ('é')
             ALTER DATABASE d2 CHARSET utf8mb4",
        ),
        (
            "NULL in a new primary key",
            "equal",
            "start
             CREATE TABLE t (k VARCHAR(9) DEFAULT NULL, PRIMARY KEY (k)) ;; INSERT INTO t VALUES ('a')
             CREATE TABLE u (a INT NULL DEFAULT 1, b TEXT NULL DEFAULT NULL, c INT NULL, CONSTRAINT p PRIMARY KEY (A, b(3)))
             CREATE TABLE v (a INT NULL KEY, b TIMESTAMP NULL UNIQUE KEY)
             CREATE TABLE w (a INT) ;; ALTER TABLE w MODIFY a INT NULL, ADD b INT DEFAULT NULL, ADD PRIMARY KEY (a, b)",
        ),
        (
            "NULL in an existing primary key",
            "equal",
            "CREATE TABLE t (a INT PRIMARY KEY)
             start
             ALTER TABLE t CHANGE a b BIGINT NULL DEFAULT NULL ;; INSERT INTO t VALUES (1)
             compare
             ALTER TABLE t MODIFY b INT NULL, DROP PRIMARY KEY ;; INSERT INTO t VALUES (NULL)",
        ),
        (
            "renamed columns of a foreign key beside JSON",
            "equal",
            "CREATE TABLE p (id INT PRIMARY KEY, j JSON) ;; INSERT INTO p VALUES (1, '{}')
             CREATE TABLE t (id INT PRIMARY KEY, p INT, j JSON, CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id))
             start
             ALTER TABLE t CHANGE p q INT ;; INSERT INTO t VALUES (1, 1, '[]')
             ALTER TABLE t RENAME COLUMN q TO r
             ALTER TABLE p CHANGE id pid INT
             ALTER TABLE t CHANGE r s INT NOT NULL, CHANGE j k JSON
             ALTER TABLE t MODIFY s INT NULL ;; ALTER TABLE t CHANGE s s INT NOT NULL",
        ),
        (
            "constraints that an interrupted rename has left disabled",
            "equal",
            "CREATE TABLE t (p INT, j JSON, KEY k (p))
             start
             pause
             on-target ALTER TABLE d1.t ALTER CHECK t_chk_j NOT ENFORCED, CHANGE p q INT
             ALTER TABLE t CHANGE p q INT",
        ),
        (
            "utf8 that meant utf8mb4 in a table that has been altered since",
            "equal",
            "start
             pause
             SET old_mode = '' ;; CREATE TABLE t (v CHAR(1), n INT) CHARSET utf8 ;; INSERT INTO t VALUES ('😀', 1)
             ALTER TABLE t MODIFY n BIGINT",
        ),
        (
            "NULL in a column that becomes NOT NULL with a default",
            "equal",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT, z INT DEFAULT 0, s CHAR(3) DEFAULT '', b INT DEFAULT 5)
             INSERT INTO t VALUES (1, NULL, NULL, NULL, NULL)
             start
             SET sql_mode = '' ;; ALTER TABLE t MODIFY n INT NOT NULL DEFAULT 1
             ALTER TABLE t MODIFY z INT NOT NULL DEFAULT 1, MODIFY s CHAR(3) NOT NULL DEFAULT 'a'
             ALTER TABLE t MODIFY b BIGINT NOT NULL DEFAULT 1",
        ),
    ];
    assert_outcomes(pairs::MARIADB_TO_80, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_prints_binary_defaults_as_raw_bytes() -> Result<()> {
    let cases = [(
        "bytes that are not UTF-8",
        "equal",
        "CREATE TABLE t (b BINARY(1) DEFAULT 0xFF, `é` VARBINARY(20) DEFAULT 0xC3A9275CFF000A, c CHAR(1) DEFAULT 'é')
         INSERT INTO t () VALUES ()
         start
         CREATE TABLE u AS SELECT * FROM t
         CREATE TEMPORARY TABLE s LIKE t ;; CREATE TABLE v LIKE s
         SET NAMES latin1 ;; CREATE TABLE w AS SELECT * FROM t",
    )];
    assert_outcomes(pairs::MYSQL_57_TO_80, &cases).await
}
