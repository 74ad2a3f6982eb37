//! Controls the MariaDB replica that serves as the baseline for sync.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, within};
use mysql_async::{Conn, prelude::Queryable};

/// Returns the GTID position at the end of the server's binlog.
pub async fn gtid_position(conn: &mut Conn, timeout: Duration) -> Result<String> {
    let query = conn.query_first("SELECT @@gtid_binlog_pos");
    within(timeout, "read the GTID position", query).await?.context("no GTID position")
}

/// Starts replication from `source` to `replica` at the GTID position `at`.
pub async fn start_replica(source: &Database, replica: &Database, at: &str) -> Result<()> {
    let mut conn = replica.conn().await?;
    // Otherwise, the GTIDs that loading the copy generated would count as later than the source's.
    conn.query_drop("RESET MASTER").await?;
    conn.query_drop(format!("SET GLOBAL gtid_slave_pos = '{at}'")).await?;
    conn.query_drop(format!(
        "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={}, MASTER_USER='root', MASTER_PASSWORD='{}', MASTER_USE_GTID=slave_pos",
        source.port(),
        source.password()
    ))
    .await?;
    conn.query_drop("START SLAVE").await?;
    conn.disconnect().await?;
    Ok(())
}

/// Starts a stopped replica with `threads` parallel threads, and returns how long it takes to reach the GTID
/// position `end`.
pub async fn time_catch_up(
    replica: &mut Conn,
    threads: u32,
    end: &str,
    timeout: Duration,
) -> Result<Duration> {
    replica.query_drop(format!("SET GLOBAL slave_parallel_threads = {threads}")).await?;
    replica.query_drop("SET GLOBAL slave_parallel_mode = 'optimistic'").await?;
    let began = Instant::now();
    replica.query_drop("START SLAVE").await?;
    wait_for_position(replica, end, timeout).await?;
    Ok(began.elapsed())
}

/// Waits until a running replica has applied everything up to `end`.
pub async fn wait_for_position(replica: &mut Conn, end: &str, timeout: Duration) -> Result<()> {
    let seconds = timeout.as_secs();
    let waited: Option<i64> =
        replica.query_first(format!("SELECT MASTER_GTID_WAIT('{end}', {seconds})")).await?;
    ensure!(waited == Some(0), "MariaDB's replica did not reach {end}");
    Ok(())
}
