//! Opens a snapshot on a source without a lock, and determines which transactions it contains.
use dm_binlog::BinlogPosition;
use dm_worker_core::context::Process;
use dm_worker_db::server::ServerInfo;

use super::binlog_range::open_range;
use crate::{
    error::{Interruption, TableResult},
    servers::Source,
    session::Session,
};
pub(super) use dm_worker_scan::SourceSnapshot;

/// On a MySQL source without GTIDs, a snapshot is opened up to this many times to find a moment at which nothing is
/// committing.
const QUIET_MOMENT_ATTEMPTS: u32 = 5;

/// Opens a snapshot on `session`. For a MySQL source whose transactions the task identifies by position, `committed`
/// must be a result of [`wait_for_commits`].
pub(super) async fn open(
    session: &mut Session<'_>,
    identity: &ServerInfo,
    committed: Option<BinlogPosition>,
) -> TableResult<SourceSnapshot> {
    let (before, after) = SourceSnapshot::queries(identity);
    let mut attempts = 1;
    loop {
        let results = session.begin_snapshot(&before, &after).await?;
        let mut snapshot =
            SourceSnapshot::parse(identity.flavor, &results, committed.is_none()).ok_or_else(no_binlog)?;
        if committed.is_none() || snapshot.bounds.lower.is_some() || attempts == QUIET_MOMENT_ATTEMPTS {
            snapshot.bounds.lower = snapshot.bounds.lower.or(committed);
            return Ok(snapshot);
        }
        attempts += 1;
    }
}

/// Reads the end of a source's binlog, waits until everything before it is visible, and returns that position.
pub(super) async fn wait_for_commits(
    process: &Process,
    source: &Source,
    session: &mut Session<'_>,
) -> TableResult<BinlogPosition> {
    let identity = source.server.identity().await?;
    let visible = dm_worker_scan::wait_for_commits(session.begin_use()?, &identity, |at, end| {
        open_range(process, source, at, end)
    })
    .await?;
    session.end_use();
    visible.ok_or_else(|| {
        Interruption::Incomparable(
            "without GTIDs, this source does not show which of its transactions are committed".to_owned(),
        )
    })
}

/// Returns the reason why differing rows of a source without a binlog cannot be confirmed.
pub(super) fn no_binlog() -> Interruption {
    let reason = "some rows differ, and the source has no binlog that could show whether rows have changed";
    Interruption::Incomparable(reason.to_owned())
}
