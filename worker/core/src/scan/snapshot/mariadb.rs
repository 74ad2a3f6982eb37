//! Opens a snapshot on MariaDB, which reports the exact binlog position without a lock or a privilege.

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_dial::Query as _;
use dm_worker_db::failure::Failure;
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{Snapshot, begin_snapshot, no_binlog_position_error, source_error};
use crate::scan::QUERY_TIMEOUT;

/// The maximum number of attempts to start all connections' snapshots without a commit between them.
const MAX_ATTEMPTS: usize = 50;
/// On a busy source, many connections rarely agree. Later attempts use only one connection per thread.
const ATTEMPTS_WITH_OPTIONAL_CONNECTIONS: usize = 10;

/// Starts a snapshot on all connections, and retries until they report the same binlog position. If they never do,
/// keeps only the connections that agree with the first.
pub async fn open(snapshot: &mut Snapshot) -> Result<(), Failure> {
    let conns = &mut snapshot.conns;
    let mut positions = Vec::new();
    for attempt in 0..MAX_ATTEMPTS {
        if attempt == ATTEMPTS_WITH_OPTIONAL_CONNECTIONS {
            conns.truncate(snapshot.threads);
        }
        let opening = conns.iter_mut().map(begin_with_position);
        positions = QUERY_TIMEOUT.run("cannot open a snapshot on the source", try_join_all(opening)).await?;
        if positions.iter().all(|position| position == &positions[0]) {
            break;
        }
    }
    let mut each = positions.iter();
    conns.retain(|_| each.next() == positions.first());
    let position = positions.into_iter().next().ok_or_else(no_binlog_position_error)?;
    snapshot.location = QUERY_TIMEOUT
        .run("cannot open a snapshot on the source", with_gtids(&mut conns[0], position))
        .await?;
    snapshot.method = "MariaDB consistent snapshot, no lock".to_owned();
    Ok(())
}

/// Starts a snapshot on a single connection. Without a binlog, nothing shows whether two snapshots are equal.
pub async fn open_without_binlog(snapshot: &mut Snapshot) -> Result<(), Failure> {
    snapshot.conns.truncate(1);
    snapshot.method = "MariaDB consistent snapshot, one reader".to_owned();
    QUERY_TIMEOUT.run("cannot open a snapshot on the source", begin_snapshot(&mut snapshot.conns[0])).await
}

/// Starts a consistent snapshot on one connection, and returns its binlog position.
pub async fn begin_with_position(conn: &mut Conn) -> Result<BinlogPosition, Failure> {
    begin_snapshot(conn).await?;
    let rows: Vec<(String, String)> = conn
        .query("SHOW STATUS LIKE 'binlog_snapshot_%'")
        .await
        .map_err(|e| source_error(&e, "cannot read the snapshot's binlog position from the source"))?;
    let find = |name: &str| {
        rows.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, v)| v.clone()).unwrap_or_default()
    };
    let (file, pos) = (find("Binlog_snapshot_file"), find("Binlog_snapshot_position"));
    let pos: u64 = pos.parse().map_err(|_| no_binlog_position_error())?;
    if file.is_empty() { Err(no_binlog_position_error()) } else { Ok(BinlogPosition { file, pos }) }
}

/// Returns a MariaDB binlog position together with the GTID position that corresponds to it.
pub async fn with_gtids(conn: &mut Conn, position: BinlogPosition) -> Result<BinlogLocation, Failure> {
    let gtids: Option<Option<String>> = conn
        .exec_first("SELECT BINLOG_GTID_POS(?, ?)", (&position.file, position.pos))
        .await
        .map_err(|e| source_error(&e, "cannot read the snapshot's GTID position from the source"))?;
    let gtids = gtids.flatten().ok_or_else(no_binlog_position_error)?;
    Ok(BinlogLocation { position, gtids })
}
