//! Opens a snapshot on a source without a lock, and determines which transactions it contains.
use std::time::{Duration, Instant};

use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use mysql_async::Row;

use crate::{
    context::SnapshotBounds,
    source::{SourceIdentity, binlog_status_sql},
    unit::diff::{
        error::{Interruption, TableResult},
        session::Session,
    },
};

/// How long to look for a moment between two group commits on a MySQL source.
const QUIET_MOMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// A snapshot's bounds, and GTIDs that can show without the binlog that the target has all its transactions.
pub struct SourceSnapshot {
    pub bounds: SnapshotBounds,
    /// A set that includes all GTIDs before [`SnapshotBounds::lower`].
    pub logged_gtids: Option<GtidSet>,
}

/// Opens a snapshot on `session`. Set `by_gtid` if the task identifies this source's transactions by MySQL's GTIDs.
pub async fn open(
    session: &mut Session<'_>,
    identity: &SourceIdentity,
    by_gtid: bool,
) -> TableResult<SourceSnapshot> {
    if identity.flavor == Flavor::MariaDb {
        return open_on_mariadb(session).await;
    }
    let started = Instant::now();
    loop {
        let snapshot = open_on_mysql(session, identity, by_gtid).await?;
        if by_gtid || snapshot.bounds.lower.is_some() || started.elapsed() > QUIET_MOMENT_TIMEOUT {
            return Ok(snapshot);
        }
    }
}

/// Opens a snapshot on MariaDB, which reports its exact position.
async fn open_on_mariadb(session: &mut Session<'_>) -> TableResult<SourceSnapshot> {
    let queries = [
        "SHOW STATUS LIKE 'binlog_snapshot_file'",
        "SHOW STATUS LIKE 'binlog_snapshot_position'",
        "SELECT @@GLOBAL.gtid_binlog_pos",
    ];
    let results = session.begin_snapshot(&[], &queries.map(str::to_owned)).await?;
    let position = position(text(&results[0], 1), text(&results[1], 1))?;
    Ok(SourceSnapshot {
        bounds: SnapshotBounds { lower: Some(position.clone()), gtids: None, upper: position },
        logged_gtids: gtids(Flavor::MariaDb, &results[2]),
    })
}

/// Opens a snapshot on MySQL.
///
/// MySQL writes a transaction to the binlog, commits it in the storage engine, and then adds it to `gtid_executed`.
/// Throughout that time the session owns a GTID, or counts as an ongoing anonymous transaction. If no session does,
/// everything that was in the binlog before is visible.
async fn open_on_mysql(
    session: &mut Session<'_>,
    identity: &SourceIdentity,
    by_gtid: bool,
) -> TableResult<SourceSnapshot> {
    let status = binlog_status_sql(identity);
    let before = [
        status,
        "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'",
        "SELECT @@GLOBAL.gtid_owned",
        "SELECT @@GLOBAL.gtid_executed",
    ];
    let results = session.begin_snapshot(&before.map(str::to_owned), &[status.to_owned()]).await?;
    let is_quiet =
        text(&results[1], 1).as_deref() == Some("0") && text(&results[2], 0).as_deref() == Some("");
    let end = |rows| position(text(rows, 0), text(rows, 1));
    let executed = gtids(Flavor::MySql, &results[3]).filter(|_| by_gtid);
    Ok(SourceSnapshot {
        bounds: SnapshotBounds {
            lower: is_quiet.then_some(end(&results[0])?),
            gtids: executed.clone(),
            upper: end(&results[4])?,
        },
        logged_gtids: executed,
    })
}

/// Returns a column of the first row.
fn text(rows: &[Row], column: usize) -> Option<String> {
    rows.first()?.get_opt(column)?.ok()
}

fn gtids(flavor: Flavor, rows: &[Row]) -> Option<GtidSet> {
    GtidSet::parse(flavor, &text(rows, 0)?.replace(['\n', ' '], "")).ok()
}

fn position(file: Option<String>, offset: Option<String>) -> TableResult<BinlogPosition> {
    match (file, offset.and_then(|offset| offset.parse().ok())) {
        (Some(file), Some(pos)) if !file.is_empty() => Ok(BinlogPosition { file, pos }),
        _ => Err(Interruption::Incomparable(
            "the source has no binlog that could show whether rows have changed".to_owned(),
        )),
    }
}
