//! Opens a snapshot on a source without a lock, and determines which transactions it contains.
use std::time::{Duration, Instant};

use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_replication::StartAt;
use dm_worker_core::context::{Process, SnapshotBounds};
use dm_worker_db::{server::ServerInfo, source::binlog_status_sql};
use mysql_async::Row;

use super::binlog_range::BinlogRange;
use crate::{
    error::{Interruption, TableResult},
    servers::Source,
    session::Session,
};

/// How long, and how often, a MySQL source without GTIDs is checked for the end of its pending commits.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// On such a source, a snapshot is opened up to this many times to find a moment at which nothing is committing.
const QUIET_MOMENT_ATTEMPTS: u32 = 5;

/// A snapshot's bounds, and GTIDs that can show without the binlog that the target has all its transactions.
pub struct SourceSnapshot {
    pub bounds: SnapshotBounds,
    /// A set that includes all GTIDs before [`SnapshotBounds::lower`].
    pub logged_gtids: Option<GtidSet>,
}

/// Opens a snapshot on `session`. For a MySQL source whose transactions the task identifies by position, `committed`
/// must be a result of [`wait_for_commits`].
pub async fn open(
    session: &mut Session<'_>,
    identity: &ServerInfo,
    committed: Option<BinlogPosition>,
) -> TableResult<SourceSnapshot> {
    if identity.flavor == Flavor::MariaDb {
        return open_on_mariadb(session).await;
    }
    let mut attempts = 1;
    loop {
        let mut snapshot = open_on_mysql(session, identity, committed.is_none()).await?;
        if committed.is_none() || snapshot.bounds.lower.is_some() || attempts == QUIET_MOMENT_ATTEMPTS {
            snapshot.bounds.lower = snapshot.bounds.lower.or(committed);
            return Ok(snapshot);
        }
        attempts += 1;
    }
}

/// Reads the end of a MySQL source's binlog, waits until everything before it is visible, and returns that position.
///
/// A busy source is always committing something. With `binlog_order_commits`, those are the last transactions in its
/// binlog, so it is enough that as many transactions follow the position.
pub async fn wait_for_commits(
    process: &Process,
    source: &Source,
    session: &mut Session<'_>,
) -> TableResult<BinlogPosition> {
    let mut queries = CommitState::queries(&source.server.identity().await?).to_vec();
    queries.push("SELECT @@GLOBAL.binlog_order_commits".to_owned());
    let (started, mut first_end) = (Instant::now(), None);
    while started.elapsed() < COMMIT_TIMEOUT {
        let results = session.query(&queries).await?;
        let CommitState { end, committing: Some(mut committing) } = CommitState::parse(&results)? else {
            break;
        };
        if committing == 0 {
            return Ok(end);
        }
        let position = first_end.get_or_insert_with(|| end.clone());
        if *position < end && text(&results[3], 0).as_deref() == Some("1") {
            let mut later =
                BinlogRange::open(process, source, StartAt::at_or_before(position.clone()), end).await?;
            while let Some(transaction) = later.next_transaction().await? {
                committing -= usize::from(transaction.end > *position);
                if committing == 0 {
                    return Ok(position.clone());
                }
            }
        }
        tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
    }
    Err(Interruption::Incomparable(
        "without GTIDs, this source does not show which of its transactions are committed".to_owned(),
    ))
}

/// The commits in progress on a MySQL server.
///
/// MySQL writes a transaction to the binlog, commits it in the storage engine, and then adds it to `gtid_executed`.
/// Throughout that time the session owns a GTID, or counts as an ongoing anonymous transaction.
struct CommitState {
    end: BinlogPosition,
    /// At most this many transactions before `end` are not yet visible. MySQL 5.6 does not report the number.
    committing: Option<usize>,
}

impl CommitState {
    fn queries(identity: &ServerInfo) -> [String; 3] {
        [
            binlog_status_sql(identity),
            "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'",
            "SELECT @@GLOBAL.gtid_owned",
        ]
        .map(str::to_owned)
    }

    fn parse(results: &[Vec<Row>]) -> TableResult<Self> {
        let anonymous = text(&results[1], 1).and_then(|count| count.parse::<usize>().ok());
        // Each owned GTID is followed by `#` and a thread id.
        let owned = text(&results[2], 0).map(|owned| owned.matches('#').count());
        Ok(Self {
            end: position(text(&results[0], 0), text(&results[0], 1))?,
            committing: anonymous.zip(owned).map(|(a, b)| a + b),
        })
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

/// Opens a snapshot on MySQL, which lies between `gtid_executed` before and the end of the binlog afterwards.
async fn open_on_mysql(
    session: &mut Session<'_>,
    identity: &ServerInfo,
    by_gtid: bool,
) -> TableResult<SourceSnapshot> {
    let mut before = CommitState::queries(identity).to_vec();
    before.push("SELECT @@GLOBAL.gtid_executed".to_owned());
    let results = session.begin_snapshot(&before, &before[..1]).await?;
    let CommitState { end, committing } = CommitState::parse(&results)?;
    let executed = gtids(Flavor::MySql, &results[3]).filter(|_| by_gtid);
    Ok(SourceSnapshot {
        bounds: SnapshotBounds {
            lower: (committing == Some(0)).then_some(end),
            gtids: executed.clone(),
            upper: position(text(&results[4], 0), text(&results[4], 1))?,
        },
        logged_gtids: executed,
    })
}

/// Returns the reason why differing rows of a source without a binlog cannot be confirmed.
pub fn no_binlog() -> Interruption {
    let reason = "some rows differ, and the source has no binlog that could show whether rows have changed";
    Interruption::Incomparable(reason.to_owned())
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
        _ => Err(no_binlog()),
    }
}
