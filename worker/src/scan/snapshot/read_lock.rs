//! A lock that keeps tables as they are while their rows are read: their engines have no transactions, and no snapshot does it.
use std::{collections::BTreeSet, time::Duration};

use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, becomes_innodb};
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{
    catalog,
    connection::is_missing_object_code,
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql},
    scan::{QUERY_TIMEOUT, SCAN_TIMEOUT},
    source::reader,
};

/// Whoever holds up the lock is waited for so long; others wait behind it.
const LOCK_WAIT_SECONDS: u32 = 5;
/// The source takes the lock back from a worker that is silent for so long.
const SILENCE_SECONDS: u32 = 60;
const PING: Duration = Duration::from_secs(10);

/// Tables to which nobody can write until their rows are read.
#[derive(Default)]
pub struct ReadLock {
    tables: BTreeSet<TableName>,
    conn: tokio::sync::Mutex<Option<Conn>>,
    left: Mutex<BTreeSet<TableName>>,
    /// Nothing is left.
    read: CancellationToken,
}

impl ReadLock {
    pub fn of(tables: BTreeSet<TableName>) -> Self {
        Self { left: Mutex::new(tables.clone()), tables, ..Self::default() }
    }

    pub fn has(&self, table: &TableName) -> bool {
        self.tables.contains(table)
    }

    /// From now on nobody writes to them.
    pub async fn take(&self, source: &SourceConfig) -> Result<(), Failure> {
        if self.tables.is_empty() {
            return Ok(());
        }
        let mut conn = reader(source).await?;
        let list: Vec<String> = self.tables.iter().map(|name| format!("{name} READ")).collect();
        let locking = async {
            let wait = format!(
                "SET SESSION lock_wait_timeout = {LOCK_WAIT_SECONDS}, wait_timeout = {SILENCE_SECONDS}"
            );
            conn.query_drop(wait).await?;
            conn.query_drop(format!("LOCK TABLES {}", list.join(", "))).await
        };
        let doing = "lock tables without transactions for the time of their copy";
        QUERY_TIMEOUT.run(doing, async { locking.await.map_err(|e| refused(&e, doing)) }).await?;
        *self.conn.lock().await = Some(conn);
        Ok(())
    }

    /// The lock has been there without a break: a session that was lost does not come back.
    pub async fn is_held(&self) -> Result<(), Failure> {
        let doing = "keep the lock of tables without transactions";
        let mut held = self.conn.lock().await;
        let conn = held.as_mut().ok_or_else(|| lost("it was released"))?;
        let asking = async { conn.ping().await.map_err(|e| lost(&e.to_string())) };
        QUERY_TIMEOUT.run(doing, asking).await.map_err(|failure| failure.next(Next::Retry))
    }

    /// The rows of a table are read.
    pub fn is_read(&self, table: &TableName) {
        let mut left = self.left.lock();
        left.remove(table);
        if left.is_empty() {
            self.read.cancel();
        }
    }

    /// Nothing more will be read.
    pub fn all_read(&self) {
        self.read.cancel();
    }

    /// Keeps the lock until everything is read, and releases it.
    pub async fn hold(&self) -> Result<(), Failure> {
        if self.tables.is_empty() {
            return Ok(());
        }
        let begun = tokio::time::Instant::now();
        while tokio::time::timeout(PING, self.read.cancelled()).await.is_err() {
            self.is_held().await?;
        }
        self.is_held().await?;
        if let Some(conn) = self.conn.lock().await.take() {
            // The lock goes with the session, however that ends.
            drop(conn.disconnect().await);
        }
        info!(
            tables = self.tables.len(),
            seconds = begun.elapsed().as_secs(),
            "tables without transactions are read: writes to them go on"
        );
        Ok(())
    }
}

/// The source's tables without transactions.
pub async fn without_transactions(
    conn: &mut Conn,
    wanted: impl Fn(&TableName) -> Result<bool, Failure>,
) -> Result<Vec<(TableName, String)>, Failure> {
    let doing = "list the source's tables without transactions";
    let listed = SCAN_TIMEOUT.query(doing, catalog::list_non_innodb_tables(conn)).await?;
    let mut found = Vec::new();
    for (name, engine) in listed {
        if becomes_innodb(&engine) && wanted(&name)? {
            found.push((name, engine));
        }
    }
    Ok(found)
}

/// A lock of all of them, for files, which nothing changes later.
pub async fn lock_of_all(
    context: &SubtaskContext,
    wanted: impl Fn(&TableName) -> Result<bool, Failure>,
) -> Result<ReadLock, Failure> {
    let mut conn = reader(&context.source).await?;
    let found = without_transactions(&mut conn, wanted).await?;
    // It was only read from.
    drop(conn.disconnect().await);
    Ok(ReadLock::of(found.into_iter().map(|(name, _)| name).collect()))
}

fn lost(why: &str) -> Failure {
    Failure::new(
        Code::DumpFailed,
        "the lock of tables without transactions was lost while they were being read",
    )
    .scope(Scope::Upstream)
    .cause(why)
    .next(Next::Retry)
}

fn refused(error: &mysql_async::Error, doing: &str) -> Failure {
    let mysql_async::Error::Server(e) = error else { return from_mysql(error, Scope::Upstream, doing) };
    match e.code {
        1044 | 1045 | 1142 | 1227 => Failure::new(Code::DumpLockRefused, doing)
            .scope(Scope::Upstream)
            .cause(format!("Error {} ({}): {}", e.code, e.state, e.message))
            .next(Next::Person)
            .workaround(
                "Please grant LOCK TABLES on the source to the account of the source configuration, or convert the tables to InnoDB \
                 there (ALTER TABLE .. ENGINE=InnoDB), then resume the task.",
            ),
        // Somebody writes, or a table has gone.
        code if code == 1205 || is_missing_object_code(code) => from_mysql(error, Scope::Upstream, doing).next(Next::Retry),
        _ => from_mysql(error, Scope::Upstream, doing),
    }
}
