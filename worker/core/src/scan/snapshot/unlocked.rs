//! Opens a snapshot on a MySQL source that cannot be locked.
//!
//! The snapshot contains everything that was in `gtid_executed` beforehand, because the server adds a GTID
//! after the engine has committed. It contains nothing beyond the end of the binlog afterwards, because the
//! server writes the binlog first. The snapshot may be anywhere between these two bounds, but usually they
//! are equal.
use dm_binlog::{BinlogLocation, Flavor, GtidSet};
use dm_proto::error::{Code, Scope};
use dm_worker_db::{
    failure::{Failure, RetryPolicy, UNPARSEABLE_GTIDS_WORKAROUND},
    source::{self, summarise_binlog_range},
};
use mysql_async::Conn;
use tracing::info;

use super::{Snapshot, begin_snapshot, mysql_position, table_fingerprints::TableFingerprints};
use crate::{context::SubtaskContext, scan::QUERY_TIMEOUT};

/// The maximum number of attempts to open the snapshot. The first half insists on an exact position.
const MAX_ATTEMPTS: usize = 20;
pub const GRANT_LOCK_WORKAROUND: &str =
    "Grant LOCK TABLES or RELOAD to the source account, then run `resume-task`.";

/// Opens a snapshot on `conn` without a lock. If transactions keep committing, the snapshot's position is a
/// range. Fails if no attempt yields a range without DDL.
pub async fn open(context: &SubtaskContext, mut conn: Conn) -> Result<Snapshot, Failure> {
    let mut position_conn = source::connect(&context.source).await?;
    let mut between = 0;
    for attempt in 1..=MAX_ATTEMPTS {
        let opening = async {
            let before = mysql_position(&mut position_conn).await?;
            begin_snapshot(&mut conn).await?;
            Ok((before, mysql_position(&mut position_conn).await?))
        };
        let (before, after) = QUERY_TIMEOUT.run("cannot open a snapshot on the source", opening).await?;
        let set = GtidSet::parse(Flavor::MySql, &before.gtids).map_err(|e| {
            Failure::new(Code::GtidUnparseable, "cannot parse the source's gtid_executed")
                .workaround(UNPARSEABLE_GTIDS_WORKAROUND)
                .cause(e)
        })?;
        let logged = summarise_binlog_range(&context.source, &context.identity, set, &after.position).await?;
        between = logged.transactions;
        // A definition from one side of a DDL statement would not match rows from the other side.
        if logged.may_contain_ddl || (between > 0 && attempt < MAX_ATTEMPTS / 2) {
            continue;
        }
        // The connection only read, so an error on disconnect does not matter.
        drop(position_conn.disconnect().await);
        let exact = between == 0;
        info!(attempt, between, "opened a snapshot without a lock because the source cannot be locked");
        return Ok(Snapshot {
            conn,
            extra_conns: Vec::new(),
            // A transaction may commit between reading a position and reading its GTIDs. The later position
            // is after all of these GTIDs.
            location: BinlogLocation { gtids: before.gtids, ..after.clone() },
            upper_bound: (!exact).then(|| BinlogLocation { gtids: logged.gtids.to_string(), ..after }),
            method: match exact {
                true => "no lock, no concurrent commits",
                false => "no lock, concurrent commits will be replayed from the binlog",
            },
            fingerprints: TableFingerprints::default(),
            threads: 1,
        });
    }
    Err(Failure::new(
        Code::DumpLockRefused,
        format!(
            "cannot open a consistent snapshot: the source cannot be locked, and DDL keeps running on it \
         ({between} concurrent transactions in the last attempt)"
        ),
    )
    .scope(Scope::Upstream)
    .retry_policy(RetryPolicy::Retry)
    .workaround(GRANT_LOCK_WORKAROUND))
}
