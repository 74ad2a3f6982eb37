//! Proves the binlog position of a snapshot on MariaDB, without a lock or a privilege.
//!
//! The server computes `Binlog_snapshot_position` in one variable for all sessions, so another session's SHOW STATUS can
//! replace the value before it is sent. A session outside a snapshot puts the current position there, and any other
//! session puts that of its own snapshot. Every value is therefore a position that *was* visible, and nothing more.
//! `gtid_binlog_pos` is no substitute, because it advances before a transaction is visible.
use std::time::Duration;

use dm_binlog::{BinlogLocation, BinlogPosition, Flavor, GtidSet};
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    server::Capability,
    source::{query_mariadb_gtids, scan_gtids_up_to},
};
use futures::future::try_join_all;
use mysql_async::{Conn, Row};
use tokio::time::sleep;
use tracing::warn;

use super::{Snapshot, begin_snapshot, no_binlog_position_error};
use crate::{QUERY_TIMEOUT, SCAN_TIMEOUT};

pub(crate) const POSITION_SQL: &str = "SHOW STATUS LIKE 'binlog_snapshot_%'";
const OPEN_ERROR: &str = "cannot open a snapshot on the source";
/// The attempts to start all connections' snapshots without a commit between them. Later attempts accept fewer readers.
const ATTEMPTS_WITH_ALL_READERS: usize = 30;
/// On a busy source, many connections rarely agree. Later attempts use only one connection per thread.
const ATTEMPTS_WITH_OPTIONAL_CONNECTIONS: usize = 10;
const MAX_ATTEMPTS: usize = 500;
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// The number of equal readings that a snapshot's position needs.
const READINGS: usize = 3;

/// Starts a snapshot on the connections, and keeps those that are proven to be at one position. `witness` is another
/// connection to the same server.
pub(crate) async fn open(
    context: &SubtaskContext,
    snapshot: &mut Snapshot,
    witness: &mut Conn,
) -> Result<(), Failure> {
    snapshot.method = "MariaDB consistent snapshot, no lock".to_owned();
    let conns = &mut snapshot.conns;
    for attempt in 0..MAX_ATTEMPTS {
        if attempt == ATTEMPTS_WITH_OPTIONAL_CONNECTIONS {
            conns.truncate(snapshot.threads);
        }

        let logged_before = logged_gtids(witness).await?;
        let before = visible_position(witness).await?;
        QUERY_TIMEOUT.run(OPEN_ERROR, try_join_all(conns.iter_mut().map(begin_snapshot))).await?;
        let logged_after = logged_gtids(witness).await?;
        let after = visible_position(witness).await?;

        if before == after && logged_before == logged_after {
            // The snapshots are at `before` unless a logged transaction follows it.
            let gtids = gtids_at(context, witness, &before).await?;
            let parse = |text: &str| GtidSet::parse(Flavor::MariaDb, text).ok();
            if gtids.as_deref().is_none_or(|gtids| parse(gtids) == parse(&logged_after)) {
                snapshot.location = BinlogLocation { position: before, gtids: gtids.unwrap_or_default() };
                return Ok(());
            }
        }

        // Something has committed meanwhile, so each connection must prove its own position.
        let mut positions = Vec::new();
        for conn in conns.iter_mut() {
            positions.push(position_between(conn, &before, &after).await?);
        }

        let agreeing =
            |position: &&BinlogPosition| positions.iter().flatten().filter(|other| other == position).count();
        let wanted = if attempt < ATTEMPTS_WITH_ALL_READERS { conns.len() } else { 1 };
        let most_common = positions.iter().flatten().max_by_key(agreeing);
        if let Some(position) = most_common
            && agreeing(&position) >= wanted
        {
            let mut each = positions.iter();
            conns.retain(|_| each.next().is_some_and(|own| own.as_ref() == Some(position)));
            snapshot.location = with_gtids(context, witness, position.clone()).await?;
            return Ok(());
        }
        sleep(RETRY_DELAY).await;
    }

    Err(Failure::new(Code::DumpFailed, "cannot confirm the binlog position of a snapshot on the source")
        .scope(Scope::Upstream)
        .retry_policy(RetryPolicy::Retry)
        .workaround("Check whether a commit on the source is waiting for a semisynchronous replica, then run `resume-task`."))
}

/// Starts a snapshot on a single connection. Without a binlog, nothing shows whether two snapshots are equal.
pub(crate) async fn open_without_binlog(snapshot: &mut Snapshot) -> Result<(), Failure> {
    snapshot.conns.truncate(1);
    snapshot.method = "MariaDB consistent snapshot, one reader".to_owned();
    QUERY_TIMEOUT.run(OPEN_ERROR, begin_snapshot(&mut snapshot.conns[0])).await
}

/// Returns the position of the snapshot on `conn`, if it lies strictly between two positions that were visible `before`
/// and `after` the snapshot was opened.
///
/// When this function runs, a session outside a snapshot can only supply `after` or a later position, and an older
/// snapshot only `before` or an earlier one. A wrong value can therefore come only from a snapshot of the same moment,
/// whose session would have to replace every reading. The worker's own readers cannot do that, because they are queried
/// one at a time.
pub(crate) async fn position_between(
    conn: &mut Conn,
    before: &BinlogPosition,
    after: &BinlogPosition,
) -> Result<Option<BinlogPosition>, Failure> {
    let position = read_position(conn).await?;
    if position <= *before || position >= *after {
        return Ok(None);
    }

    for _ in 1..READINGS {
        if read_position(conn).await? != position {
            return Ok(None);
        }
    }
    Ok(Some(position))
}

/// Returns a position before which every transaction is visible. It is the latest one, unless another session has
/// replaced it. `conn` must have no open snapshot.
pub(crate) async fn visible_position(conn: &mut Conn) -> Result<BinlogPosition, Failure> {
    // During a rotation, the file and the offset of one reading can come from different sessions, so take the lower of
    // two readings.
    let first = read_position(conn).await?;
    let second = read_position(conn).await?;
    Ok(first.min(second))
}

async fn read_position(conn: &mut Conn) -> Result<BinlogPosition, Failure> {
    let rows: Vec<Row> = QUERY_TIMEOUT
        .query("cannot read the snapshot's binlog position from the source", conn.query(POSITION_SQL))
        .await?;
    parse_position(&rows).ok_or_else(no_binlog_position_error)
}

/// Interprets the result of [`POSITION_SQL`].
pub(crate) fn parse_position(rows: &[Row]) -> Option<BinlogPosition> {
    let text = |row: &Row, column: usize| row.get_opt::<String, _>(column)?.ok();
    let value = |name: &str| {
        let row = rows.iter().find(|row| text(row, 0).is_some_and(|own| own.eq_ignore_ascii_case(name)))?;
        text(row, 1)
    };

    let file = value("Binlog_snapshot_file").filter(|file| !file.is_empty())?;
    Some(BinlogPosition { file, pos: value("Binlog_snapshot_position")?.parse().ok()? })
}

async fn logged_gtids(conn: &mut Conn) -> Result<String, Failure> {
    let reading = conn.query_first("SELECT @@GLOBAL.gtid_binlog_pos");
    Ok(QUERY_TIMEOUT.query("cannot read gtid_binlog_pos from the source", reading).await?.unwrap_or_default())
}

/// Returns a MariaDB binlog position together with the GTID position that corresponds to it.
pub(crate) async fn with_gtids(
    context: &SubtaskContext,
    conn: &mut Conn,
    position: BinlogPosition,
) -> Result<BinlogLocation, Failure> {
    let gtids = gtids_at(context, conn, &position).await?.unwrap_or_default();
    Ok(BinlogLocation { position, gtids })
}

/// Returns `None` if the server cannot compute the GTIDs, and the account of a one-time copy may not read the binlog.
async fn gtids_at(
    context: &SubtaskContext,
    conn: &mut Conn,
    position: &BinlogPosition,
) -> Result<Option<String>, Failure> {
    let reading = async {
        if let Some(gtids) = query_mariadb_gtids(conn, position).await? {
            return Ok(Some(gtids));
        }
        if !context.subtask.task_mode.syncs() && !context.identity.can(Capability::ReadBinlog) {
            warn!(
                "the copy's position has no GTIDs, because its binlog file has an event above max_allowed_packet"
            );
            return Ok(None);
        }
        scan_gtids_up_to(&context.source, &context.identity, position).await.map(Some)
    };
    SCAN_TIMEOUT.run("cannot find the GTIDs of a binlog position on the source", Box::pin(reading)).await
}
