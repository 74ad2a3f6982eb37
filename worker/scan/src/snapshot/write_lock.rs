//! Blocks writes on the source for the moment in which a snapshot is opened.
//!
//! The application queues behind a lock request, so each request is abandoned after a second. A flush cannot be
//! abandoned: its tables stay blocked until every statement that uses them has ended. A flush therefore starts only
//! while no long statement is running.
use std::{collections::BTreeSet, time::Duration};

use dm_dial::error_number::{
    ER_ACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR, ER_LOCK_DEADLOCK, ER_LOCK_WAIT_TIMEOUT,
    ER_SPECIFIC_ACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_UNKNOWN_ERROR,
};
use dm_failpoints::{Failpoint, hold_task};
use dm_proto::{
    config::Consistency,
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    connection::is_missing_object,
    failure::{Failure, RetryPolicy, format_mysql_error, from_mysql},
    server::{Capability, ServerInfo},
};
use mysql_async::{
    Conn,
    prelude::{FromRow, Queryable},
};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::{connections::connect_to_same_server, guard::kill_connection};
use crate::{QUERY_TIMEOUT, table_queries::CONCURRENT_DDL_WORKAROUND};

/// The longest wait for a lock. `lock_wait_timeout` applies to each table separately, so the worker enforces this limit
/// itself.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// The application works off its queue for this long after a failed request.
const RECOVERY_TIME: Duration = Duration::from_secs(1);
const LOCK_ATTEMPTS: u32 = 6;
/// If the worker is frozen or disconnected for this long, the source closes the session, which releases the lock.
const SESSION_TIMEOUT_SECONDS: u32 = 5;
const STATEMENT_POLL_INTERVAL: Duration = Duration::from_millis(20);
const PRIVILEGE_ERRORS: [u16; 4] = [
    ER_DBACCESS_DENIED_ERROR,
    ER_ACCESS_DENIED_ERROR,
    ER_TABLEACCESS_DENIED_ERROR,
    ER_SPECIFIC_ACCESS_DENIED_ERROR,
];

/// A statement that blocks writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockMethod {
    /// `FLUSH TABLES WITH READ LOCK`, the global read lock. Managed services reject it.
    Global,
    /// `FLUSH TABLES ... WITH READ LOCK` on the listed tables. It needs both RELOAD and LOCK TABLES.
    FlushTables,
    /// `LOCK TABLES ... READ`. Later writers overtake this request, so overlapping transactions can starve it.
    Tables,
}

/// The source's response to a lock request.
enum LockReply {
    Granted(Conn),
    Busy,
    Denied(String),
}

/// A held lock. Dropping it closes its connection, which releases the lock.
pub struct WriteLock {
    pub method: LockMethod,
    pub conn: Conn,
}

impl WriteLock {
    /// Blocks writes to `tables` with the first of `methods` that succeeds and that `--consistency` allows. The
    /// global read lock follows another method only if the account may not use that method.
    ///
    /// Fails with [`Code::DumpLockRefused`] if the account lacks the privileges for all methods.
    pub async fn acquire(
        context: &SubtaskContext,
        methods: &[LockMethod],
        tables: &[TableName],
    ) -> Result<Self, Failure> {
        let consistency = context.subtask.mydumper.consistency;
        let mut allowed: Vec<LockMethod> =
            methods.iter().copied().filter(|method| method.is_allowed_by(consistency)).collect();
        let mut denials = Vec::new();
        let mut observer = connect_to_same_server(context, "lock_wait_timeout = 1").await?;

        for attempt in 1..=LOCK_ATTEMPTS {
            for method in allowed.clone() {
                if method == LockMethod::Global && allowed[0] != method {
                    continue;
                }
                match method.request(context, &mut observer, tables).await? {
                    LockReply::Granted(conn) => {
                        hold_task(Failpoint::WriteLock).await;
                        return Ok(Self { method, conn });
                    }
                    LockReply::Busy => {
                        warn!(
                            attempt,
                            "{} is blocked by a running statement or transaction on the source",
                            method.name()
                        );
                        sleep(RECOVERY_TIME).await;
                    }
                    LockReply::Denied(error) => {
                        info!(error, "the source rejected {}", method.name());
                        allowed.retain(|other| *other != method);
                        denials.push(error);
                    }
                }
            }
        }

        if allowed.is_empty() {
            return Err(denied_error(context).cause(denials.join("; ")));
        }

        let message = format!(
            "cannot lock the source for a snapshot: long statements or transactions blocked {} in {LOCK_ATTEMPTS} attempts",
            allowed[0].name()
        );
        Err(Failure::new(Code::DumpFailed, message)
            .scope(Scope::Upstream)
            .workaround(
                "Find the long-running statement or transaction with `SHOW PROCESSLIST` on the source, and end \
                 it. The load retries automatically.",
            )
            .retry_policy(RetryPolicy::Retry))
    }

    /// Releases the lock. Success proves that the lock was held until now.
    pub async fn release(mut self) -> Result<(), Failure> {
        QUERY_TIMEOUT
            .query("cannot release the lock on the source", self.conn.query_drop("COMMIT; UNLOCK TABLES"))
            .await
    }
}

impl LockMethod {
    /// Returns the statement as messages show it, without table names.
    pub fn name(self) -> &'static str {
        match self {
            Self::Global => "FLUSH TABLES WITH READ LOCK",
            Self::FlushTables => "FLUSH TABLES ... WITH READ LOCK",
            Self::Tables => "LOCK TABLES ... READ",
        }
    }

    fn is_allowed_by(self, consistency: Consistency) -> bool {
        match consistency {
            Consistency::Auto => true,
            Consistency::Flush => self != Self::Tables,
            Consistency::Lock => self == Self::Tables,
            Consistency::None => false,
        }
    }

    fn statement(self, tables: &[TableName]) -> String {
        let names = Vec::from_iter(tables.iter().map(TableName::quoted));
        match self {
            Self::Global => self.name().to_owned(),
            _ if tables.is_empty() => "DO 0".to_owned(),
            Self::FlushTables => format!("FLUSH TABLES {} WITH READ LOCK", names.join(", ")),
            Self::Tables => format!("LOCK TABLES {} READ", names.join(" READ, ")),
        }
    }

    /// Requests the lock once, on a new connection.
    async fn request(
        self,
        context: &SubtaskContext,
        observer: &mut Conn,
        tables: &[TableName],
    ) -> Result<LockReply, Failure> {
        // With autocommit off, InnoDB locks the tables too. Before MySQL 5.7, the server's own table lock does not
        // wait for open transactions.
        let settings = format!(
            "autocommit = 0, lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, wait_timeout = {SESSION_TIMEOUT_SECONDS}, \
             net_read_timeout = {SESSION_TIMEOUT_SECONDS}, net_write_timeout = {SESSION_TIMEOUT_SECONDS}"
        );
        let mut conn = connect_to_same_server(context, &settings).await?;

        let message = format!("cannot execute {} on the source", self.name());
        if self != Self::Tables {
            let flushed = if self == Self::Global { None } else { Some(tables) };
            if QUERY_TIMEOUT.query(&message, has_long_statement(observer, &context.identity, flushed)).await?
            {
                return Ok(LockReply::Busy);
            }
        }

        let id = conn.id();
        let Ok(result) = timeout(LOCK_WAIT, conn.query_drop(self.statement(tables))).await else {
            kill_connection(observer, id).await?;
            return Ok(LockReply::Busy);
        };

        match &result {
            Ok(()) => Ok(LockReply::Granted(conn)),
            Err(mysql_async::Error::Server(e))
                if matches!(e.code, ER_LOCK_WAIT_TIMEOUT | ER_LOCK_DEADLOCK) =>
            {
                Ok(LockReply::Busy)
            }
            Err(error @ mysql_async::Error::Server(e)) if PRIVILEGE_ERRORS.contains(&e.code) => {
                Ok(LockReply::Denied(format_mysql_error(error)))
            }
            // Percona XtraDB Cluster has no error number of its own for `pxc_strict_mode`.
            Err(error @ mysql_async::Error::Server(e))
                if e.code == ER_UNKNOWN_ERROR && context.identity.forbids_explicit_locks() =>
            {
                Ok(LockReply::Denied(format_mysql_error(error)))
            }
            Err(error) if is_missing_object(error) => Err(Failure::new(
                Code::LoadFailed,
                "a source table was dropped or renamed before it could be locked for the snapshot",
            )
            .scope(Scope::Upstream)
            .cause(format_mysql_error(error))
            .retry_policy(RetryPolicy::Retry)
            .workaround(CONCURRENT_DDL_WORKAROUND)),
            Err(error) => Err(from_mysql(error, Scope::Upstream, message)),
        }
    }
}

/// Returns whether one statement may have used a `flushed` table, by default any table, throughout [`LOCK_WAIT`].
async fn has_long_statement(
    conn: &mut Conn,
    source: &ServerInfo,
    flushed: Option<&[TableName]>,
) -> mysql_async::Result<bool> {
    let sees_all_tables = flushed.is_some() || source.can(Capability::ReadRows);
    let sees_sessions = source.can(Capability::ListSessions);
    let is_busy = if sees_sessions && !sees_all_tables {
        // A statement that has only just begun may be a long one too, so watch all statements instead of their age.
        let sql = "SELECT ID, CRC32(INFO) FROM information_schema.PROCESSLIST \
                   WHERE INFO IS NOT NULL AND ID <> CONNECTION_ID()";
        has_lasting_row(conn, sql, |statement: (u64, u64)| Some(statement)).await?
    } else {
        // SHOW OPEN TABLES lists only the tables on which the account has a privilege.
        let flushed_table = |(schema, table, ..): (String, String, u64, u64)| {
            let table = TableName::new(schema, table);
            flushed.is_none_or(|flushed| flushed.contains(&table)).then_some(table)
        };
        has_lasting_row(conn, "SHOW OPEN TABLES WHERE In_use > 0", flushed_table).await?
    };
    if !is_busy || !sees_sessions {
        return Ok(is_busy);
    }

    // Overlapping or repeated short statements look like one long statement above. Only their age shows the difference,
    // so confirm that some statement has run for at least a second.
    let sql = "SELECT 1 FROM information_schema.PROCESSLIST WHERE INFO IS NOT NULL AND TIME >= 1 LIMIT 1";
    Ok(conn.query_first::<u8, _>(sql).await?.is_some())
}

/// Polls `sql`, and returns whether a row with the same `key` stays in its result throughout [`LOCK_WAIT`].
async fn has_lasting_row<R: FromRow + Send + 'static, K: Ord>(
    conn: &mut Conn,
    sql: &str,
    key: impl Fn(R) -> Option<K>,
) -> mysql_async::Result<bool> {
    let keys = |rows: Vec<R>| BTreeSet::from_iter(rows.into_iter().filter_map(&key));
    let mut lasting = keys(conn.query(sql).await?);
    let started = Instant::now();
    while !lasting.is_empty() && started.elapsed() < LOCK_WAIT {
        sleep(STATEMENT_POLL_INTERVAL).await;
        let current = keys(conn.query(sql).await?);
        lasting.retain(|key| current.contains(key));
    }
    Ok(!lasting.is_empty())
}

/// Returns whether a snapshot would need the global read lock, although a long statement that the account cannot see may
/// be running. `Threads_running` needs no privilege, but it also counts the connections of replicas.
pub async fn may_flush_behind_hidden_statement(
    context: &SubtaskContext,
    conn: &mut Conn,
) -> Result<bool, Failure> {
    let source = &context.identity;
    let needs_global_lock = !source.is_mariadb()
        && context.subtask.mydumper.consistency == Consistency::Auto
        && (source.forbids_explicit_locks()
            || !source.grants.has_anywhere(source.privileges_for(Capability::LockTables)));
    if !needs_global_lock || source.can(Capability::ReadRows) || source.can(Capability::ListSessions) {
        return Ok(false);
    }

    let polling = async {
        // This query is one of the threads, and since MySQL 8.0 so is an idle event scheduler.
        let has_scheduler = conn.query_first("SELECT @@GLOBAL.event_scheduler = 'ON'").await? == Some(true);
        let idle_threads = if has_scheduler && source.is_mysql_since([8]) { 2 } else { 1 };

        let started = Instant::now();
        while started.elapsed() < LOCK_WAIT {
            let row: Option<(String, u64)> =
                conn.query_first("SHOW GLOBAL STATUS LIKE 'Threads_running'").await?;
            if row.is_some_and(|(_, threads)| threads <= idle_threads) {
                return Ok(false);
            }
            sleep(STATEMENT_POLL_INTERVAL).await;
        }
        Ok(true)
    };
    QUERY_TIMEOUT.query("cannot read Threads_running from the source", polling).await
}

/// Returns the failure whose workaround names the smallest privilege that allows a lock.
fn denied_error(context: &SubtaskContext) -> Failure {
    let consistency = context.subtask.mydumper.consistency;
    let privilege = if consistency == Consistency::Flush { "RELOAD" } else { "LOCK TABLES" };
    let also =
        if consistency == Consistency::None { " and remove `--consistency none` from the task" } else { "" };
    let account = context.identity.grants.account();
    let mut statements = format!("GRANT {privilege} ON *.* TO {account};");
    if context.identity.forbids_explicit_locks() {
        statements = format!("{}; {statements}", context.identity.permit_explicit_locks_sql());
    }

    Failure::new(Code::DumpLockRefused, "cannot lock the source for a consistent snapshot")
        .scope(Scope::Upstream)
        .workaround(format!("Run \"{statements}\" on the source{also}, then run `resume-task`."))
}
