//! How a snapshot is opened, and where the binlog stands then.
use std::iter;

use dm_binlog::{BinlogLocation, BinlogPosition, Flavor};
use dm_dial::Query as _;
use dm_schema::TableName;
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{
    before::Before,
    deadline::{ANSWER, within},
    locked,
    read_lock::ReadLock,
    session::{begin, failed, mysql_position, no_binlog},
    snapshot::Snapshot,
};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    source::{binlog_end, connect, reader},
};

/// MariaDB: so often all connections are opened anew, until none of the source's commits has come between two of them.
const TOGETHER: usize = 50;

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
        let mut before = Before::read(context, readers, wanted).await?;
        let source = &context.source;
        let conn = reader(source).await?;
        let more = try_join_all((1..readers).map(|_| reader(source))).await?;
        let opened = match context.identity.flavor {
            Flavor::MariaDb => {
                lock.take(source).await?;
                Self::open_mariadb(conn, more).await?
            }
            Flavor::MySql => locked::open(context, conn, more, &mut before, lock).await?,
        };
        Ok(Self { before, ..opened })
    }

    async fn open_mariadb(mut conn: Conn, mut more: Vec<Conn>) -> Result<Self, Failure> {
        let mut positions = Vec::new();
        for _ in 0..TOGETHER {
            let opening = iter::once(&mut conn).chain(&mut more).map(Self::begin_mariadb);
            positions = within("open the snapshot", ANSWER, try_join_all(opening)).await?;
            if positions.iter().all(|position| position == &positions[0]) {
                break;
            }
        }
        let mut others = positions.iter().skip(1);
        more.retain(|_| others.next() == positions.first());
        let position = positions.into_iter().next().ok_or_else(no_binlog)?;
        let at = within("open the snapshot", ANSWER, Self::with_gtids(&mut conn, position)).await?;
        let method = "MariaDB consistent snapshot, no lock";
        Ok(Self { conn, more, at, until: None, method, before: Before::default() })
    }

    /// Begins a snapshot, and gives its position.
    async fn begin_mariadb(conn: &mut Conn) -> Result<BinlogPosition, Failure> {
        begin(conn).await?;
        let rows: Vec<(String, String)> = conn
            .query("SHOW STATUS LIKE 'binlog_snapshot_%'")
            .await
            .map_err(|e| failed(&e, "read the snapshot's binlog position"))?;
        let find = |name: &str| {
            rows.iter()
                .find(|(n, _)| n.eq_ignore_ascii_case(name))
                .map(|(_, v)| v.clone())
                .unwrap_or_default()
        };
        let (file, pos) = (find("Binlog_snapshot_file"), find("Binlog_snapshot_position"));
        let pos: u64 = pos.parse().map_err(|_| no_binlog())?;
        if file.is_empty() { Err(no_binlog()) } else { Ok(BinlogPosition { file, pos }) }
    }

    /// MariaDB: the GTIDs before a position.
    async fn with_gtids(conn: &mut Conn, position: BinlogPosition) -> Result<BinlogLocation, Failure> {
        let gtids: Option<Option<String>> = conn
            .exec_first("SELECT BINLOG_GTID_POS(?, ?)", (&position.file, position.pos))
            .await
            .map_err(|e| failed(&e, "read the GTID position of the snapshot"))?;
        let gtids = gtids.flatten().ok_or_else(no_binlog)?;
        Ok(BinlogLocation { position, gtids })
    }
}

/// Where the source's binlog ends now.
pub async fn end_of_binlog(context: &SubtaskContext) -> Result<BinlogLocation, Failure> {
    let mut conn = connect(&context.source).await?;
    let asking = async {
        match context.identity.flavor {
            Flavor::MariaDb => {
                let end = binlog_end(&mut conn).await?.ok_or_else(no_binlog)?;
                Snapshot::with_gtids(&mut conn, end.at.position).await
            }
            Flavor::MySql => mysql_position(&mut conn).await,
        }
    };
    let end = within("read the end of the binlog", ANSWER, asking).await?;
    // It was only read from.
    drop(conn.disconnect().await);
    Ok(end)
}
