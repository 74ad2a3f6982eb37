//! Tests the load, the diff and the pre-check on MySQL 5.7.20, where one index scan can truncate the next.

use anyhow::{Result, ensure};
use dm_tests::{Migration, pairs};
use mysql_async::prelude::Queryable as _;

use super::commands::{DiffCommands as _, between, with_migration};
use super::sql::{count, execute, keyed};

const ACCOUNTS: usize = 40;
const PARTITIONS: &str = "PARTITION BY HASH (serial) PARTITIONS 2";

/// Creates a table whose key is an account and a serial. With [`ACCOUNTS`], it has several chunks.
async fn create_ledger(m: &Migration, accounts: usize, partitions: &str) -> Result<()> {
    // A task's `where` applies to every table.
    let numbers = keyed("n", 2003) + "ALTER TABLE n ADD account INT, ADD serial INT;";
    let create = "CREATE TABLE t (account INT, serial INT, v VARCHAR(255), PRIMARY KEY (account, serial))";
    let copies = format!(
        "INSERT INTO t SELECT a.id, s.id, REPEAT('v', 200) FROM n a, n s WHERE a.id <= {accounts} ORDER BY 1, 2"
    );
    execute(&m.source, &format!("{numbers} {create} {partitions}; {copies}; ANALYZE TABLE t")).await
}

/// Adds uncommitted rows to the end of each account. The server truncates the scan after one that has skipped them.
async fn add_invisible_rows(m: &Migration) -> Result<mysql_async::Conn> {
    let mut conn = m.source.conn().await?;
    let rows = format!(
        "INSERT INTO t SELECT a.id, 5000 + s.id, '' FROM n a, n s WHERE a.id <= {ACCOUNTS} AND s.id <= 900 ORDER BY 1, 2"
    );
    conn.query_drop(format!("USE {}; BEGIN; {rows}", m.task.schemas[0])).await?;
    Ok(conn)
}

#[tokio::test]
async fn a_load_loses_no_rows() -> Result<()> {
    load_with_invisible_rows("", None).await
}

/// The rows of a filtered table need no order.
#[tokio::test]
async fn a_filtered_load_of_partitions_loses_no_rows() -> Result<()> {
    load_with_invisible_rows(PARTITIONS, Some("mydumper: {where: 'v IS NOT NULL'}")).await
}

async fn load_with_invisible_rows(partitions: &str, rule: Option<&str>) -> Result<()> {
    with_migration(between(pairs::MYSQL_57_TO_80), async |m| {
        create_ledger(m, ACCOUNTS, partitions).await?;
        m.task.instance.extend(rule.map(str::to_owned));
        let mut transaction = add_invisible_rows(m).await?;
        m.start_task().await?;
        transaction.query_drop("ROLLBACK").await?;
        // The new handles cannot truncate the checker's own scan.
        execute(&m.source, "FLUSH LOCAL TABLES").await?;
        m.assert_same_data().await
    })
    .await
}

#[tokio::test]
async fn a_condition_with_several_key_ranges_hides_no_rows() -> Result<()> {
    with_migration(between(pairs::MYSQL_57_TO_80), async |m| {
        create_ledger(m, 2, "").await?;
        // InnoDB prefetches eight rows. With this bound, the first account's scan ends while one row is left in that cache.
        m.task.instance.push("mydumper: {where: 'account IN (1, 2) AND serial <= 2002'}".to_owned());
        let _transaction = add_invisible_rows(m).await?;
        m.start_task().await?;
        assert_eq!(count(&m.target, "t").await?, 2 * 2002);
        // A truncated scan of the source would omit exactly these rows.
        execute(&m.target, "DELETE FROM t WHERE account = 2 AND serial > 1").await?;
        m.find_and_repair(&[("t", [2001, 0, 0])]).await
    })
    .await
}

#[tokio::test]
async fn a_diff_reports_no_false_difference() -> Result<()> {
    diff_with_invisible_rows("").await
}

#[tokio::test]
async fn a_diff_of_partitions_reports_no_false_difference() -> Result<()> {
    diff_with_invisible_rows(PARTITIONS).await
}

async fn diff_with_invisible_rows(partitions: &str) -> Result<()> {
    with_migration(between(pairs::MYSQL_57_TO_80), async |m| {
        create_ledger(m, ACCOUNTS, partitions).await?;
        m.start_task().await?;
        let _transaction = add_invisible_rows(m).await?;
        m.diff(&[]).await?.assert_equal()?;
        execute(&m.target, "DELETE FROM t WHERE serial = 7 AND account BETWEEN 1 AND 40").await?;
        m.find_and_repair(&[("t", [40, 0, 0])]).await
    })
    .await
}

/// A row that appears without a binlog event, after the source's snapshot, imitates one that any fault hides from a scan.
#[tokio::test]
async fn a_repair_does_not_delete_a_row_that_a_lookup_finds_on_the_source() -> Result<()> {
    let mut options = between(pairs::MYSQL_80_TO_84);
    options.cluster.holds = true;
    with_migration(options, async |m| {
        execute(&m.source, &keyed("t", 20)).await?;
        m.start_task().await?;
        execute(&m.target, "INSERT INTO t VALUES (21, 21)").await?;
        let hold = m.hold_at("diff_between_snapshots").await?;
        m.detach(&["--repair", "--yes"]).await?;
        hold.wait().await?;

        execute(&m.source, "SET sql_log_bin = 0; INSERT INTO t VALUES (21, 21)").await?;
        hold.release()?;

        m.wait_result().await?.assert_field("t", "repaired", 0)?;
        m.assert_same_data().await
    })
    .await
}

#[tokio::test]
async fn the_pre_check_names_the_large_tables_of_an_affected_source() -> Result<()> {
    for (pair, is_affected) in [(pairs::MYSQL_57_TO_80, true), (pairs::MYSQL_80_TO_84, false)] {
        with_migration(between(pair), async |m| {
            create_ledger(m, 2 * ACCOUNTS, "").await?;
            // An incremental task copies nothing, but a switch needs its diff.
            for mode in ["all", "incremental"] {
                let mut task = m.task.clone();
                mode.clone_into(&mut task.mode);
                let file = m.cluster.write("task.yaml", &task.yaml())?;
                let output = m
                    .cluster
                    .dmctl(&["check-task", &file.display().to_string()])
                    .await?
                    .success()?
                    .to_string();
                for expected in ["the application's queries on `shop`.`t`", "MySQL 5.7.37"] {
                    ensure!(output.contains(expected) == is_affected, "{output}");
                }
                let is_listed = |table: &str| {
                    ["on", ","].iter().any(|before| output.contains(&format!("{before} `shop`.`{table}`")))
                };
                ensure!(is_listed("t") == is_affected && !is_listed("n"), "{output}");
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}
