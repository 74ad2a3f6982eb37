//! A snapshot of a MySQL source, opened while the source stands still.
//!
//! Under `FLUSH TABLES WITH READ LOCK` nothing can commit: the backup lock does not stop that. Managed servers refuse it. With the tables
//! locked that will be read, others go on, and nothing that concerns the load is committed between its position and its view. Without any
//! lock see `unlocked.rs`.
use std::{iter, time::Duration};

use dm_binlog::BinlogLocation;
use dm_dial::Query as _;
use dm_proto::{
    config::Consistency,
    error::{Code, Scope},
};
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{
    Snapshot, begin, mysql_position, read_lock::ReadLock, source_error,
    table_fingerprints::TableFingerprints, unlocked,
};
use crate::{
    connection::{QueryTimeout, is_missing_object},
    context::SubtaskContext,
    failure::{Failure, Next},
    scan::table_changed_error,
    source::connect,
};

/// How long a lock may wait for running statements before it is given up and tried again.
const LOCK_WAIT_SECONDS: u32 = 5;
const LOCK_ATTEMPTS: u32 = 6;
const BETWEEN_ATTEMPTS: Duration = Duration::from_secs(2);
/// All attempts, and the pauses between them.
const LOCK_DEADLINE: QueryTimeout = QueryTimeout::source(Duration::from_secs(60)).with_code(Code::LoadFailed);
/// How long the source may stand still under our lock.
const LOCK_HELD: QueryTimeout = QueryTimeout::source(Duration::from_secs(5)).with_code(Code::LoadFailed);
/// The same, as the source sees it when we are frozen or cut off: it ends our session and the lock with it.
const LOCK_HELD_SECONDS: u32 = 10;

/// What stands still.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lock {
    Everything,
    Tables,
}

/// Opens it over these connections, in the first way that the task and the source allow. Tables of `plain` stay as they are in it until
/// that is released.
pub async fn open(
    context: &SubtaskContext,
    conn: Conn,
    more: Vec<Conn>,
    before: &mut TableFingerprints,
    plain: &ReadLock,
) -> Result<Snapshot, Failure> {
    let (locks, goes_without): (&[Lock], _) = match context.subtask.mydumper.consistency {
        Consistency::Auto => (&[Lock::Everything, Lock::Tables], true),
        Consistency::Flush => (&[Lock::Everything], false),
        Consistency::Lock => (&[Lock::Tables], false),
        Consistency::None => (&[], true),
    };
    let mut refused = Vec::new();
    for &lock in locks {
        let mut locker = connect(&context.source).await?;
        match LOCK_DEADLINE.run(&lock.failure_message(), lock.take(&mut locker, before)).await {
            Ok(()) => {
                before.all_locked = lock == Lock::Tables;
                return under(lock, locker, conn, more, context, plain).await;
            }
            Err(failure) if failure.error.is(Code::DumpLockRefused) => {
                tracing::info!(%failure, "the source refuses a lock for the snapshot");
                refused.push(failure.error.raw_cause.to_string());
            }
            Err(failure) => return Err(failure),
        }
    }
    if goes_without && context.gtid_mode() {
        plain.take(&context.source).await?;
        return unlocked::open(context, conn).await;
    }
    let without = match goes_without {
        true => format!(", and gtid_mode is {}", context.identity.variable("gtid_mode")),
        false => String::new(),
    };
    Err(Failure::new(Code::DumpLockRefused, format!("the source can't be locked for a snapshot{without}"))
        .scope(Scope::Upstream)
        .cause(refused.join("; "))
        .workaround(grants(&context.source.from.user, locks)))
}

/// The statements that help; a lock of the tables is the least that does.
fn grants(user: &str, locks: &[Lock]) -> String {
    let privilege = if locks == [Lock::Everything] { "RELOAD" } else { "LOCK TABLES" };
    let also = if locks.is_empty() { " and remove `--consistency none` from the task" } else { "" };
    format!(
        "Please execute 'GRANT {privilege} ON *.* TO {user};' at the source (with the account's host, as `SELECT CURRENT_USER()` shows it){also}, then execute `resume-task`."
    )
}

/// Where the binlog ends. A task that ends with its copy does not need to know, and its account may not be told.
async fn place(context: &SubtaskContext, conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    match mysql_position(conn).await {
        Err(_) if !context.subtask.task_mode.syncs() => Ok(BinlogLocation::default()),
        place => place,
    }
}

/// The view is made while nothing of it can change, and its place is read before anything can again. Past the deadline the connection
/// is dropped, and with it the lock.
async fn under(
    lock: Lock,
    mut locker: Conn,
    mut conn: Conn,
    mut more: Vec<Conn>,
    context: &SubtaskContext,
    plain: &ReadLock,
) -> Result<Snapshot, Failure> {
    let held = async {
        // Not before: the global lock would wait for it.
        plain.take(&context.source).await?;
        let before = place(context, &mut locker).await?;
        try_join_all(iter::once(&mut conn).chain(&mut more).map(begin)).await?;
        // Other tables may go on: a place behind the GTIDs has nothing of ours between them.
        let after = place(context, &mut locker).await?;
        for sql in ["COMMIT", "UNLOCK TABLES"] {
            locker
                .query_drop(sql)
                .await
                .map_err(|e| source_error(&e, &format!("cannot execute {sql} on the source")))?;
        }
        Ok(BinlogLocation { gtids: before.gtids, ..after })
    };
    let at = LOCK_HELD.run("open the snapshot under the read lock", held).await?;
    // The lock is gone; how the connection ends changes nothing.
    drop(locker.disconnect().await);
    let method = match lock {
        Lock::Everything => "FLUSH TABLES WITH READ LOCK while the snapshot was opened",
        Lock::Tables => "LOCK TABLES ... READ while the snapshot was opened",
    };
    Ok(Snapshot { conn, more, at, until: None, method, before: TableFingerprints::default() })
}

impl Lock {
    fn name(self) -> &'static str {
        match self {
            Self::Everything => "FLUSH TABLES WITH READ LOCK",
            Self::Tables => "LOCK TABLES ... READ",
        }
    }

    fn failure_message(self) -> String {
        format!("cannot execute {} on the source", self.name())
    }

    fn statement(self, before: &TableFingerprints) -> String {
        match self {
            Self::Everything => self.name().to_owned(),
            Self::Tables => {
                let tables: Vec<String> =
                    before.names().map(|name| format!("{} READ", name.quoted())).collect();
                format!("LOCK TABLES {}", tables.join(", "))
            }
        }
    }

    async fn take(self, conn: &mut Conn, before: &TableFingerprints) -> Result<(), Failure> {
        if self == Self::Tables && before.names().next().is_none() {
            return Ok(());
        }
        // Without autocommit InnoDB locks the tables too: before MySQL 5.7 the server's own lock does not wait for open transactions.
        let wait = format!(
            "SET SESSION autocommit = 0, lock_wait_timeout = {LOCK_WAIT_SECONDS}, innodb_lock_wait_timeout = {LOCK_WAIT_SECONDS}, \
             wait_timeout = {LOCK_HELD_SECONDS}, net_read_timeout = {LOCK_HELD_SECONDS}, net_write_timeout = {LOCK_HELD_SECONDS}"
        );
        conn.query_drop(wait).await.map_err(|e| source_error(&e, "bound the wait for the read lock"))?;
        let sql = self.statement(before);
        for attempt in 1..=LOCK_ATTEMPTS {
            match conn.query_drop(&sql).await {
                Ok(()) => return Ok(()),
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1205 | 1213) => {
                    tracing::warn!(
                        attempt,
                        "{} waits for a running statement or transaction of the source",
                        self.name()
                    );
                    tokio::time::sleep(BETWEEN_ATTEMPTS).await;
                }
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1044 | 1045 | 1142 | 1227) => {
                    return Err(Failure::new(
                        Code::DumpLockRefused,
                        format!("no privilege for {}", self.name()),
                    )
                    .scope(Scope::Upstream)
                    .cause(format!("Error {} ({}): {}", e.code, e.state, e.message)));
                }
                // A table has gone since they were listed.
                Err(e) if is_missing_object(&e) => {
                    return Err(before
                        .names()
                        .next()
                        .map_or_else(|| source_error(&e, &self.failure_message()), table_changed_error));
                }
                Err(e) => return Err(source_error(&e, &self.failure_message())),
            }
        }
        Err(Failure::new(Code::DumpFailed, format!(
            "{} was not granted in {LOCK_ATTEMPTS} attempts of {LOCK_WAIT_SECONDS} s: a long statement or transaction runs on the source", self.name()
        ))
        .scope(Scope::Upstream)
        .workaround("Please end the long-running statement or transaction (SHOW PROCESSLIST on the source); the load is tried again by itself.")
        .next(Next::Retry))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_tests::{Database, DatabaseOptions};

    use super::*;
    use crate::connection::source_of;

    /// A worker that freezes, or is cut off, while it holds the global read lock: the source takes it back by itself.
    #[tokio::test]
    async fn the_source_ends_a_read_lock_that_nobody_releases() {
        let source = Database::start(dm_tests::Flavor::MySql, DatabaseOptions::default()).await.unwrap();
        let mut frozen = connect(&source_of(&source)).await.unwrap();
        Lock::Everything.take(&mut frozen, &TableFingerprints::default()).await.unwrap();
        let mut writer = source.conn().await.unwrap();
        writer.query_drop("SET SESSION lock_wait_timeout = 60").await.unwrap();
        writer.query_drop("CREATE DATABASE after_the_lock").await.unwrap();
    }
}
