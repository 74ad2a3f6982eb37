//! Measures how many bytes a DDL adds to the target's binlog, depending on the number of tables in the task.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::{TaskFile, pairs, within};
use mysql_async::{Row, prelude::Queryable};

use crate::deployment::{Deployment, SOURCE, TASK};

const SCHEMA: &str = "bench";
const TIMEOUT: Duration = Duration::from_secs(1800);
/// The number of DDLs, and of checkpoints, that are averaged.
const SAMPLE_COUNT: u32 = 10;
/// Must be longer than the checkpoint interval.
const QUIET_PERIOD: Duration = Duration::from_millis(2500);
const COLUMNS: &str = "(id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT, customer_id INT NOT NULL, state VARCHAR(20) NOT NULL DEFAULT 'new', \
     name VARCHAR(190) NOT NULL, note TEXT, amount DECIMAL(12,2) NOT NULL DEFAULT 0, created_at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP, \
     updated_at DATETIME DEFAULT NULL, PRIMARY KEY (id), KEY by_customer (customer_id, state), KEY by_time (created_at)) ENGINE=InnoDB";

/// Prints a line for each number of tables.
pub async fn run(counts: &[u32]) -> Result<()> {
    println!(
        "{:>8} {:>20} {:>20} {:>22}",
        "tables", "definitions, bytes", "bytes per DDL", "bytes per checkpoint"
    );
    for &tables in counts {
        let options = super::server_options();
        let deployment = Deployment::start_with(pairs::MARIADB_TO_MARIADB, 1, 1, options).await?;
        let result = measure(&deployment, tables).await;
        if result.is_err() {
            deployment.cluster.keep();
        }
        let [all, ddl, checkpoint] = result.with_context(|| deployment.cluster.log_tails())?;
        println!("{tables:>8} {all:>20} {ddl:>20} {checkpoint:>22}");
    }
    Ok(())
}

/// Returns three sizes in bytes: all stored table definitions, the target's binlog per DDL, and its binlog
/// per checkpoint with one row.
async fn measure(deployment: &Deployment, tables: u32) -> Result<[u64; 3]> {
    let mut source = deployment.source.conn().await?;
    let relaxed = "SET GLOBAL innodb_flush_log_at_trx_commit = 2, GLOBAL sync_binlog = 0";
    deployment.target.run(&[relaxed]).await?;
    within(TIMEOUT, "create the tables", async {
        source.query_drop(relaxed).await?;
        source.query_drop(format!("CREATE DATABASE {SCHEMA}")).await?;
        for table in 0..tables {
            source.query_drop(format!("CREATE TABLE {SCHEMA}.orders_{table} {COLUMNS}")).await?;
        }
        anyhow::Ok(())
    })
    .await?;

    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &[SCHEMA]);
    // With very many tables, the pre-check warns that it has not compared them all.
    task.extra.push("ignore-checking-items: [all]".to_owned());
    deployment.run_task(&task).await?;
    deployment.wait_syncing(TIMEOUT).await?;

    let all = format!(
        "SELECT LENGTH(definition) FROM dm_meta.{TASK}_definition WHERE schema_name = '' AND table_name = 'all'"
    );
    let all = deployment.query_target::<u64>(&all).await?.context("no definitions")?;

    let row = |n: u32| format!("INSERT INTO {SCHEMA}.orders_0 (customer_id, name) VALUES ({n}, 'one')");
    // The first row of a table costs more than those after it.
    source.query_drop(row(0)).await?;
    let mut costs = [0; 2];
    for (cost, ddl) in costs.iter_mut().zip([true, false]) {
        let before = settled_binlog_size(deployment).await?;
        for n in 0..SAMPLE_COUNT {
            let sql = if ddl {
                format!("ALTER TABLE {SCHEMA}.orders_{} ADD COLUMN added_{n} INT", 1 + n % (tables - 1))
            } else {
                row(n)
            };
            source.query_drop(sql).await?;
            settled_binlog_size(deployment).await?;
        }
        *cost = (settled_binlog_size(deployment).await? - before) / u64::from(SAMPLE_COUNT);
    }

    source.disconnect().await?;
    Ok([all, costs[0], costs[1]])
}

/// Waits until the target's binlog stops growing, and returns its size.
async fn settled_binlog_size(deployment: &Deployment) -> Result<u64> {
    within(TIMEOUT, "wait for the target's binlog to stop growing", async {
        let mut last = target_binlog_size(deployment).await?;
        loop {
            tokio::time::sleep(QUIET_PERIOD).await;
            let now = target_binlog_size(deployment).await?;
            if now == last {
                return anyhow::Ok(now);
            }
            last = now;
        }
    })
    .await
}

async fn target_binlog_size(deployment: &Deployment) -> Result<u64> {
    let mut conn = deployment.target.conn().await?;
    let files: Vec<Row> = conn.query("SHOW BINARY LOGS").await?;
    conn.disconnect().await?;
    files.iter().map(|file| file.get::<u64, _>(1).context("SHOW BINARY LOGS returned no file size")).sum()
}
