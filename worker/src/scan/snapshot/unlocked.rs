//! A snapshot of a MySQL source that may not be locked.
//!
//! What is in `gtid_executed` before the snapshot is opened is in it: the server adds a transaction after its engine has
//! committed it. What is in it is in the binlog before the end that is asked for afterwards: there the server writes it first.
//! In between the snapshot may stand anywhere; mostly there is nothing in between.
use dm_binlog::{BinlogLocation, Flavor, GtidSet};
use dm_proto::error::{Code, Scope};
use mysql_async::Conn;
use tracing::info;

use super::{Snapshot, begin, mysql_position, table_fingerprints::TableFingerprints};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    scan::QUERY_TIMEOUT,
    source::{self, logged},
};

/// So often the snapshot is opened, until nothing lies in between.
const ATTEMPTS: usize = 20;
pub const GRANT_LOCK_WORKAROUND: &str = "Please grant LOCK TABLES, or RELOAD, on the source to the account of the source configuration, then execute `resume-task`.";

/// Opens it on `conn`.
pub async fn open(context: &SubtaskContext, mut conn: Conn) -> Result<Snapshot, Failure> {
    let mut asker = source::connect(&context.source).await?;
    let mut between = 0;
    for attempt in 1..=ATTEMPTS {
        let opening = async {
            let before = mysql_position(&mut asker).await?;
            begin(&mut conn).await?;
            Ok((before, mysql_position(&mut asker).await?))
        };
        let (before, after) = QUERY_TIMEOUT.run("open the snapshot", opening).await?;
        let set = GtidSet::parse(Flavor::MySql, &before.gtids)
            .map_err(|e| Failure::new(Code::GtidUnparseable, "the source's GTIDs").cause(e))?;
        let logged = logged(&context.source, &context.identity, set, &after.position).await?;
        between = logged.transactions;
        // A definition from one side of a DDL would not fit rows from the other.
        if logged.definitions || (between > 0 && attempt < ATTEMPTS / 2) {
            continue;
        }
        // How it ends changes nothing.
        drop(asker.disconnect().await);
        let exact = between == 0;
        info!(attempt, between, "the source can't be locked: a snapshot without a lock");
        return Ok(Snapshot {
            conn,
            more: Vec::new(),
            // A transaction may have come between a position and its GTIDs: with the later one nothing is behind it.
            at: BinlogLocation { gtids: before.gtids, ..after.clone() },
            until: (!exact).then(|| BinlogLocation { gtids: logged.gtids.to_string(), ..after }),
            method: match exact {
                true => "no lock, nothing was committed meanwhile",
                false => "no lock, the stream writes again what was committed meanwhile",
            },
            before: TableFingerprints::default(),
        });
    }
    Err(Failure::new(
        Code::DumpLockRefused,
        format!("tables of the source are altered all the time, and it can't be locked for a snapshot ({between} transactions in the last attempt)"),
    )
    .scope(Scope::Upstream)
    .next(Next::Retry)
    .workaround(GRANT_LOCK_WORKAROUND))
}
