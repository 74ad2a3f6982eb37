//! Determines which transactions a snapshot contains, without a lock.
//!
//! MySQL writes a transaction to the binlog, commits it in the storage engine, and then adds it to `gtid_executed`. A
//! snapshot therefore lies between `gtid_executed` before it and the end of the binlog after it. On MariaDB, it lies
//! between a position that was visible before it and the end of the binlog after it.
use std::{collections::BTreeSet, time::Duration};

use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_replication::StartAt;
use dm_worker_core::{context::SnapshotBounds, transaction::BinlogRange};
use dm_worker_db::{
    connection::BatchQuery,
    failure::Failure,
    server::{Capability, ServerInfo},
    source::{binlog_status_sql, read_binlog_status},
};
use mysql_async::{Conn, Row};
use tokio::time::Instant;

use super::{mariadb, no_binlog_position_error};
use crate::QUERY_TIMEOUT;

/// How long, and how often, a source is checked for the end of its pending commits.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
const POSITION_ERROR: &str = "cannot read the snapshot's binlog position from the source";

/// A snapshot's bounds, and GTIDs that can show without the binlog that the target has all its transactions.
pub struct SourceSnapshot {
    pub bounds: SnapshotBounds,
    /// A set that includes all GTIDs before [`SnapshotBounds::lower`].
    pub logged_gtids: Option<GtidSet>,
}

impl SourceSnapshot {
    /// Returns the queries to send before and after START TRANSACTION, in the same request.
    pub fn queries(identity: &ServerInfo) -> (Vec<String>, Vec<String>) {
        if identity.flavor == Flavor::MariaDb {
            // The account of a one-time copy may lack the privilege to read the end of the binlog. It then reads the
            // snapshot position instead, which is enough because that account could not read a window either.
            let can_read_end = identity.can(Capability::ReadBinlogPosition);
            let upper = if can_read_end { binlog_status_sql(identity) } else { mariadb::POSITION_SQL };
            // `mariadb::visible_position` explains the second reading.
            let before = ["COMMIT", mariadb::POSITION_SQL, mariadb::POSITION_SQL];
            let after = [upper, "SELECT @@GLOBAL.gtid_binlog_pos"];
            return (before.map(str::to_owned).to_vec(), after.map(str::to_owned).to_vec());
        }

        (
            CommitState::queries(identity, "SELECT @@GLOBAL.gtid_executed"),
            vec![binlog_status_sql(identity).to_owned()],
        )
    }

    /// Interprets the results of [`Self::queries`]. Returns `None` if the source has no binlog.
    pub fn parse(flavor: Flavor, results: &[Vec<Row>], by_gtid: bool) -> Option<Self> {
        if flavor == Flavor::MariaDb {
            let [_, first, second, end, logged] = results else { return None };
            let upper = mariadb::parse_position(end).or_else(|| position(text(end, 0), text(end, 1)))?;
            let lower =
                mariadb::parse_position(first)?.min(mariadb::parse_position(second)?).min(upper.clone());
            let bounds = SnapshotBounds { lower: Some(lower), gtids: None, upper };
            return Some(Self { bounds, logged_gtids: gtids(flavor, logged) });
        }

        let state = CommitState::parse(results)?;
        let executed = if by_gtid { gtids(flavor, &results[3]) } else { None };
        let bounds = SnapshotBounds {
            lower: (state.anonymous == Some(0) && state.owned.is_empty()).then_some(state.end),
            gtids: executed.clone(),
            upper: position(text(&results[4], 0), text(&results[4], 1))?,
        };
        Some(Self { bounds, logged_gtids: executed })
    }

    /// Opens a snapshot on `conn`, and returns its bounds. Until the `deadline`, opens the snapshot again while its
    /// lower and upper bounds differ.
    pub async fn begin_between_commits(
        conn: &mut Conn,
        identity: &ServerInfo,
        deadline: Instant,
    ) -> Result<SnapshotBounds, Failure> {
        loop {
            let bounds = Self::begin(conn, identity).await?;
            if bounds.lower.as_ref() == Some(&bounds.upper) || Instant::now() >= deadline {
                return Ok(bounds);
            }
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        }
    }

    /// Narrows the `bounds` of the snapshot on `conn` to one position, if a busy MariaDB source proves that position.
    /// `witness` is another connection to the same server.
    pub async fn narrow(
        bounds: &mut SnapshotBounds,
        conn: &mut Conn,
        witness: &mut Conn,
    ) -> Result<(), Failure> {
        let Some(before) = bounds.lower.as_ref().filter(|lower| **lower < bounds.upper) else {
            return Ok(());
        };

        let after = mariadb::visible_position(witness).await?;
        if let Some(position) = mariadb::position_between(conn, before, &after).await?
            && position <= bounds.upper
        {
            *bounds = SnapshotBounds { lower: Some(position.clone()), gtids: None, upper: position };
        }
        Ok(())
    }

    async fn begin(conn: &mut Conn, identity: &ServerInfo) -> Result<SnapshotBounds, Failure> {
        let (before, after) = Self::queries(identity);
        let begin = ["START TRANSACTION WITH CONSISTENT SNAPSHOT".to_owned()];
        let mut results = query(conn, &[&before[..], &begin, &after].concat()).await?;
        results.remove(before.len());
        let snapshot = Self::parse(identity.flavor, &results, identity.enforces_gtids());
        Ok(snapshot.ok_or_else(no_binlog_position_error)?.bounds)
    }
}

/// Reads the end of the source's binlog, waits until everything before it is visible, and returns that position.
/// Returns `None` if the source does not show which transactions are visible. `open_range` reads the binlog between
/// two positions.
pub async fn wait_for_commits<F: Future<Output = Result<BinlogRange, Failure>>>(
    conn: &mut Conn,
    identity: &ServerInfo,
    open_range: impl Fn(StartAt, BinlogPosition) -> F,
) -> Result<Option<BinlogPosition>, Failure> {
    if identity.flavor == Flavor::MariaDb {
        return QUERY_TIMEOUT.run(POSITION_ERROR, wait_for_mariadb_commits(conn, open_range)).await.map(Some);
    }

    let queries = CommitState::queries(identity, "SELECT @@GLOBAL.binlog_order_commits");
    let started = Instant::now();
    let mut first: Option<CommitState> = None;
    while started.elapsed() < COMMIT_TIMEOUT {
        let results = query(conn, &queries).await?;
        let now = CommitState::parse(&results).ok_or_else(no_binlog_position_error)?;
        let anonymous = match now.anonymous {
            Some(anonymous) => anonymous,
            None if identity.enforces_gtids() => 0,
            None => break,
        };
        let mut committing = anonymous + now.owned.len();
        if committing == 0 {
            return Ok(Some(now.end));
        }

        let first = first.get_or_insert_with(|| now.clone());
        if identity.enforces_gtids() && first.owned.is_disjoint(&now.owned) {
            return Ok(Some(first.end.clone()));
        }

        // A busy source is always committing something. With `binlog_order_commits`, those are the last
        // transactions in its binlog, so it is enough that as many transactions follow the position.
        if first.end < now.end && text(&results[3], 0).as_deref() == Some("1") {
            let mut later = open_range(StartAt::at_or_before(first.end.clone()), now.end).await?;
            while let Some(transaction) = later.next_transaction().await? {
                if transaction.end > first.end {
                    committing -= 1;
                }
                if committing == 0 {
                    return Ok(Some(first.end.clone()));
                }
            }
        }
        tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
    }
    Ok(None)
}

async fn wait_for_mariadb_commits<F: Future<Output = Result<BinlogRange, Failure>>>(
    conn: &mut Conn,
    open_range: impl Fn(StartAt, BinlogPosition) -> F,
) -> Result<BinlogPosition, Failure> {
    let end = read_binlog_end(conn).await?;
    QUERY_TIMEOUT.query(POSITION_ERROR, conn.query_batch(&["COMMIT".to_owned()])).await?;

    let mut previous = None;
    loop {
        let visible = mariadb::visible_position(conn).await?;
        if visible >= end {
            return Ok(end);
        }

        // The visible position does not always advance over the events that follow a rotation. If it has not moved,
        // check in the binlog whether any transaction follows it.
        if previous.as_ref() == Some(&visible) {
            let mut rest = open_range(StartAt::at_or_before(visible.clone()), end.clone()).await?;
            if rest.next_transaction().await?.is_none() {
                return Ok(end);
            }
        }
        previous = Some(visible);
        tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
    }
}

/// Returns the current end of the source's binlog.
pub async fn read_binlog_end(conn: &mut Conn) -> Result<BinlogPosition, Failure> {
    let status = QUERY_TIMEOUT.run(POSITION_ERROR, read_binlog_status(conn)).await?;
    Ok(status.ok_or_else(no_binlog_position_error)?.location.position)
}

/// The commits in progress on a MySQL server. From its binlog write until it is visible, a transaction owns a GTID,
/// or counts as an ongoing anonymous transaction.
#[derive(Clone)]
struct CommitState {
    end: BinlogPosition,
    /// MySQL 5.6 does not report this number.
    anonymous: Option<usize>,
    /// The owned GTIDs, each as its sequence number, `#` and a thread ID.
    owned: BTreeSet<String>,
}

impl CommitState {
    fn queries(identity: &ServerInfo, last: &str) -> Vec<String> {
        let anonymous = "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'";
        [binlog_status_sql(identity), anonymous, "SELECT @@GLOBAL.gtid_owned", last]
            .map(str::to_owned)
            .to_vec()
    }

    fn parse(results: &[Vec<Row>]) -> Option<Self> {
        let owned = text(&results[2], 0)?;
        Some(Self {
            end: position(text(&results[0], 0), text(&results[0], 1))?,
            anonymous: text(&results[1], 1).and_then(|count| count.parse().ok()),
            owned: owned
                .split([':', ','])
                .filter(|part| part.contains('#'))
                .map(|part| part.trim().to_owned())
                .collect(),
        })
    }
}

async fn query(conn: &mut Conn, statements: &[String]) -> Result<Vec<Vec<Row>>, Failure> {
    let results = QUERY_TIMEOUT.query(POSITION_ERROR, conn.query_batch(statements)).await?;
    Ok(results.into_iter().map(Option::unwrap_or_default).collect())
}

fn position(file: Option<String>, offset: Option<String>) -> Option<BinlogPosition> {
    Some(BinlogPosition { file: file.filter(|file| !file.is_empty())?, pos: offset?.parse().ok()? })
}

/// Returns a column of the first row.
fn text(rows: &[Row], column: usize) -> Option<String> {
    rows.first()?.get_opt(column)?.ok()
}

fn gtids(flavor: Flavor, rows: &[Row]) -> Option<GtidSet> {
    GtidSet::parse(flavor, &text(rows, 0)?.replace(['\n', ' '], "")).ok()
}
