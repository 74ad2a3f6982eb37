//! Opens a snapshot with an exact position on MySQL, while a lock blocks writes.
use std::time::Duration;

use dm_binlog::BinlogLocation;
use dm_proto::{config::Consistency, error::Code};
use dm_schema::TableName;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{connection::QueryTimeout, failure::Failure};
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{
    Snapshot, begin_snapshot, mysql_position,
    read_lock::ReadLock,
    unlocked,
    write_lock::{LockMethod, WriteLock},
};

/// How long the lock may block writes on the source.
const HOLD_LOCK_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(5)).with_code(Code::LoadFailed);

/// Opens the snapshot with the first locking method that the task and the source allow, or else without a lock. Also
/// acquires `read_lock`, which stays held afterwards.
pub(super) async fn open(
    context: &SubtaskContext,
    snapshot: &mut Snapshot,
    read_lock: &ReadLock,
) -> Result<(), Failure> {
    // A global flush also waits for statements on tables that the account cannot see, so the global lock is tried first
    // only if the account can see all tables.
    let methods = if context.identity.grants.has_global(&["SELECT"]) {
        [LockMethod::Global, LockMethod::FlushTables, LockMethod::Tables]
    } else {
        [LockMethod::FlushTables, LockMethod::Tables, LockMethod::Global]
    };
    let tables: Vec<TableName> = snapshot.fingerprints.names().cloned().collect();
    let read_lock = read_lock.connect(&context.source).await?;
    let mut lock = match WriteLock::acquire(context, &methods, &tables).await {
        Ok(lock) => lock,
        Err(failure) => {
            let allows_no_lock =
                matches!(context.subtask.mydumper.consistency, Consistency::Auto | Consistency::None);
            if !allows_no_lock || !context.gtid_mode() {
                return Err(failure);
            }

            read_lock.acquire().await?;
            return if unlocked::open(context, snapshot).await? { Ok(()) } else { Err(failure) };
        }
    };

    snapshot.fingerprints.only_these_locked = lock.method != LockMethod::Global;
    snapshot.method = format!("{} while the snapshot was opened", lock.method.name());

    let held = async {
        // A flush would wait for `read_lock`, so `read_lock` is acquired after the write lock.
        read_lock.acquire().await?;
        let before = read_position(context, &mut lock.conn).await?;
        try_join_all(snapshot.conns.iter_mut().map(begin_snapshot)).await?;

        // Writes to other tables may continue. The position may then be later than the GTID set, but no
        // transaction between the two changes a copied table.
        let after = read_position(context, &mut lock.conn).await?;
        snapshot.location = BinlogLocation { gtids: before.gtids, ..after };
        lock.release().await
    };
    HOLD_LOCK_TIMEOUT.run("cannot open the snapshot while the source is locked", held).await
}

/// Returns the end of the binlog. A task without replication gets an empty position instead of an error,
/// because it needs no position and its account may lack the privilege.
pub(super) async fn read_position(
    context: &SubtaskContext,
    conn: &mut Conn,
) -> Result<BinlogLocation, Failure> {
    match mysql_position(conn).await {
        Err(_) if !context.subtask.task_mode.syncs() => Ok(BinlogLocation::default()),
        result => result,
    }
}
