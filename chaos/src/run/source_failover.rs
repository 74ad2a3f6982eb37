//! Fails a source over to a replica that has all its transactions, at the same address.
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use dm_tests::{Database, within};
use mysql_async::{ServerError, prelude::Queryable};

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
    replica.replicate_from(source).await?;
    // Block commits, so that the replica receives every acknowledged transaction.
    let mut last = source.conn().await?;
    IS_PROMOTING.store(true, Ordering::Relaxed);
    within(HEALTHY_TIMEOUT, "lock the source", last.query_drop("FLUSH TABLES WITH READ LOCK")).await?;
    replica.catch_up_with(source).await?;
    source.kill9()?;
    drop(last);
    replica.promote().await?;
    replica.stop().await?;
    replica.take_port_of(source);
    replica.restart().await?;
    *source = replica;
    IS_PROMOTING.store(false, Ordering::Relaxed);
    Ok(())
}
