//! A consistent snapshot of the source on several connections, and its binlog position.
pub(crate) mod bounds;
pub(crate) mod connections;
pub(crate) mod guard;
mod locked;
pub(crate) mod mariadb;
pub(crate) mod read_lock;
pub(crate) mod table_fingerprints;
mod unlocked;
pub(crate) mod write_lock;

use dm_binlog::{BinlogLocation, BinlogPosition, Flavor};
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    failure::{Failure, RetryPolicy, from_mysql},
    server::Capability,
    source::{connect, connect_for_scan, read_binlog_status},
};
use futures::future::try_join_all;
use mysql_async::Conn;

use self::{
    guard::{GuardConnections, SnapshotGuard},
    read_lock::ReadLock,
    table_fingerprints::TableFingerprints,
};
use super::{QUERY_TIMEOUT, table_queries::lock_definition};

/// An open snapshot: every read on its connections sees the source as it was at one moment.
#[derive(Default)]
pub struct Snapshot {
    /// The connections, of which there is at least one.
    pub conns: Vec<Conn>,
    /// The number of connections that may execute a statement at the same time.
    pub threads: usize,
    /// The binlog position to which the rows correspond.
    pub location: BinlogLocation,
    /// The locking method, as the progress report shows it.
    pub method: String,
    /// The table definitions from before the snapshot was opened.
    pub fingerprints: TableFingerprints,
}

impl Snapshot {
    /// Opens a snapshot for up to `readers` concurrent readers.
    ///
    /// `wanted` selects the tables that will be read. The function acquires `lock`, so its tables do not
    /// change after the moment of the snapshot.
    pub async fn open(
        context: &SubtaskContext,
        readers: u32,
        wanted: impl Fn(&TableName) -> Result<bool, Failure> + Send,
        lock: &ReadLock,
    ) -> Result<(Self, SnapshotGuard), Failure> {
        let fingerprints = TableFingerprints::read(context, readers, wanted).await?;

        let source = &context.source;
        let (mut conns, mut guard) = tokio::try_join!(
            try_join_all((0..readers.max(1)).map(|_| connect_for_scan(source))),
            GuardConnections::open(context)
        )?;
        let threads = conns.len();
        let optional =
            connections::open_optional(source, &mut conns[0], threads, fingerprints.names().count()).await?;
        conns.extend(optional);

        let mut snapshot = Self { conns, threads, fingerprints, ..Self::default() };
        match context.identity.flavor {
            Flavor::MariaDb => {
                lock.acquire(source).await?;
                if needs_no_position(context) {
                    mariadb::open_without_binlog(&mut snapshot).await?;
                } else {
                    mariadb::open(context, &mut snapshot, guard.idle_connection()).await?;
                }
            }
            Flavor::MySql => locked::open(context, &mut snapshot, lock).await?,
        }

        let guard = guard.guard(snapshot.conns.iter().map(Conn::id).collect(), snapshot.fingerprints.names());
        Ok((snapshot, guard))
    }

    /// Describes the locking method and the binlog position for the progress report.
    pub fn describe(&self) -> String {
        format!("{}: {}, gtid-set: {}", self.method, self.location.position.text(), self.location.gtids)
    }

    /// Takes the metadata locks of `tables` on every connection. A connection that opened a table later would
    /// queue behind an `ALTER TABLE` that is itself waiting for another connection of the snapshot.
    pub async fn lock_definitions(&mut self, tables: &[TableName]) -> Result<(), Failure> {
        let threads = self.threads;
        let locking = self.conns.iter_mut().map(async |conn| {
            for table in tables {
                lock_definition(conn, table, 0).await?;
            }
            Ok::<_, Failure>(())
        });
        connections::join_readers(locking, threads).await.map(drop)
    }
}

/// Returns true for a one-time copy of a source without a binlog.
fn needs_no_position(context: &SubtaskContext) -> bool {
    !context.subtask.task_mode.syncs() && !context.identity.is_on("log_bin")
}

/// Returns the current end of the source's binlog, with its GTIDs.
pub async fn end_of_binlog(context: &SubtaskContext) -> Result<BinlogLocation, Failure> {
    if needs_no_position(context) {
        return Ok(BinlogLocation::default());
    }

    let mut conn = connect(&context.source).await?;
    let message = "cannot read the current binlog position from the source";
    let end = match context.identity.flavor {
        Flavor::MariaDb => {
            // The account of a one-time copy may lack the privilege for SHOW MASTER STATUS. It then uses the latest
            // visible position instead.
            let position = if context.subtask.task_mode.syncs()
                || context.identity.can(Capability::ReadBinlogPosition)
            {
                bounds::read_binlog_end(&mut conn).await?
            } else {
                mariadb::visible_position(&mut conn).await?.max(mariadb::visible_position(&mut conn).await?)
            };
            mariadb::with_gtids(context, &mut conn, position).await?
        }
        Flavor::MySql => QUERY_TIMEOUT.run(message, locked::read_position(context, &mut conn)).await?,
    };

    // The connection only read, so an error on disconnect does not matter.
    drop(conn.disconnect().await);
    Ok(end)
}

/// Adds GTIDs to a position whose transactions are all visible. On MySQL, they may include later transactions.
pub async fn with_executed_gtids(
    context: &SubtaskContext,
    conn: &mut Conn,
    position: BinlogPosition,
) -> Result<BinlogLocation, Failure> {
    if context.identity.flavor == Flavor::MariaDb {
        return mariadb::with_gtids(context, conn, position).await;
    }
    let end =
        QUERY_TIMEOUT.run("cannot read the executed GTIDs from the source", mysql_position(conn)).await?;
    Ok(BinlogLocation { position, ..end })
}

/// Starts a transaction with a consistent snapshot.
async fn begin_snapshot(conn: &mut Conn) -> Result<(), Failure> {
    let sql = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
    conn.query_drop(sql)
        .await
        .map_err(|e| source_error(&e, "cannot start a consistent snapshot on the source"))
}

/// Reads the end of a MySQL server's binlog, and then its `gtid_executed`. The two reads are not atomic.
async fn mysql_position(conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let end = read_binlog_status(conn).await?.ok_or_else(no_binlog_position_error)?;
    let gtids: Option<String> = conn
        .query_first("SELECT @@GLOBAL.gtid_executed")
        .await
        .map_err(|e| source_error(&e, "cannot read gtid_executed from the source"))?;
    Ok(BinlogLocation { gtids: gtids.unwrap_or_default().replace(['\n', '\r'], ""), ..end.location })
}

/// Converts the error of a query on the source into a failure with `message`.
fn source_error(error: &mysql_async::Error, message: &str) -> Failure {
    from_mysql(error, Scope::Upstream, message)
}

fn no_binlog_position_error() -> Failure {
    Failure::new(Code::DumpFailed, "the source reports no binlog position for a snapshot")
        .scope(Scope::Upstream)
        .retry_policy(RetryPolicy::Manual)
        .workaround("Enable the binlog on the source (`log_bin`), then run `resume-task`.")
}
