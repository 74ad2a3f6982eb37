//! Fails a source over to a replica that receives all its transactions.
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use dm_tests::{Database, within};
use mysql_async::{Conn, ServerError, prelude::Queryable};

use super::{source_server::SourceServer, timeouts::HEALTHY_TIMEOUT};

/// MySQL's `ER_LOCK_WAIT_TIMEOUT`.
const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// Whether a promotion is blocking the writes of a source. A run promotes one replica at a time.
static IS_PROMOTING: AtomicBool = AtomicBool::new(false);

/// Returns whether a writer's statement has timed out while a replica was catching up, which can take minutes on a busy
/// machine. At any other time, a lock wait timeout could mean that raft-dm has blocked the source.
pub(super) fn is_blocked_by_promotion(error: &ServerError) -> bool {
    error.code == LOCK_WAIT_TIMEOUT && IS_PROMOTING.load(Ordering::Relaxed)
}

/// Starts a replica of the source and lets it catch up, then kills the source and restarts the replica on its port.
pub(super) async fn promote_replica(source: &mut SourceServer) -> Result<()> {
    let mut replica = start_replica(&mut source.database).await?;
    let promotion = Promotion::begin(&source.database).await?;
    promotion.promote(&replica, &mut source.database).await?;

    replica.stop().await?;
    replica.take_port_of(&source.database);
    replica.restart().await?;
    promotion.finish(replica, source)
}

/// Starts a read-only replica from a copy of the source's data.
pub(super) async fn start_replica(source: &mut Database) -> Result<Database> {
    let copy = tokio::task::block_in_place(|| source.copy_datadir())?;
    let replica = within(HEALTHY_TIMEOUT, "start a replica", source.start_copy(copy)).await?;
    replica.run(&["SET GLOBAL read_only = ON"]).await?;
    replica.replicate_from(source).await?;
    Ok(replica)
}

/// Blocks all commits of a server, including those that it replicates, until the returned connection closes.
pub(super) async fn block_commits(server: &Database) -> Result<Conn> {
    let mut lock = server.conn().await?;
    within(HEALTHY_TIMEOUT, "block the commits", lock.query_drop("FLUSH TABLES WITH READ LOCK")).await?;
    Ok(lock)
}

/// A failover during which the source commits nothing, so that its replica receives every acknowledged transaction.
pub(super) struct Promotion {
    _source_lock: Conn,
}

impl Promotion {
    pub(super) async fn begin(source: &Database) -> Result<Self> {
        IS_PROMOTING.store(true, Ordering::Relaxed);
        Ok(Self { _source_lock: block_commits(source).await? })
    }

    /// Lets the replica catch up, kills the source, and makes the replica writable.
    pub(super) async fn promote(&self, replica: &Database, source: &mut Database) -> Result<()> {
        replica.catch_up_with(source).await?;
        source.kill9()?;
        replica.promote().await
    }

    /// Leads the workers and the writers to the promoted replica.
    pub(super) fn finish(self, replica: Database, source: &mut SourceServer) -> Result<()> {
        drop(self);
        source.proxy.redirect(replica.port());
        source.address.move_to(&replica)?;
        source.database = replica;
        IS_PROMOTING.store(false, Ordering::Relaxed);
        Ok(())
    }
}
