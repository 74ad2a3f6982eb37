//! Controls the MariaDB or MySQL replica that serves as the baseline for sync.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, within};
use mysql_async::{Conn, prelude::Queryable};

/// Returns whether the server is MariaDB, which alone executes this comment.
async fn is_mariadb(conn: &mut Conn) -> Result<bool> {
    Ok(conn.query_first("SELECT 0 /*M! + 1 */").await? == Some(true))
}

/// Returns the GTID position at the end of the server's binlog.
pub(super) async fn gtid_position(conn: &mut Conn, timeout: Duration) -> Result<String> {
    let variable = if is_mariadb(conn).await? { "gtid_binlog_pos" } else { "gtid_executed" };
    let query = conn.query_first(format!("SELECT @@GLOBAL.{variable}"));
    within(timeout, "read the GTID position", query).await?.context("no GTID position")
}

/// Starts replication from `source` to `replica` at the GTID position `at`.
pub(super) async fn start_replica(source: &Database, replica: &Database, at: &str) -> Result<()> {
    let mut conn = replica.conn().await?;
    let port = source.port();
    let password = source.password();

    let sql = if is_mariadb(&mut conn).await? {
        // Without RESET MASTER, the GTIDs that loading the copy generated would count as later than the source's.
        format!(
            "RESET MASTER; SET GLOBAL gtid_slave_pos = '{at}'; CHANGE MASTER TO MASTER_HOST='127.0.0.1', \
             MASTER_PORT={port}, MASTER_USER='root', MASTER_PASSWORD='{password}', MASTER_USE_GTID=slave_pos"
        )
    } else {
        // GTID_ONLY spares the replica from storing file positions with each transaction.
        format!(
            "SET GLOBAL gtid_purged = '+{at}'; CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', \
             SOURCE_PORT={port}, SOURCE_USER='root', SOURCE_PASSWORD='{password}', GET_SOURCE_PUBLIC_KEY=1, \
             SOURCE_AUTO_POSITION=1, REQUIRE_ROW_FORMAT=1, GTID_ONLY=1"
        )
    };
    conn.query_drop(sql).await?;
    conn.query_drop("START REPLICA").await?;
    conn.disconnect().await?;
    Ok(())
}

/// Starts a stopped replica with `threads` parallel threads, and returns how long it takes to reach the GTID
/// position `end`.
pub(super) async fn time_catch_up(
    replica: &mut Conn,
    threads: u32,
    end: &str,
    timeout: Duration,
) -> Result<Duration> {
    let settings = if is_mariadb(replica).await? {
        format!("slave_parallel_threads = {threads}, GLOBAL slave_parallel_mode = 'optimistic'")
    } else {
        // raft-dm does not keep the commit order of independent transactions either.
        format!("replica_parallel_workers = {threads}, GLOBAL replica_preserve_commit_order = OFF")
    };
    replica.query_drop(format!("SET GLOBAL {settings}")).await?;

    let began = Instant::now();
    replica.query_drop("START REPLICA").await?;
    wait_for_position(replica, end, timeout).await?;
    Ok(began.elapsed())
}

/// Waits until a running replica has applied everything up to `end`.
pub(super) async fn wait_for_position(replica: &mut Conn, end: &str, timeout: Duration) -> Result<()> {
    let seconds = timeout.as_secs();
    let function = if is_mariadb(replica).await? { "MASTER_GTID_WAIT" } else { "WAIT_FOR_EXECUTED_GTID_SET" };
    let waited: Option<i64> = replica.query_first(format!("SELECT {function}('{end}', {seconds})")).await?;
    ensure!(waited == Some(0), "the replica did not reach {end}");
    Ok(())
}
