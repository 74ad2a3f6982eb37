//! One consistent snapshot of the source, read over several connections, and the exact binlog position it stands at.
mod locked;
mod mariadb;
pub mod read_lock;
pub mod table_fingerprints;
pub mod unlocked;

use std::iter;

use dm_binlog::{BinlogLocation, Flavor};
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use futures::future::try_join_all;
use mysql_async::Conn;

use self::{read_lock::ReadLock, table_fingerprints::TableFingerprints};
use super::{QUERY_TIMEOUT, definitions::lock_definition};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql},
    source::{binlog_end, connect, reader},
};

/// An open snapshot: every read on its connections sees the source as it was at one moment.
pub struct Snapshot {
    pub conn: Conn,
    /// With the same view.
    pub more: Vec<Conn>,
    /// Everything up to here is in it, and nothing after.
    pub at: BinlogLocation,
    /// Where the source could not be locked: the view is between `at` and here.
    pub until: Option<BinlogLocation>,
    /// Told to the user in the load's progress.
    pub method: &'static str,
    /// The tables from before it was opened.
    pub before: TableFingerprints,
}

impl Snapshot {
    /// Opens a snapshot whose position is exact, over up to so many connections.
    ///
    /// MariaDB's own consistent snapshot reports its position without any lock and without a privilege. For MySQL see [`locked`].
    ///
    /// `wanted` are the tables that will be read; to those of `lock` nobody writes from the snapshot's moment on.
    pub async fn open(
        context: &SubtaskContext,
        readers: u32,
        wanted: impl Fn(&TableName) -> Result<bool, Failure> + Send,
        lock: &ReadLock,
    ) -> Result<Self, Failure> {
        let mut before = TableFingerprints::read(context, readers, wanted).await?;
        let source = &context.source;
        let conn = reader(source).await?;
        let more = try_join_all((1..readers).map(|_| reader(source))).await?;
        let opened = match context.identity.flavor {
            Flavor::MariaDb => {
                lock.take(source).await?;
                mariadb::open(conn, more).await?
            }
            Flavor::MySql => locked::open(context, conn, more, &mut before, lock).await?,
        };
        Ok(Self { before, ..opened })
    }

    /// For people.
    pub fn shown(&self) -> String {
        format!("{}: {}, gtid-set: {}", self.method, self.at.position.text(), self.at.gtids)
    }

    /// All connections.
    pub fn conns(&mut self) -> impl Iterator<Item = &mut Conn> + Send {
        iter::once(&mut self.conn).chain(&mut self.more)
    }

    /// Every connection keeps these tables' definitions as they are: one that opened a table only when its turn comes would wait
    /// behind an ALTER that waits for another one.
    pub async fn keep(&mut self, tables: &[TableName]) -> Result<(), Failure> {
        let keeping = self.conns().map(async |conn| {
            for table in tables {
                lock_definition(conn, table, 0).await?;
            }
            Ok::<_, Failure>(())
        });
        try_join_all(keeping).await.map(drop)
    }

    /// In the order of [`Self::conns`].
    pub fn into_conns(self) -> Vec<Conn> {
        iter::once(self.conn).chain(self.more).collect()
    }

    /// Ends the snapshot.
    pub async fn close(conns: Vec<Conn>) -> Result<(), Failure> {
        let doing = "close the snapshot's connections";
        QUERY_TIMEOUT.query(doing, try_join_all(conns.into_iter().map(Conn::disconnect))).await.map(drop)
    }
}

/// Where the source's binlog ends now.
pub async fn end_of_binlog(context: &SubtaskContext) -> Result<BinlogLocation, Failure> {
    let mut conn = connect(&context.source).await?;
    let asking = async {
        match context.identity.flavor {
            Flavor::MariaDb => {
                let end = binlog_end(&mut conn).await?.ok_or_else(no_binlog)?;
                mariadb::with_gtids(&mut conn, end.at.position).await
            }
            Flavor::MySql => mysql_position(&mut conn).await,
        }
    };
    let end = QUERY_TIMEOUT.run("read the end of the binlog", asking).await?;
    // It was only read from.
    drop(conn.disconnect().await);
    Ok(end)
}

async fn begin(conn: &mut Conn) -> Result<(), Failure> {
    let sql = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
    conn.query_drop(sql)
        .await
        .map_err(|e| source_error(&e, "cannot start a consistent snapshot on the source"))
}

async fn mysql_position(conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let end = binlog_end(conn).await?.ok_or_else(no_binlog)?;
    let gtids: Option<String> = conn
        .query_first("SELECT @@GLOBAL.gtid_executed")
        .await
        .map_err(|e| source_error(&e, "read gtid_executed"))?;
    Ok(BinlogLocation { gtids: gtids.unwrap_or_default().replace(['\n', '\r'], ""), ..end.at })
}

fn source_error(error: &mysql_async::Error, doing: &str) -> Failure {
    from_mysql(error, Scope::Upstream, doing)
}

fn no_binlog() -> Failure {
    Failure::new(Code::DumpFailed, "the source reports no binlog position for a snapshot")
        .scope(Scope::Upstream)
        .next(Next::Person)
        .workaround("Please turn the binlog of the source on (log_bin) and resume the task.")
}
