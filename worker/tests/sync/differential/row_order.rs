//! The values that existing rows get in a new AUTO_INCREMENT column.
use anyhow::Result;
use dm_tests::pairs;

use super::regressions::assert_outcomes;

#[tokio::test(flavor = "multi_thread")]
async fn rows_get_the_numbers_of_the_source_or_the_task_stops() -> Result<()> {
    let cases = [
        (
            "descending key",
            "stopped 51101",
            "CREATE TABLE t (c INT, PRIMARY KEY (c DESC)) ;; INSERT INTO t VALUES (1), (2)
             start
             ALTER TABLE t ADD id SERIAL",
        ),
        (
            "key in another collation",
            "stopped 51101",
            "CREATE TABLE t (c VARCHAR(9) PRIMARY KEY) ;; INSERT INTO t VALUES ('a'), ('a\\tb')
             start
             ALTER TABLE t ADD id SERIAL",
        ),
        (
            "key whose values sort alike in another collation",
            "equal",
            "CREATE TABLE t (c VARCHAR(9) PRIMARY KEY) ;; INSERT INTO t VALUES ('a'), ('B-1')
             start
             ALTER TABLE t ADD id SERIAL",
        ),
        (
            "counter of another column",
            "stopped 51101",
            "CREATE TABLE t (c INT AUTO_INCREMENT PRIMARY KEY) ;; INSERT INTO t VALUES (1)
             start
             BEGIN ;; INSERT INTO t VALUES (9) ;; ROLLBACK
             ALTER TABLE t ADD id SERIAL, MODIFY c INT NOT NULL",
        ),
        (
            "counter of a dropped column",
            "equal",
            "CREATE TABLE t (c INT AUTO_INCREMENT PRIMARY KEY, v INT) ;; INSERT INTO t VALUES (1, 1)
             start
             BEGIN ;; INSERT INTO t VALUES (9, 9) ;; ROLLBACK
             ALTER TABLE t ADD id SERIAL, DROP c",
        ),
        (
            "target that always copies",
            "equal",
            "target-global old_alter_table = 1
             CREATE TABLE t (c INT PRIMARY KEY) ;; INSERT INTO t VALUES (1), (2)
             start
             SET auto_increment_increment = 3 ;; ALTER TABLE t ADD id SERIAL",
        ),
    ];
    assert_outcomes(pairs::MYSQL_80_TO_57, &cases).await
}
