//! Blocks writes to non-transactional tables while they are read, because a snapshot does not cover such
//! tables.
use std::{collections::BTreeSet, time::Duration};

use dm_dial::{
    Query as _,
    error_number::{
        ER_ACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR, ER_LOCK_WAIT_TIMEOUT,
        ER_SPECIFIC_ACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR,
    },
};
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, becomes_innodb};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    catalog,
    connection::is_missing_object_code,
    failure::{Failure, RetryPolicy, from_mysql},
    source::connect_for_scan,
};
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{QUERY_TIMEOUT, SCAN_TIMEOUT};

/// How long to wait for the lock. Other sessions queue behind the request during this time.
const LOCK_WAIT_SECONDS: u32 = 1;
/// The source releases the lock if the worker sends nothing for this long.
const IDLE_TIMEOUT_SECONDS: u32 = 60;
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// A `LOCK TABLES ... READ` lock that is held until all its tables have been read.
#[derive(Default)]
pub struct ReadLock {
    tables: BTreeSet<TableName>,
    conn: tokio::sync::Mutex<Option<Conn>>,
    unread: Mutex<BTreeSet<TableName>>,
    /// Cancelled when no table remains to be read.
    finished: CancellationToken,
}

impl ReadLock {
    /// Creates a lock for `tables` without acquiring it.
    pub fn new(tables: BTreeSet<TableName>) -> Self {
        Self { unread: Mutex::new(tables.clone()), tables, ..Self::default() }
    }

    /// Returns whether `table` is one of the tables to lock.
    pub fn covers(&self, table: &TableName) -> bool {
        self.tables.contains(table)
    }

    /// Acquires the lock on a dedicated connection. Does nothing if there are no tables.
    pub async fn acquire(&self, source: &SourceConfig) -> Result<(), Failure> {
        self.connect(source).await?.acquire().await
    }

    /// Opens the lock's connection, for a caller that acquires the lock while it blocks the application's writes. A login
    /// can take seconds: it may run a credential's program, or wait for the logins of other workers.
    pub(super) async fn connect(&self, source: &SourceConfig) -> Result<ConnectedLock<'_>, Failure> {
        let conn = if self.tables.is_empty() { None } else { Some(connect_for_scan(source).await?) };
        Ok(ConnectedLock { lock: self, conn })
    }

    async fn lock_tables(&self, mut conn: Conn) -> Result<(), Failure> {
        let list: Vec<String> = self.tables.iter().map(|name| format!("{name} READ")).collect();
        let locking = async {
            let wait = format!(
                "SET SESSION lock_wait_timeout = {LOCK_WAIT_SECONDS}, wait_timeout = {IDLE_TIMEOUT_SECONDS}"
            );
            conn.query_drop(wait).await?;
            conn.query_drop(format!("LOCK TABLES {}", list.join(", "))).await
        };
        let message = "cannot lock the non-transactional tables on the source for the copy";
        QUERY_TIMEOUT
            .run(message, async { locking.await.map_err(|e| classify_lock_error(&e, message)) })
            .await?;

        *self.conn.lock().await = Some(conn);
        Ok(())
    }

    /// Fails unless the lock has been held without interruption. A ping proves this, because a lost session
    /// never reconnects.
    pub async fn verify_held(&self) -> Result<(), Failure> {
        let message = "cannot verify the lock on the source's non-transactional tables";
        let mut held = self.conn.lock().await;
        let conn = held.as_mut().ok_or_else(|| lock_lost_error("the lock was already released"))?;
        let ping = async { conn.ping().await.map_err(|e| lock_lost_error(&e.to_string())) };
        QUERY_TIMEOUT.run(message, ping).await.map_err(|failure| failure.retry_policy(RetryPolicy::Retry))
    }

    /// Records that all rows of `table` have been read. After the last table, [`Self::hold`] releases the
    /// lock.
    pub fn mark_read(&self, table: &TableName) {
        let mut unread = self.unread.lock();
        unread.remove(table);
        if unread.is_empty() {
            self.finished.cancel();
        }
    }

    /// Records that reading has ended, so that [`Self::hold`] releases the lock.
    pub fn mark_all_read(&self) {
        self.finished.cancel();
    }

    /// Keeps the lock's session alive until all tables have been read, then releases the lock. Fails if the
    /// lock is lost.
    pub async fn hold(&self) -> Result<(), Failure> {
        if self.tables.is_empty() {
            return Ok(());
        }

        let started_at = tokio::time::Instant::now();
        while tokio::time::timeout(PING_INTERVAL, self.finished.cancelled()).await.is_err() {
            self.verify_held().await?;
        }
        self.verify_held().await?;

        if let Some(conn) = self.conn.lock().await.take() {
            // Closing the session releases the lock, even if the disconnect fails.
            drop(conn.disconnect().await);
        }
        info!(
            tables = self.tables.len(),
            seconds = started_at.elapsed().as_secs(),
            "finished reading the non-transactional tables and released their lock"
        );
        Ok(())
    }
}

/// A [`ReadLock`] that can be acquired without another login.
pub(super) struct ConnectedLock<'a> {
    lock: &'a ReadLock,
    /// `None` if the lock has no tables.
    conn: Option<Conn>,
}

impl ConnectedLock<'_> {
    pub(super) async fn acquire(self) -> Result<(), Failure> {
        match self.conn {
            Some(conn) => self.lock.lock_tables(conn).await,
            None => Ok(()),
        }
    }
}

/// Lists the source's non-transactional tables that `wanted` selects, each with its storage engine.
pub async fn list_nontransactional_tables(
    conn: &mut Conn,
    wanted: impl Fn(&TableName) -> Result<bool, Failure>,
) -> Result<Vec<(TableName, String)>, Failure> {
    let message = "cannot list the non-transactional tables on the source";
    let listed =
        SCAN_TIMEOUT.query(message, catalog::list_non_innodb_tables(conn, catalog::Databases::All)).await?;
    let mut found = Vec::new();
    for (name, engine) in listed {
        if becomes_innodb(&engine) && wanted(&name)? {
            found.push((name, engine));
        }
    }
    Ok(found)
}

/// Returns a lock, not yet acquired, for all wanted non-transactional tables. A dump must lock all of them,
/// because nothing corrects its files afterwards.
pub async fn read_lock_for_dump(
    context: &SubtaskContext,
    wanted: impl Fn(&TableName) -> Result<bool, Failure>,
) -> Result<ReadLock, Failure> {
    let mut conn = connect_for_scan(&context.source).await?;
    let found = list_nontransactional_tables(&mut conn, wanted).await?;
    // The connection only read, so an error on disconnect does not matter.
    drop(conn.disconnect().await);
    Ok(ReadLock::new(found.into_iter().map(|(name, _)| name).collect()))
}

/// Returns the retryable failure for a lock that was lost before its tables were read.
fn lock_lost_error(cause: &str) -> Failure {
    Failure::new(
        Code::DumpFailed,
        "lost the lock on the source's non-transactional tables while they were being read",
    )
    .scope(Scope::Upstream)
    .cause(cause)
    .retry_policy(RetryPolicy::Retry)
}

/// Classifies an error of `LOCK TABLES`. A missing privilege needs the operator, whereas a lock wait timeout
/// or a dropped table is retried.
fn classify_lock_error(error: &mysql_async::Error, message: &str) -> Failure {
    let mysql_async::Error::Server(e) = error else { return from_mysql(error, Scope::Upstream, message) };
    match e.code {
        ER_DBACCESS_DENIED_ERROR
        | ER_ACCESS_DENIED_ERROR
        | ER_TABLEACCESS_DENIED_ERROR
        | ER_SPECIFIC_ACCESS_DENIED_ERROR => Failure::new(Code::DumpLockRefused, message)
            .scope(Scope::Upstream)
            .cause(format!("Error {} ({}): {}", e.code, e.state, e.message))
            .retry_policy(RetryPolicy::Manual)
            .workaround(
                "Grant LOCK TABLES to the source account, or convert the tables with `ALTER TABLE ... \
                 ENGINE=InnoDB` on the source. Then run `resume-task`.",
            ),
        code if code == ER_LOCK_WAIT_TIMEOUT || is_missing_object_code(code) => {
            from_mysql(error, Scope::Upstream, message).retry_policy(RetryPolicy::Retry)
        }
        _ => from_mysql(error, Scope::Upstream, message),
    }
}
