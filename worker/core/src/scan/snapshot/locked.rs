//! Opens a snapshot on MySQL while a lock blocks writes.
//!
//! `FLUSH TABLES WITH READ LOCK` blocks all commits, which the backup lock does not, but managed servers
//! reject it. `LOCK TABLES` blocks only writes to the tables that will be read, which is enough for an exact
//! position. If neither is allowed, see `unlocked.rs`.
use std::{iter, time::Duration};

use dm_binlog::BinlogLocation;
use dm_dial::Query as _;
use dm_proto::{
    config::Consistency,
    error::{Code, Scope},
};
use dm_worker_db::{
    connection::{QueryTimeout, is_missing_object},
    failure::{Failure, RetryPolicy, format_mysql_error},
    source::connect,
};
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{
    Snapshot, begin_snapshot, mysql_position, read_lock::ReadLock, source_error,
    table_fingerprints::TableFingerprints, unlocked,
};
use crate::{context::SubtaskContext, scan::definitions::CONCURRENT_DDL_WORKAROUND};

/// How long one lock attempt waits for running statements.
const LOCK_WAIT_SECONDS: u32 = 5;
const LOCK_ATTEMPTS: u32 = 6;
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(2);
/// The timeout for all lock attempts, including the delays between them.
const ACQUIRE_LOCK_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(60)).with_code(Code::LoadFailed);
/// How long the lock may block writes on the source.
const HOLD_LOCK_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(5)).with_code(Code::LoadFailed);
/// If the worker is frozen or disconnected for this long, the source closes the session, which releases the
/// lock.
const SESSION_TIMEOUT_SECONDS: u32 = 10;

/// The lock that blocks writes while the snapshot is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SnapshotLock {
    Global,
    Tables,
}

/// Opens a snapshot on the given connections, with the first locking method that the task and the source
/// allow. Also acquires `read_lock`, which stays held afterwards.
pub async fn open(
    context: &SubtaskContext,
    conn: Conn,
    extra_conns: Vec<Conn>,
    fingerprints: &mut TableFingerprints,
    read_lock: &ReadLock,
) -> Result<Snapshot, Failure> {
    let (locks, allows_no_lock): (&[SnapshotLock], _) = match context.subtask.mydumper.consistency {
        Consistency::Auto => (&[SnapshotLock::Global, SnapshotLock::Tables], true),
        Consistency::Flush => (&[SnapshotLock::Global], false),
        Consistency::Lock => (&[SnapshotLock::Tables], false),
        Consistency::None => (&[], true),
    };
    let mut rejections = Vec::new();
    for &lock in locks {
        let mut locker = connect(&context.source).await?;
        match ACQUIRE_LOCK_TIMEOUT.run(&lock.failure_message(), lock.acquire(&mut locker, fingerprints)).await
        {
            Ok(()) => {
                fingerprints.only_these_locked = lock == SnapshotLock::Tables;
                return open_under_lock(lock, locker, conn, extra_conns, context, read_lock).await;
            }
            Err(failure) if failure.error.is(Code::DumpLockRefused) => {
                tracing::info!(%failure, "the source rejected a lock for the snapshot");
                rejections.push(failure.error.raw_cause.to_string());
            }
            Err(failure) => return Err(failure),
        }
    }
    if allows_no_lock && context.gtid_mode() {
        read_lock.acquire(&context.source).await?;
        return unlocked::open(context, conn).await;
    }
    let gtid_detail = match allows_no_lock {
        true => format!(
            ", and a snapshot without a lock needs GTIDs (gtid_mode is {})",
            context.identity.variable("gtid_mode")
        ),
        false => String::new(),
    };
    Err(Failure::new(
        Code::DumpLockRefused,
        format!("cannot lock the source for a consistent snapshot{gtid_detail}"),
    )
    .scope(Scope::Upstream)
    .cause(rejections.join("; "))
    .workaround(grant_workaround(&context.source.from.user, locks)))
}

/// Returns the workaround that names the smallest privilege which allows one of `locks`.
fn grant_workaround(user: &str, locks: &[SnapshotLock]) -> String {
    let privilege = if locks == [SnapshotLock::Global] { "RELOAD" } else { "LOCK TABLES" };
    let also = if locks.is_empty() { " and remove `--consistency none` from the task" } else { "" };
    format!(
        "Run `GRANT {privilege} ON *.* TO {user};` on the source (with the account's host, as `SELECT \
         CURRENT_USER()` shows it){also}, then run `resume-task`."
    )
}

/// Returns the end of the binlog. A task without replication gets an empty position instead of an error,
/// because it needs no position and its account may lack the privilege.
pub async fn read_position(context: &SubtaskContext, conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    match mysql_position(conn).await {
        Err(_) if !context.subtask.task_mode.syncs() => Ok(BinlogLocation::default()),
        result => result,
    }
}

/// Starts the snapshot and reads its binlog position while `locker` holds the lock, then releases the lock.
/// On a timeout the connection is dropped, which also releases the lock.
async fn open_under_lock(
    lock: SnapshotLock,
    mut locker: Conn,
    mut conn: Conn,
    mut extra_conns: Vec<Conn>,
    context: &SubtaskContext,
    read_lock: &ReadLock,
) -> Result<Snapshot, Failure> {
    let held = async {
        // The global lock would wait for this lock, so this one is acquired second.
        read_lock.acquire(&context.source).await?;
        let before = read_position(context, &mut locker).await?;
        try_join_all(iter::once(&mut conn).chain(&mut extra_conns).map(begin_snapshot)).await?;
        // Writes to other tables may continue. The position may then be later than the GTID set, but no
        // transaction between the two changes a copied table.
        let after = read_position(context, &mut locker).await?;
        for sql in ["COMMIT", "UNLOCK TABLES"] {
            locker
                .query_drop(sql)
                .await
                .map_err(|e| source_error(&e, &format!("cannot execute {sql} on the source")))?;
        }
        Ok(BinlogLocation { gtids: before.gtids, ..after })
    };
    let location = HOLD_LOCK_TIMEOUT.run("cannot open the snapshot while the source is locked", held).await?;
    // The lock is already released, so an error on disconnect does not matter.
    drop(locker.disconnect().await);
    let method = match lock {
        SnapshotLock::Global => "FLUSH TABLES WITH READ LOCK while the snapshot was opened",
        SnapshotLock::Tables => "LOCK TABLES ... READ while the snapshot was opened",
    };
    Ok(Snapshot {
        conn,
        extra_conns,
        location,
        upper_bound: None,
        method,
        fingerprints: TableFingerprints::default(),
        threads: 1,
    })
}

impl SnapshotLock {
    /// Returns the lock statement as messages show it, without table names.
    fn name(self) -> &'static str {
        match self {
            Self::Global => "FLUSH TABLES WITH READ LOCK",
            Self::Tables => "LOCK TABLES ... READ",
        }
    }

    /// Returns the error message for a failure to acquire this lock.
    fn failure_message(self) -> String {
        format!("cannot execute {} on the source", self.name())
    }

    /// Builds the SQL statement that acquires this lock for the fingerprinted tables.
    fn statement(self, fingerprints: &TableFingerprints) -> String {
        match self {
            Self::Global => self.name().to_owned(),
            Self::Tables => {
                let tables: Vec<String> =
                    fingerprints.names().map(|name| format!("{} READ", name.quoted())).collect();
                format!("LOCK TABLES {}", tables.join(", "))
            }
        }
    }

    /// Acquires the lock on `conn`, and retries while running statements block it. A missing privilege is
    /// reported as [`Code::DumpLockRefused`].
    async fn acquire(self, conn: &mut Conn, fingerprints: &TableFingerprints) -> Result<(), Failure> {
        if self == Self::Tables && fingerprints.names().next().is_none() {
            return Ok(());
        }
        // With autocommit off, InnoDB locks the tables too. Before MySQL 5.7, the server's own table lock
        // does not wait for open transactions.
        let wait = format!(
            "SET SESSION autocommit = 0, lock_wait_timeout = {LOCK_WAIT_SECONDS}, innodb_lock_wait_timeout = {LOCK_WAIT_SECONDS}, \
             wait_timeout = {SESSION_TIMEOUT_SECONDS}, net_read_timeout = {SESSION_TIMEOUT_SECONDS}, net_write_timeout = {SESSION_TIMEOUT_SECONDS}"
        );
        conn.query_drop(wait)
            .await
            .map_err(|e| source_error(&e, "cannot set the lock timeouts on the source"))?;
        let sql = self.statement(fingerprints);
        for attempt in 1..=LOCK_ATTEMPTS {
            match conn.query_drop(&sql).await {
                Ok(()) => return Ok(()),
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1205 | 1213) => {
                    tracing::warn!(
                        attempt,
                        "{} is blocked by a running statement or transaction on the source",
                        self.name()
                    );
                    tokio::time::sleep(LOCK_RETRY_DELAY).await;
                }
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1044 | 1045 | 1142 | 1227) => {
                    return Err(Failure::new(
                        Code::DumpLockRefused,
                        format!("the source account lacks the privilege for {}", self.name()),
                    )
                    .scope(Scope::Upstream)
                    .cause(format!("Error {} ({}): {}", e.code, e.state, e.message)));
                }
                // A table was dropped after the tables were listed. The server's error names it.
                Err(e) if is_missing_object(&e) && fingerprints.names().next().is_some() => {
                    return Err(Failure::new(
                        Code::LoadFailed,
                        "a source table was dropped or renamed before it could be locked for the snapshot",
                    )
                    .scope(Scope::Upstream)
                    .cause(format_mysql_error(&e))
                    .retry_policy(RetryPolicy::Retry)
                    .workaround(CONCURRENT_DDL_WORKAROUND));
                }
                Err(e) => return Err(source_error(&e, &self.failure_message())),
            }
        }
        Err(Failure::new(
            Code::DumpFailed,
            format!(
                "cannot lock the source for a snapshot: a long statement or transaction blocked {} in \
             {LOCK_ATTEMPTS} attempts of {LOCK_WAIT_SECONDS} s",
                self.name()
            ),
        )
        .scope(Scope::Upstream)
        .workaround(
            "Find the long-running statement or transaction with `SHOW PROCESSLIST` on the source, and end \
         it. The load retries automatically.",
        )
        .retry_policy(RetryPolicy::Retry))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_tests::{Database, DatabaseOptions};

    use super::*;

    /// The source must release the global read lock if the worker that holds it is frozen or disconnected.
    #[tokio::test]
    async fn the_source_releases_an_abandoned_read_lock() {
        let source = Database::start(dm_tests::Flavor::MySql, DatabaseOptions::default()).await.unwrap();
        let mut frozen = connect(&source.source_config().unwrap()).await.unwrap();
        SnapshotLock::Global.acquire(&mut frozen, &TableFingerprints::default()).await.unwrap();
        let mut writer = source.conn().await.unwrap();
        writer.query_drop("SET SESSION lock_wait_timeout = 60").await.unwrap();
        writer.query_drop("CREATE DATABASE after_the_lock").await.unwrap();
    }
}
