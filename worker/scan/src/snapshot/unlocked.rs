//! Opens a snapshot on a MySQL source that cannot be locked.
//!
//! The snapshot contains everything that was in `gtid_executed` beforehand, because the server adds a GTID
//! after the engine has committed. It contains nothing beyond the end of the binlog afterwards, because the
//! server writes the binlog first. The snapshot may be anywhere between these two bounds, but usually they
//! are equal.
use dm_binlog::{BinlogLocation, Flavor, GtidSet};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_worker_core::{context::SubtaskContext, transaction::BinlogRange};
use dm_worker_db::failure::{Failure, UNPARSEABLE_GTIDS_WORKAROUND};

use super::{Snapshot, begin_snapshot, mysql_position};
use crate::QUERY_TIMEOUT;

const MAX_ATTEMPTS: usize = 20;

/// Opens the snapshot on one connection, in a moment in which nothing commits. Returns false if there is no such moment.
pub(super) async fn open(context: &SubtaskContext, snapshot: &mut Snapshot) -> Result<bool, Failure> {
    snapshot.conns.truncate(1);
    let conn = &mut snapshot.conns[0];
    for _ in 0..MAX_ATTEMPTS {
        let opening = async {
            let before = mysql_position(conn).await?;
            begin_snapshot(conn).await?;
            Ok((before, mysql_position(conn).await?))
        };
        let (before, after) = QUERY_TIMEOUT.run("cannot open a snapshot on the source", opening).await?;

        let set = GtidSet::parse(Flavor::MySql, &before.gtids).map_err(|e| {
            Failure::new(Code::GtidUnparseable, "cannot parse the source's gtid_executed")
                .workaround(UNPARSEABLE_GTIDS_WORKAROUND)
                .cause(e)
        })?;
        let mut between =
            BinlogRange::of_subtask(context, StartAt::Gtid(set), after.position.clone()).await?;
        if between.next_transaction().await?.is_none_or(|next| next.end > after.position) {
            // A transaction may commit between reading a position and reading its GTIDs, so combine the earlier GTIDs
            // with the later position, which is after all of them.
            snapshot.location = BinlogLocation { gtids: before.gtids, ..after };
            snapshot.method = "no lock, no concurrent commits".to_owned();
            return Ok(true);
        }
    }
    Ok(false)
}
