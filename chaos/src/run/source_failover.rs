//! Fails a source over to a replica that has all its transactions, at the same address.
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, Flavor, Server, within};
use mysql_async::{Conn, ServerError, prelude::Queryable};

use super::timeouts::HEALTHY_TIMEOUT;

/// MySQL's `ER_LOCK_WAIT_TIMEOUT`.
const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// Whether a promotion is blocking the writes of a source. A run promotes one replica at a time.
static IS_PROMOTING: AtomicBool = AtomicBool::new(false);

/// Returns whether a writer's statement has timed out while a replica was catching up, which can take minutes on a busy
/// machine. At any other time, a lock wait timeout could mean that raft-dm has blocked the source.
pub fn is_blocked_by_promotion(error: &ServerError) -> bool {
    error.code == LOCK_WAIT_TIMEOUT && IS_PROMOTING.load(Ordering::Relaxed)
}

/// Starts a replica of the source and lets it catch up, then kills the source and moves the replica to its
/// port.
pub async fn promote_replica(source: &mut Database) -> Result<()> {
    let copy = tokio::task::block_in_place(|| source.copy_datadir())?;
    let mut replica = within(HEALTHY_TIMEOUT, "start a replica", source.start_copy(copy)).await?;
    let mut at_replica = replica.conn().await?;
    within(HEALTHY_TIMEOUT, "start replication", start_replication(&mut at_replica, source)).await?;
    // Block commits, so that the replica receives every acknowledged transaction.
    let mut last = source.conn().await?;
    IS_PROMOTING.store(true, Ordering::Relaxed);
    within(HEALTHY_TIMEOUT, "lock the source", last.query_drop("FLUSH TABLES WITH READ LOCK")).await?;
    within(
        2 * HEALTHY_TIMEOUT,
        "the replica to catch up",
        wait_caught_up(&mut at_replica, &mut last, source.flavor()),
    )
    .await?;
    source.kill9()?;
    drop(last);
    let (stop, reset) = match source.flavor() {
        Flavor::MySql if source.server() != Server::MySql57 => ("STOP REPLICA", "RESET REPLICA ALL"),
        _ => ("STOP SLAVE", "RESET SLAVE ALL"),
    };
    for sql in [stop, reset] {
        within(HEALTHY_TIMEOUT, sql, at_replica.query_drop(sql)).await?;
    }
    within(HEALTHY_TIMEOUT, "close a connection", at_replica.disconnect()).await?;
    replica.stop().await?;
    replica.take_port_of(source);
    replica.restart().await?;
    *source = replica;
    IS_PROMOTING.store(false, Ordering::Relaxed);
    Ok(())
}

/// Starts replication from `source` at the position where the replica's data was copied.
async fn start_replication(replica: &mut Conn, source: &Database) -> Result<()> {
    let (port, password) = (source.port(), source.password());
    let statements = match source.flavor() {
        Flavor::MySql if source.server() == Server::MySql57 => vec![
            format!(
                "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='root', \
                 MASTER_PASSWORD='{password}', MASTER_AUTO_POSITION=1"
            ),
            "START SLAVE".to_owned(),
        ],
        Flavor::MySql => vec![
            format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={port}, SOURCE_USER='root', \
                 SOURCE_PASSWORD='{password}', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1"
            ),
            "START REPLICA".to_owned(),
        ],
        Flavor::MariaDb => vec![
            "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos".to_owned(),
            format!(
                "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}, MASTER_USER='root', \
                 MASTER_PASSWORD='{password}', MASTER_USE_GTID=slave_pos"
            ),
            "START SLAVE".to_owned(),
        ],
    };
    for sql in statements {
        replica.query_drop(sql).await?;
    }
    Ok(())
}

async fn wait_caught_up(replica: &mut Conn, source: &mut Conn, flavor: Flavor) -> Result<()> {
    let (end, wait) = match flavor {
        Flavor::MySql => ("SELECT @@GLOBAL.gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET"),
        Flavor::MariaDb => ("SELECT @@GLOBAL.gtid_binlog_pos", "MASTER_GTID_WAIT"),
    };
    let end: String = source.query_first(end).await?.context("no GTIDs")?;
    let waited: Option<i64> =
        replica.exec_first(format!("SELECT {wait}(?, ?)"), (&end, HEALTHY_TIMEOUT.as_secs())).await?;
    ensure!(waited == Some(0), "the replica did not reach {end}");
    Ok(())
}
