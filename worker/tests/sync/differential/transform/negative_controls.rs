//! Shows that a case with rules fails if the target lacks a rule's result, or if its task stops without a reason.
use anyhow::{Result, ensure};
use dm_tests::pairs;

use crate::differential::{outcome::Outcome, servers::Servers};

const MIGRATION: &str = "CREATE DATABASE d1 CHARACTER SET latin1 ;; USE d1
    CREATE TABLE t (id INT PRIMARY KEY, tenant_id INT, name VARCHAR(9), note TEXT, card VARCHAR(9))
    INSERT INTO t VALUES (1, 1, 'é', 'x', 'SECRET-1'), (2, 2, 'b', 'y', 'SECRET-2')
    transform charset
    transform t alter MODIFY id BIGINT
    transform t alter ADD INDEX by_name (name)
    transform t exclude card
    transform t where tenant_id = 1
    start";

#[tokio::test(flavor = "multi_thread")]
async fn the_oracle_sees_each_missing_result_of_a_rule() -> Result<()> {
    let faults = [
        ("on-target ALTER TABLE d1.t MODIFY name VARCHAR(9) CHARSET latin1", "Collation of 'name'"),
        ("on-target ALTER DATABASE d1 CHARSET latin1", "database d1"),
        ("on-target UPDATE d1.t SET name = 'Ã©'", "d1.t: rows"),
        ("on-target ALTER TABLE d1.t MODIFY note TEXT", "Type of 'note'"),
        ("on-target ALTER TABLE d1.t MODIFY id INT", "Type of 'id'"),
        ("on-target ALTER TABLE d1.t DROP INDEX by_name", "Index of 'index by_name'"),
        ("on-target ALTER TABLE d1.t ADD card VARCHAR(9)", "Type of 'card'"),
        ("on-target INSERT INTO d1.t VALUES (2, 2, 'b', 'y')", "rows: 1 on the source, 2 on the target"),
        ("on-target DELETE FROM d1.t", "rows: 1 on the source, 0 on the target"),
        (
            "on-target CREATE TABLE dm_meta.t1_leak SELECT 'SECRET-1' AS v",
            "an excluded value is in dm_meta.t1_leak.v",
        ),
        // The task logs each statement that it replicates.
        ("CREATE TABLE u (id INT PRIMARY KEY) COMMENT 'SECRET'", "an excluded value is in the log"),
        (
            "on-target INSERT INTO d1.t (id, tenant_id) VALUES (3, 1)\nINSERT INTO t (id, tenant_id) VALUES (3, 1)",
            "nothing justifies the stop",
        ),
        ("SET sql_log_bin = 0 ;; UPDATE t SET name = _latin1 X'C3A9'", "no stop for SuspectValue: d1.t"),
    ];
    let mut servers = Servers::start(pairs::MARIADB_TO_MARIADB, true).await?;

    let outcome = servers.replay(MIGRATION).await?;
    ensure!(matches!(outcome, Outcome::Equal), "{outcome}");

    for (fault, expected) in faults {
        let outcome = servers.replay(&format!("{MIGRATION}\n{fault}")).await?;
        let is_noticed = matches!(&outcome, Outcome::Different(found) if found.concat().contains(expected));
        ensure!(is_noticed, "{fault}: {outcome}");
    }
    Ok(())
}
